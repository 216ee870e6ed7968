package server

import (
	"sync"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// rejectionLog logs rejected batches: at most one line per cause and loglimit.Interval, with the
// number of suppressed lines.
type rejectionLog struct {
	mu      sync.Mutex
	byCause map[rejectionCause]*loglimit.Line
}

// rejectionCause is the rate limit key. It has few distinct values.
type rejectionCause struct {
	code   errcode.Code
	reason dedupe.Reason
}

// record logs a batch's result if it is a rejection.
func (r *rejectionLog) record(c *connection, topic string, p *producedPartition, result wire.ProduceResult) {
	switch errcode.Code(result.Code) {
	case errcode.None, errcode.RequestTimedOut, errcode.NotEnoughAfterAppend:
		// stored, or possibly stored
		return
	case errcode.NotLeaderOrFollower, errcode.UnknownTopicOrPartition, errcode.UnknownTopicID:
		// routine: the client refreshes its metadata
		return
	}
	cause := rejectionCause{errcode.Code(result.Code), p.ack.Decision.Reason}
	r.mu.Lock()
	if r.byCause == nil {
		r.byCause = make(map[rejectionCause]*loglimit.Line)
	}
	lines := r.byCause[cause]
	if lines == nil {
		lines = &loglimit.Line{Most: 1}
		r.byCause[cause] = lines
	}
	r.mu.Unlock()
	if suppressed, due := lines.Due(c.server.Now()); due {
		c.server.Log.Warn("batch rejected", "topic", topic, "partition", result.Index, "code", result.Code, "reason", result.Message,
			"remote", c.nc.RemoteAddr().String(), "suppressed", suppressed)
	}
}
