package server_test

import (
	"context"
	"crypto/tls"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/testutil/crashtest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// withPanicGuard returns a configuration that contains panics. It admits one connection, so the next one
// shows that a panic has freed its place.
func withPanicGuard() server.Config {
	return server.Config{MaxConnections: 1, Panics: panics.NewGuard(slog.New(slog.DiscardHandler), time.Now)}
}

// wantContained checks that there was one panic, and that it has left nothing behind.
func wantContained(t *testing.T, h *servertest.Harness) {
	t.Helper()
	synctest.Wait()

	if n := h.Server.Config.Panics.Count(panics.Kafka); n != 1 {
		t.Errorf("counted %d panics, want 1", n)
	}
	sessions, size, _ := h.Server.Fetch.SessionStats()
	if bytes, watchers := server.ReservedBytes(h.Server)+size.Bytes, h.Node.At("t", 0).Watchers(); bytes != 0 || sessions != 0 || watchers != 0 {
		t.Errorf("%d bytes, %d fetch sessions and %d watchers are left, want none", bytes, sessions, watchers)
	}
}

func TestPanicInTLSHandshakeEndsOnlyItsConnection(t *testing.T) {
	ca := testcert.NewCA()
	config := &tls.Config{SessionTicketsDisabled: true, GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName != "localhost" {
			panic("planted")
		}
		return new(ca.Server().Certificate()), nil
	}}

	synctest.Test(t, func(t *testing.T) {
		l := memnet.NewListener()
		endpoint := server.Endpoint{Listener: l, Config: &request.Listener{Name: request.DefaultListener, TLS: config}}
		h := servertest.StartOn(t, withPanicGuard(), fakenode.TwoPartitions(), endpoint)
		defer h.Stop()

		if tls.Client(l.Dial(), &tls.Config{ServerName: "other"}).Handshake() == nil {
			t.Error("the handshake succeeded")
		}
		wantContained(t, h)

		c := kafkatest.NewClient(t, tlsClient(l.Dial(), ca.ClientConfig()))
		defer c.Close()
		c.WantOpen()
	})
}

func TestPanicInLoginEndsOnlyItsConnection(t *testing.T) {
	runSASL(t, withPanicGuard(), func(t *testing.T, s *saslServer) {
		s.setRefresh(func() error { panic("planted") })
		c := s.connect()
		c.Handshake(sasl.Plain)
		c.Send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00unknown\x00wrong")})
		c.WantClosed()
		wantContained(t, s.Harness)

		s.setRefresh(nil)
		s.logIn(as("alice")).WantOpen()
	})
}

func TestPanicInReadEndsOnlyItsConnection(t *testing.T) {
	large := kafkatest.Plain(1, strings.Repeat("x", 200<<10))
	byTime := kmsg.NewPtrListOffsetsRequest()
	byTime.Version = 1
	byTime.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: make([]kmsg.ListOffsetsRequestTopicPartition, 1)}}

	for name, req := range map[string]kmsg.Request{
		"Fetch":                 kafkatest.Fetch(12, 0),
		"Fetch with a session":  kafkatest.SessionFetch(12, 0, 0, "t/0@0"),
		"worker of Fetch":       kafkatest.SessionFetch(12, 0, 0, "t/0@99"),
		"worker of ListOffsets": byTime,
		"Metadata":              kafkatest.Metadata(9, "unknown"),
		"validation of Produce": kafkatest.Produce(9, -1, map[string][][]byte{"unknown": slices.Repeat([][]byte{large}, 3)}),
	} {
		t.Run(name, func(t *testing.T) {
			node := fakenode.TwoPartitions()
			node.LeaseExpired.Store(true)
			node.RefreshFunc = func() error { panic("planted") }
			p := node.At("t", 0)
			p.Append(large)
			p.OnRead = func() { panic("planted") }
			p.ConfirmFunc = func(context.Context) error { panic("planted") }

			servertest.Run(t, withPanicGuard(), node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
				// The request before the panic still gets its response.
				c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "before")), req)
				c.Receive()
				c.WantClosed()
				wantContained(t, h)

				next := h.Client()
				defer next.Close()
				next.WantOpen()
			})
		})
	}
}

func TestPanicsThatStopTheBroker(t *testing.T) {
	for name, x := range map[string]struct {
		req  kmsg.Request
		want string
	}{
		"failed invariant in a read": {kafkatest.Fetch(12, 0), "BUG: planted"},
		"handler of a change":        {kafkatest.DeleteTopics(5, "unknown"), "BUG: panic while executing"},
		"submission of a batch":      {kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), "BUG: panic while submitting"},
	} {
		t.Run(name, func(t *testing.T) {
			node := fakenode.TwoPartitions()
			node.RefreshFunc = func() error { panic("planted") }
			p := node.At("t", 0)
			p.Append(kafkatest.Plain(1, ""))
			p.OnRead = func() { invariant.Bug("planted") }
			p.Arrived = make(chan *partition.Submission)
			close(p.Arrived) // makes Submit panic

			crashtest.Want(t, func() {
				c := servertest.Start(t, withPanicGuard(), node).Client()
				c.Send(x.req)
				c.WantClosed()
			}, x.want)
		})
	}
}
