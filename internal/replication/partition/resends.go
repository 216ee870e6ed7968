package partition

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// This file reports the duplicates that follow a client's delivery timeout. When one record times
// out, the Java client and librdkafka raise their epoch, and send their other records in flight again
// from sequence 0. If only the responses were lost, those records are already stored.
//
// A producer may also send equal records on purpose, so the leader stores the batch like any other.
// Afterward a job looks for its first record in the window of the previous epoch. No response waits
// for that, and other batches cause no work.

// maxUncheckedEpochs limits the new epochs that wait for the job. Further ones are not checked.
const maxUncheckedEpochs = 4096

// resendChecks is a leader's list of new epochs that the job has not checked yet.
type resendChecks struct {
	waiting []resendCheck
	running bool // a KeyResend job
	log     loglimit.Limiter
}

// resendCheck names the first batch of an epoch, at offset base, with the state of its producer before it.
type resendCheck struct {
	id       batch.Identity
	base     batch.Offset
	previous dedupe.ProducerState
}

// noteNewEpoch queues the check of a committed batch that begins an epoch. It must be called before
// the batch changes the producer state.
func (sm *stateMachine) noteNewEpoch(h batch.Header) {
	// Only one replica reports a batch, and not again after a restart. The records of an aborted
	// transaction are meant to be sent again.
	if !sm.raft.Ready() || h.Transactional() {
		return
	}

	if sm.resendChecks == nil {
		sm.resendChecks = &resendChecks{log: loglimit.Limiter{Interval: reportInterval}}
	}
	c := sm.resendChecks

	previous, ok := sm.table.ProducerStateBelow(h.ProducerID, h.BaseOffset)
	if ok && len(c.waiting) < maxUncheckedEpochs {
		c.waiting = append(c.waiting, resendCheck{id: h.Identity(), base: h.BaseOffset, previous: previous})
	}
}

// startResendCheck starts the job for the oldest waiting epoch. It runs at the end of each turn.
func (r *Replica) startResendCheck() {
	sm := r.sm
	c := sm.resendChecks
	if c == nil || c.running || len(c.waiting) == 0 {
		return
	}

	e := c.waiting[0]
	c.waiting = c.waiting[1:]
	if len(c.waiting) == 0 { // an outage can bring thousands at once
		c.waiting = nil
	}

	c.running = true
	keys := sm.settings.Keys
	r.host.RunKeyJob(keydedup.JobResend, func() {
		original := r.findResent(&e, keys)

		r.loop.Post(func(now time.Time) {
			c.running = false
			if original >= 0 {
				sm.reportResend(now, &e, original)
			}
		})
	})
}

// findResent returns the offset at which the previous epoch has stored the first record of e, or -1.
// It reads the disk, and must not run on the loop goroutine. It skips a batch that it cannot read,
// which the read itself reports if the batch is corrupt.
func (r *Replica) findResent(e *resendCheck, keys keyrules.Settings) batch.Offset {
	sent, _ := r.readBatch(e.id, e.base)
	if sent == nil {
		return -1
	}

	for i := range e.previous.Batches() {
		first, last, base := e.previous.Batch(i)
		if base < 0 { // the batch had only duplicates
			continue
		}
		stored, _ := r.readBatch(batch.Identity{ID: e.id.ID, Epoch: e.previous.Epoch(), First: first, Last: last}, base)
		if stored == nil {
			continue
		}
		if original, _ := r.host.KeyCodecs().FindResent(keys, stored, sent); original >= 0 {
			return original
		}
	}
	return -1
}

func (sm *stateMachine) reportResend(now time.Time, e *resendCheck, original batch.Offset) {
	sm.host.CountResend()

	if suppressed, ok := sm.resendChecks.log.Allow(now); ok {
		sm.logger.Warn("producer sent stored records again under a new epoch",
			"producer_id", int64(e.id.ID), "producer_epoch", int(e.id.Epoch),
			"offset", int64(e.base), "original_offset", int64(original),
			"hint", "use idempotency keys, or raise the client's delivery timeout", "suppressed", suppressed)
	}
}
