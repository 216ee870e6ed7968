package server

import (
	"sync"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// refusedBatches leaves lines in the log about batches that were refused: of each cause one in seldom.Interval, with the number of
// those before it that were kept back.
type rejectionLog struct {
	mu      sync.Mutex
	byCause map[rejectionCause]*loglimit.Line
}

// refusalCause tells refusals apart. There are few: codes, and reasons of decisions.
type rejectionCause struct {
	code   errcode.Code
	reason dedupe.Reason
}

// note notes the answer to a batch.
func (r *rejectionLog) record(c *connection, topic string, p *producedPartition, result wire.ProduceResult) {
	switch errcode.Code(result.Code) {
	case errcode.None, errcode.RequestTimedOut, errcode.NotEnoughAfterAppend: // stored, or it may be
		return
	case errcode.NotLeaderOrFollower, errcode.UnknownTopicOrPartition, errcode.UnknownTopicID: // the client looks where the partition is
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
	if unsaid, now := lines.Due(c.server.Now()); now {
		c.server.Log.Warn("batch refused", "topic", topic, "partition", result.Index, "code", result.Code, "reason", result.Message,
			"remote", c.nc.RemoteAddr().String(), "similar", unsaid)
	}
}
