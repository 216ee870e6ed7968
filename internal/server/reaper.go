package server

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// stallTimeout is how long a client may take to send the next readProgressBytes of a request,
	// or to read the next writeProgressBytes of a response. stallTimeoutNearLimit applies instead
	// while others need the memory that it holds.
	stallTimeout          = 30 * time.Second
	stallTimeoutNearLimit = 3 * time.Second
	readProgressBytes     = 64 << 10
	writeProgressBytes    = 256 << 10
	// hungReadWindow is how long after a read began to hang the reaper closes connections that wait
	// for the disk, so that their clients find the new leaders. Later requests are for partitions
	// that could not move, and each retry would only hang as well.
	hungReadWindow = 10 * time.Second
)

var (
	errIdle         = errors.New("idle for longer than connections.max.idle.ms")
	errReadStalled  = errors.New("client stalled while sending a request")
	errWriteStalled = errors.New("client stalled while reading a response")
	errDiskHung     = errors.New("request is waiting for a hung disk read")
)

// connActivity is the reaper's view of a connection. It is safe for concurrent use. Times are in
// ticks; 0 means that the connection is not in that state.
type connActivity struct {
	// start of the wait for a request, time of the last response, or idleClosed
	idleSince    atomic.Int64
	inFlight     atomic.Int64                    // produce requests
	readingSince atomic.Int64                    // start of the wait for the rest of a request
	budget       atomic.Pointer[memlimit.Budget] // charged for that request or its response; may be nil
	writingSince atomic.Int64                    // start of the wait for the client to read
	// start of the wait for in-flight produce requests after the client hung up
	drainingSince atomic.Int64
	// end of the throttle time in the latest response, before which the client is not idle
	throttledUntil atomic.Int64
}

// idleClosed marks a connection that the reaper has closed as idle.
const idleClosed = -1

// responded records that n produce requests have just completed.
func (a *connActivity) responded(n int, now int64) {
	// Order matters. The reaper reads idleSince, then inFlight, and closes the connection only if
	// idleSince is unchanged. It therefore sees a concurrent response in one of the two.
	if since := a.idleSince.Load(); since > 0 {
		a.idleSince.CompareAndSwap(since, now)
	}
	a.inFlight.Add(-int64(n))
}

// isIdle reports whether the connection has been idle for more than ticks. Once it returns true,
// the reader goroutine starts no further request.
func (a *connActivity) isIdle(now, ticks int64) bool {
	since := a.idleSince.Load()
	return since > 0 && now-since > ticks && a.inFlight.Load() == 0 && now-a.throttledUntil.Load() > ticks &&
		a.idleSince.CompareAndSwap(since, idleClosed)
}

// connReaper closes idle and stalled connections and those of deleted users, and notices clients
// that have hung up.
type connReaper struct {
	server      *Server
	connections *connections
	hungFor     int64 // consecutive ticks in which a disk read has hung
}

// run sweeps the connections and counts broker downtime once per tick, until ctx ends.
func (j *connReaper) run(ctx context.Context) {
	ticker := time.NewTicker(request.Tick)
	defer ticker.Stop()
	var users *metadata.Users
	var revocations <-chan time.Time
	for firstLogin := j.connections.sasl; ; {
		select {
		case <-firstLogin:
			firstLogin, revocations = nil, time.Tick(revocationInterval)
		case <-revocations:
			users = j.closeRevoked(users)
		case <-ctx.Done():
			return
		case <-ticker.C:
			j.sweep(j.connections.ticks.Add(1))
			j.server.Budgets.Partitions.Sweep()
			j.server.admin.CountDownBrokers()
		}
	}
}

// stalls counts the connections closed for one reason in one sweep.
type stalls struct {
	reason      error
	connections int
	remote      string // address of one of them
}

// sweep closes idle and stalled connections. It logs at most one line per kind of stall.
func (j *connReaper) sweep(now int64) {
	b := &j.server.Budgets
	nearLimit := make(map[*memlimit.Budget]bool)
	for _, b := range []*memlimit.Budget{&b.Produce, &b.ProduceLargeStart, &b.ProduceLarge, &b.Requests, &b.RequestsLarge, &b.ResponsesLarge} {
		nearLimit[b] = b.NearLimit()
	}
	responsesNearLimit := b.ProducePartitions.NearLimit() || b.Responses.NearLimit()
	readers, writers := stalls{reason: errReadStalled}, stalls{reason: errWriteStalled}
	j.hungFor++
	if !j.server.Node.ReadsHung() {
		j.hungFor = 0
	}
	hung, evacuating := stalls{reason: errDiskHung}, j.hungFor > 0 && j.hungFor <= request.Ticks(hungReadWindow)
	j.connections.each(func(c *connection) {
		held := c.activity.budget.Load()
		switch {
		case closed(c.aborted):
		case j.server.Config.ConnectionIdleMax > 0 && c.activity.isIdle(now, request.Ticks(j.server.Config.ConnectionIdleMax)):
			c.abort(quiet(errIdle))
		case stalled(c.activity.readingSince.Load(), now, nearLimit[held]):
			readers.abort(c)
		case stalled(c.activity.writingSince.Load(), now, responsesNearLimit || held == &b.ResponsesLarge && nearLimit[held]):
			writers.abort(c)
		case stalled(c.activity.drainingSince.Load(), now, false):
			c.abort(quiet(errClientClosed)) // the batches are submitted; only their responses are lost
		case evacuating && c.watch.stuckReading(now):
			hung.abort(c)
		case c.watch.probe(c.nc, now):
			j.server.reportPreempted(c)
		}
	})
	j.report(readers)
	j.report(writers)
	j.report(hung)
}

func (s *stalls) abort(c *connection) {
	s.connections++
	s.remote = c.nc.RemoteAddr().String()
	// Close waits for a running sendfile, which may wait for the disk, and a sweep blocks accepts.
	go c.abort(quiet(s.reason))
}

func (j *connReaper) report(s stalls) {
	if s.connections == 0 {
		return
	}
	if suppressed, ok := j.server.closeLog.Allow(j.server.Now()); ok {
		j.server.Log.Warn("closed stalled connections", "reason", s.reason, "connections", s.connections, "example_remote", s.remote, "suppressed", suppressed)
	}
}

// reportPreempted counts and logs that a request of c was ended early to free its memory.
func (s *Server) reportPreempted(c *connection) {
	s.Metrics.Preempted.Inc()
	if suppressed, ok := s.preemptedLog.Allow(s.Now()); ok {
		s.Log.Warn("ending a stalled request to free its memory", "remote", c.nc.RemoteAddr().String(), "suppressed", suppressed)
	}
}

// stalled reports whether a wait that started at tick since has timed out.
func stalled(since, now int64, nearLimit bool) bool {
	limit := stallTimeout
	if nearLimit {
		limit = stallTimeoutNearLimit
	}
	return since > 0 && now-since > request.Ticks(limit)
}
