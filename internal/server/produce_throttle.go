package server

import (
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// chargeProducers charges the batches of a finished call that have added a producer to a partition.
// Without a decision, as after a timeout, a batch counts if it starts at sequence 0.
func (c *produceCall) chargeProducers() {
	if c.meter == nil {
		return
	}
	n := 0
	for i := range c.partitions {
		p := &c.partitions[i]
		decided := p.rejection.code != errcode.None || p.acked.Load() && !errors.Is(p.ack.Err, partition.ErrCanceled)
		if decided && p.ack.Decision.AddsProducer() || !decided && p.id.ID >= 0 && p.id.First == 0 {
			n++
		}
	}
	if n > 0 {
		c.meter.Charge(quota.ProducerIDs, n)
	}
}

// mutedGaps keeps a quota from turning a temporary sequence gap into a fatal error. After a
// retriable error, a partition excuses the gap for some seconds only, and the batches that were
// already in flight may be muted for longer. It belongs to the writer goroutine.
type mutedGaps map[producerKey]mutedGap

// mutedGap is a producer's latest retriable error.
type mutedGap struct {
	mutes  int // the connection's count when the rejected batch was read
	behind int // how many further batches may have been in flight
}

// excuse records a retriable result, and makes the sequence error of a batch retriable if it was
// muted behind one. The replacement is not recorded, so a lost batch is reported in the end.
func (g *mutedGaps) excuse(p *producedPartition, result *wire.ProduceResult) {
	code := errcode.Code(result.Code)
	if p.call.meter == nil || code == errcode.None || p.rejection.code != errcode.None {
		return
	}
	key := producerKey{p.key, p.id.ID}
	switch gap := (*g)[key]; code {
	case errcode.NotLeaderOrFollower, errcode.RequestTimedOut, errcode.NotEnoughReplicas, errcode.NotEnoughAfterAppend, errcode.StorageError:
		if *g == nil || len(*g) >= skippedMax {
			*g = make(mutedGaps)
		}
		(*g)[key] = mutedGap{p.call.mutes, producerWindow}
	case errcode.OutOfOrderSequenceNumber:
		if gap.behind > 0 && gap.mutes != p.call.mutes && p.ack.Decision.Reason != dedupe.Stale {
			(*g)[key] = mutedGap{gap.mutes, gap.behind - 1}
			result.Code, result.LogStartOffset = int16(errcode.NotLeaderOrFollower), -1
			result.Message = "sequence gap after a retriable error and a quota delay: " + batch.GapAdvice
		}
	}
}
