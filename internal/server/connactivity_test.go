package server

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// The janitor never closes a connection whose reader has seen a request: one of the two comes first.
func TestIdleAndARequestAtOnce(t *testing.T) {
	var a connActivity
	a.idleSince.Store(5)
	if a.isIdle(8, 3) || !a.isIdle(9, 3) || a.isIdle(9, 3) {
		t.Error("idle for 3 ticks is not idle for more than 3, or idle twice")
	}
	if a.idleSince.Swap(0) != idleClosed {
		t.Error("the reader does not hear that the connection is closed")
	}
	a.idleSince.Store(5)
	a.inFlight.Store(2)
	if a.isIdle(100, 3) {
		t.Error("idle with a produce unanswered")
	}
	a.responded(2, 99)
	if a.isIdle(100, 3) || !a.isIdle(103, 3) {
		t.Error("idleness does not begin with the last answer")
	}
	a.idleSince.Store(0)
	if a.responded(0, 110); a.isIdle(200, 3) {
		t.Error("idle in the middle of a request")
	}
}

// lateConn brings a request in the moment in which the janitor closes its connection as idle.
type lateConn struct {
	streamConn
	c *connection
}

func (l *lateConn) Read(b []byte) (int, error) {
	l.c.activity.idleSince.Store(idleClosed)
	return l.streamConn.Read(b)
}

func TestNothingIsCarriedOutAfterTheIdleEnd(t *testing.T) {
	s, err := newServer(Config{}, fakenode.New(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	nc := &lateConn{streamConn: streamConn{Reader: bytes.NewReader(kafkatest.Frame(kafkatest.CreateTopics(7, nil), 1))}}
	nc.c = newConnection(s, newConnections(), nc, t.Context(), make(chan struct{}))
	nc.c.run()
	if topics := s.Node.Topics().All(); len(topics) > 0 || nc.written > 0 || !errors.Is(nc.c.closeReason.err, errIdle) {
		t.Errorf("%d topics are created, %d bytes answered: %v", len(topics), nc.written, nc.c.closeReason.err)
	}
}
