package server

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// Either the reaper closes an idle connection or the reader starts a request, never both.
func TestIdleCloseAndRequestAreExclusive(t *testing.T) {
	var a connActivity
	a.idleSince.Store(5)
	if a.isIdle(8, 3) || !a.isIdle(9, 3) || a.isIdle(9, 3) {
		t.Error("want isIdle to be true only after more than 3 ticks, and only once")
	}
	if a.idleSince.Swap(0) != idleClosed {
		t.Error("reader does not see idleClosed")
	}
	a.idleSince.Store(5)
	a.inFlight.Store(2)
	if a.isIdle(100, 3) {
		t.Error("isIdle = true with produce requests in flight, want false")
	}
	a.responded(2, 99)
	if a.isIdle(100, 3) || !a.isIdle(103, 3) {
		t.Error("idle time does not start at the last response")
	}
	a.idleSince.Store(0)
	if a.responded(0, 110); a.isIdle(200, 3) {
		t.Error("isIdle = true during a request, want false")
	}
}

// lateConn delivers a request just as the reaper closes the connection as idle.
type lateConn struct {
	streamConn
	c *connection
}

func (l *lateConn) Read(b []byte) (int, error) {
	l.c.activity.idleSince.Store(idleClosed)
	return l.streamConn.Read(b)
}

func TestRequestAfterIdleCloseIsNotExecuted(t *testing.T) {
	s, err := newServer(Config{}, fakenode.New(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	nc := &lateConn{streamConn: streamConn{Reader: bytes.NewReader(kafkatest.Frame(kafkatest.CreateTopics(7, nil), 1))}}
	nc.c = newConnection(s, newConnections(), nc, plaintext, t.Context(), make(chan struct{}))
	nc.c.run()
	if topics := s.Node.Topics().All(); len(topics) > 0 || nc.written > 0 || !errors.Is(nc.c.closeReason.err, errIdle) {
		t.Errorf("%d topics created, %d bytes written, reason %v; want 0, 0 and errIdle", len(topics), nc.written, nc.c.closeReason.err)
	}
}
