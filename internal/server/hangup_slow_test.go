//go:build integration || race

package server_test

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A client that closes its sending side during a long poll gets an early response. The requests
// behind the poll, which exceed the read-ahead, are served.
func TestHalfCloseEndsLongPollAndKeepsLaterRequests(t *testing.T) {
	t.Parallel()
	l := ostest.Listen(t)
	h := servertest.StartOn(t, server.Config{}, fakenode.TwoPartitions(), l)
	defer h.Stop()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c := kafkatest.NewClient(t, nc)
	defer c.Close()
	acked := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))
	unacked := kafkatest.ProduceOne(9, 0, kafkatest.Plain(1, strings.Repeat("x", 8<<10)))
	c.Sent, c.CorrelationID = []kmsg.Request{longFetch(), acked}, 2
	frames := net.Buffers{kafkatest.Frame(longFetch(), 1), kafkatest.Frame(unacked, 0), kafkatest.Frame(acked, 2)}
	if _, err := frames.WriteTo(nc); err != nil {
		t.Fatal(err)
	}
	if err := nc.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	nc.SetReadDeadline(time.Now().Add(time.Minute))
	kafkatest.WantFetched(t, c.Receive(), noRecordsUpTo(9))
	kafkatest.WantProduced(t, c.Receive(), storedAt(10))
	c.WantClosed()
	h.WantNoLog()
}
