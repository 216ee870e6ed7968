package server

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// stallMax is how long a client may take to send the next receivedMin bytes of a request that it has begun, or to
	// take the next sentMax bytes of an answer. While others wait for the memory that it holds, it is stallScarceMax.
	stallTimeout          = 30 * time.Second
	stallTimeoutNearLimit = 3 * time.Second
	readProgressBytes     = 64 << 10
	writeProgressBytes    = 256 << 10
)

var (
	errIdle         = errors.New("nothing happened on the connection for connections.max.idle.ms")
	errReadStalled  = errors.New("the client sent no more of a request that it had begun")
	errWriteStalled = errors.New("the client did not take its answer")
)

// attention is what the janitor sees of a connection. Of any goroutine. A time in it is a tick; 0 means not at all.
type connActivity struct {
	idleSince    atomic.Int64                    // since when the next request is waited for, or the last answer was written; idleOver
	inFlight     atomic.Int64                    // produces
	readingSince atomic.Int64                    // since when the rest of a request is waited for
	budget       atomic.Pointer[memlimit.Budget] // of which memory is held for it; nil: none
	writingSince atomic.Int64                    // since when the client does not take an answer
}

// idleOver: the janitor has closed the connection as idle.
const idleClosed = -1

// answered says that n produces were answered just now.
func (a *connActivity) responded(n int, now int64) {
	// The order matters: the janitor looks at idle, then at unanswered, and then closes the connection only if idle is
	// what it was. So an answer of just now is seen in one or the other.
	if since := a.idleSince.Load(); since > 0 {
		a.idleSince.CompareAndSwap(since, now)
	}
	a.inFlight.Add(-int64(n))
}

// isIdle says whether nothing has happened for longer than ticks. When it is true, the reading goroutine will not begin
// another request.
func (a *connActivity) isIdle(now, ticks int64) bool {
	since := a.idleSince.Load()
	return since > 0 && now-since > ticks && a.inFlight.Load() == 0 && a.idleSince.CompareAndSwap(since, idleClosed)
}

// janitor closes connections whose clients do nothing, or keep the server waiting in the middle of something.
type connReaper struct {
	server      *Server
	connections *connections
}

// run looks at all connections once a tick, until ctx ends.
func (j *connReaper) run(ctx context.Context) {
	ticker := time.NewTicker(request.Tick)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			j.sweep(j.connections.ticks.Add(1))
			j.server.admin.CountDownBrokers()
		}
	}
}

// stalls are the connections that were cut for one reason in one look.
type stalls struct {
	reason      error
	connections int
	remote      string // of one of them
}

// look closes what has to be closed. What it says of clients is one line for each reason, however many they are.
func (j *connReaper) sweep(now int64) {
	b := &j.server.Budgets
	nearLimit := make(map[*memlimit.Budget]bool)
	for _, b := range []*memlimit.Budget{&b.Produce, &b.ProduceLargeStart, &b.ProduceLarge, &b.Requests, &b.Assignments} {
		nearLimit[b] = b.NearLimit()
	}
	responsesNearLimit := b.ProducePartitions.NearLimit() || b.Responses.NearLimit()
	readers, writers := stalls{reason: errReadStalled}, stalls{reason: errWriteStalled}
	j.connections.each(func(c *connection) {
		switch {
		case closed(c.aborted):
		case j.server.Config.ConnectionIdleMax > 0 && c.activity.isIdle(now, request.Ticks(j.server.Config.ConnectionIdleMax)):
			c.abort(quiet(errIdle))
		case stalled(c.activity.readingSince.Load(), now, nearLimit[c.activity.budget.Load()]):
			readers.abort(c)
		case stalled(c.activity.writingSince.Load(), now, responsesNearLimit):
			writers.abort(c)
		}
	})
	j.report(readers)
	j.report(writers)
}

func (s *stalls) abort(c *connection) {
	s.connections++
	s.remote = c.nc.RemoteAddr().String()
	// Closing waits for a sendfile, which may wait for a disk; and no connection is accepted while the janitor looks.
	go c.abort(quiet(s.reason))
}

func (j *connReaper) report(s stalls) {
	if s.connections == 0 {
		return
	}
	if unsaid, now := j.server.closeLog.Due(j.server.Now()); now {
		j.server.Log.Warn("connections cut", "reason", s.reason, "connections", s.connections, "one_remote", s.remote, "similar", unsaid)
	}
}

// stalled says whether a wait since a tick is over.
func stalled(since, now int64, nearLimit bool) bool {
	limit := stallTimeout
	if nearLimit {
		limit = stallTimeoutNearLimit
	}
	return since > 0 && now-since > request.Ticks(limit)
}
