package server_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509/pkix"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// tlsListener returns a listener whose certificate is from ca, and which asks clients for one from
// clientCA unless that is nil.
func tlsListener(t testing.TB, ca, clientCA *testcert.CA) *request.Listener {
	t.Helper()
	dir := t.TempDir()
	var files certfile.Files
	if files.Cert, files.Key = ca.Server().Write(dir, "server"); clientCA != nil {
		files.ClientCA = clientCA.Write(dir, "ca")
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(path) }
	r, err := certfile.NewReloader(files, open, slog.New(slog.DiscardHandler), time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return &request.Listener{Name: request.DefaultListener, TLS: r.Config(), PrincipalPrefix: "partner/"}
}

func tlsClient(conn net.Conn, config *tls.Config) *tls.Conn {
	config.ServerName = "localhost"
	return tls.Client(conn, config)
}

// serveTCP starts a server on a loopback port, and returns a function that connects to it.
func serveTCP(t *testing.T, config server.Config, node *fakenode.Node, l *request.Listener) (*servertest.Harness, func() net.Conn) {
	t.Helper()
	socket := ostest.Listen(t)
	h := servertest.StartOn(t, config, node, server.Endpoint{Listener: socket, Config: l})
	t.Cleanup(h.Stop)
	return h, func() net.Conn {
		conn, err := net.Dial("tcp", socket.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
}

func TestClientCertificateIsThePrincipal(t *testing.T) {
	ca, events := testcert.NewCA(), make(chan audit.Event, 10)
	config := server.Config{Audit: func(e audit.Event) { events <- e }}
	_, dial := serveTCP(t, config, fakenode.New(), tlsListener(t, ca, ca))
	client := ca.ClientConfig(ca.Client(pkix.Name{CommonName: "app", Organization: []string{"Shop"}}))
	client.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS12, tls.VersionTLS13, tls.VersionTLS13} {
		client.MaxVersion = version
		conn := tlsClient(dial(), client)
		c := kafkatest.NewClient(t, conn)
		c.WantOpen()
		if e := <-events; e.Principal != "User:partner/CN=app,O=Shop" || e.Result != audit.OK || conn.ConnectionState().DidResume {
			t.Errorf("TLS %x: login %+v, resumed %t; want the prefixed subject and a full handshake", version, e, conn.ConnectionState().DidResume)
		}
		c.Close()
	}
}

// Each kind of failure reaches the client, and is logged once however often it occurs.
func TestFailedHandshakes(t *testing.T) {
	ca, otherCA := testcert.NewCA(), testcert.NewCA()
	foreign, old, distrusting := ca.ClientConfig(), ca.ClientConfig(), otherCA.ClientConfig()
	distrusting.MaxVersion = tls.VersionTLS12
	foreign.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return new(otherCA.Client(pkix.Name{CommonName: "app"}).Certificate()), nil
	}
	huge := ca.ClientConfig()
	huge.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		chain := ca.Client(pkix.Name{CommonName: "app"}).Certificate()
		chain.Certificate = append(chain.Certificate, make([]byte, 100<<10))
		return &chain, nil
	}
	old.MinVersion, old.MaxVersion = tls.VersionTLS10, tls.VersionTLS11
	for _, x := range []struct {
		listener            *request.Listener
		client              *tls.Config
		wantClient, wantLog string
	}{
		{tlsListener(t, ca, nil), nil, "EOF", "client sent plaintext to a TLS listener"},
		{&request.Listener{Name: request.DefaultListener}, ca.ClientConfig(), "EOF", "client sent a TLS handshake to a plaintext listener"},
		{&request.Listener{Name: request.DefaultListener, SASL: []string{"PLAIN"}}, ca.ClientConfig(), "EOF", "to a plaintext listener"},
		{tlsListener(t, ca, nil), old, "protocol version not supported", "unsupported versions"},
		{tlsListener(t, ca, nil), distrusting, "unknown authority", "bad certificate"},
		{tlsListener(t, ca, ca), ca.ClientConfig(), "certificate required", "didn't provide a certificate"},
		{tlsListener(t, ca, ca), foreign, "unknown certificate authority", "unknown authority"},
		{tlsListener(t, ca, ca), huge, "EOF", "more than 96 KiB before its login"},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := memnet.NewListener()
			h := servertest.StartOn(t, server.Config{}, fakenode.New(), server.Endpoint{Listener: l, Config: x.listener})
			defer h.Stop()
			l.Dial().Close() // a health check, which is not logged
			synctest.Wait()
			for range 3 {
				socket := newBufferedConn(l.Dial())
				var conn net.Conn = socket
				if x.client != nil {
					conn = tlsClient(conn, x.client)
				}
				_, err := conn.Write(kafkatest.Frame(kafkatest.Metadata(9), 1))
				if err == nil {
					_, err = conn.Read(make([]byte, 1))
				}
				if err == nil || !strings.Contains(err.Error(), x.wantClient) {
					t.Errorf("client error = %v, want %q", err, x.wantClient)
				}
				synctest.Wait()
				socket.Close()
			}
			synctest.Wait()
			h.WantLog("TLS handshake failed", "listener=default", x.wantLog)
		})
	}
}

// bufferedConn lets both ends of a pipe write at once, as they do when a handshake fails.
type bufferedConn struct {
	net.Conn
	out chan []byte
}

func newBufferedConn(conn net.Conn) *bufferedConn {
	c := &bufferedConn{conn, make(chan []byte, 10)}
	go func() {
		for b := range c.out {
			conn.Write(b)
		}
	}()
	return c
}

func (c *bufferedConn) Write(b []byte) (int, error) {
	c.out <- bytes.Clone(b)
	return len(b), nil
}

func (c *bufferedConn) Close() error {
	close(c.out)
	return c.Conn.Close()
}

// countingConn counts writes.
type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// withTLSClient runs f with a TLS client of a node whose partition t/0 has a batch of 900 KiB at
// offset 0. writes counts the server's writes.
func withTLSClient(t *testing.T, f func(h *servertest.Harness, c *kafkatest.Client, batch []byte, writes *atomic.Int64)) {
	ca := testcert.NewCA()
	listener := tlsListener(t, ca, nil)
	synctest.Test(t, func(t *testing.T) {
		node, l := fakenode.New(), memnet.NewListener()
		node.AddTopic("t", 1)
		h := servertest.StartOn(t, server.Config{MaxConnections: 1}, node, server.Endpoint{Listener: l, Config: listener})
		defer h.Stop()
		here, there := net.Pipe()
		var writes atomic.Int64
		l.Deliver(countingConn{there, &writes})
		c := kafkatest.NewClient(t, tlsClient(here, ca.ClientConfig()))
		defer c.Close()
		defer here.Close()
		batch := kafkatest.Plain(1, strings.Repeat("0123456789", 90<<10))
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, batch)), storedAt(0))
		f(h, c, batch, &writes)
	})
}

func TestLargeResponsesGatherTLSRecords(t *testing.T) {
	withTLSClient(t, func(_ *servertest.Harness, c *kafkatest.Client, batch []byte, writes *atomic.Int64) {
		writes.Store(0)
		got := kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.Fetch(12, 0)).Topics[0].Partitions[0].RecordBatches
		if len(got) != len(batch) || !bytes.Equal(got[100:], batch[100:]) || writes.Load() > 15 {
			t.Errorf("got %d bytes in %d writes, want the batch of %d in at most 15", len(got), writes.Load(), len(batch))
		}
	})
}

// tls.Conn.Close would wait for the client, and so would everything behind the reaper.
func TestTLSClientThatStopsReadingIsClosed(t *testing.T) {
	withTLSClient(t, func(h *servertest.Harness, c *kafkatest.Client, _ []byte, _ *atomic.Int64) {
		c.Send(kafkatest.Fetch(12, 0))
		<-time.After(32 * time.Second)
		h.WantLog("closed stalled connections", "reading a response")
		if _, err := c.ReceiveFrame(); err == nil {
			t.Error("the connection is still open")
		}
	})
}
