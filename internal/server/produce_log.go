package server

import (
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// rejectionCause is the rate limit key of rejected batches. It has few distinct values.
type rejectionCause struct {
	code   errcode.Code
	reason dedupe.Reason
}

// logRejection logs a batch's result if it is a rejection: at most one line per cause and
// loglimit.Interval, with the number of suppressed lines.
func (c *connection) logRejection(topic string, p *producedPartition, result wire.ProduceResult) {
	code := errcode.Code(result.Code)
	switch code {
	case errcode.None, errcode.DuplicateSequenceNumber, errcode.RequestTimedOut, errcode.NotEnoughAfterAppend:
		// stored, or possibly stored
		return
	case errcode.NotLeaderOrFollower, errcode.UnknownTopicOrPartition, errcode.UnknownTopicID:
		// routine: the client refreshes its metadata
		return
	case errcode.TopicAuthorizationFailed:
		// logged as a denial
		return
	}
	s := c.server
	if suppressed, ok := s.rejectionLog.AllowKey(s.Now(), rejectionCause{code, p.ack.Decision.Reason}); ok {
		s.Log.Warn("batch rejected", "topic", loglimit.Text(topic), "partition", result.Index, "code", code.Name(), "reason", result.Message,
			"remote", c.nc.RemoteAddr().String(), "suppressed", suppressed)
	}
}
