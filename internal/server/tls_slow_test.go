//go:build integration || race

package server_test

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// recordingConn keeps what it has read.
type recordingConn struct {
	net.Conn
	read bytes.Buffer
}

func (c *recordingConn) Read(b []byte) (int, error) { return io.TeeReader(c.Conn, &c.read).Read(b) }

// The hang-up probe sees the socket below TLS. The server's close is announced, as OpenSSL expects.
func TestHalfCloseEndsLongPollOverTLS(t *testing.T) {
	ca := testcert.NewCA()
	_, dial := serveTCP(t, server.Config{}, fakenode.TwoPartitions(), tlsListener(t, ca, nil))
	socket, config := &recordingConn{Conn: dial()}, ca.ClientConfig()
	config.MaxVersion = tls.VersionTLS12 // whose record types are not encrypted
	c := kafkatest.NewClient(t, tlsClient(socket, config))
	defer c.Close()
	if _, err := c.Conn.Write(kafkatest.Frame(longFetch(), 1)); err != nil {
		t.Fatal(err)
	}
	if err := socket.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	socket.SetReadDeadline(time.Now().Add(2 * time.Minute)) // before the poll would end
	if _, err := c.ReceiveFrame(); err != nil {
		t.Fatal(err)
	}
	c.WantClosed()
	var last byte
	for records := socket.read.Bytes(); len(records) > 0; records = records[5+int(records[3])<<8+int(records[4]):] {
		last = records[0]
	}
	if last != 21 {
		t.Errorf("last TLS record has type %d, want an alert", last)
	}
}
