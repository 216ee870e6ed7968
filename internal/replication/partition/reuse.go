package partition

import (
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// A batch with the sequences of a stored one is usually its retry. kafkajs, however, takes its
// sequences back after a failed request, and gives them to the next batch although the first may be
// stored. To acknowledge that batch as a retry loses its records. The leader therefore compares
// each such batch with its original (retrycomparisons.go), and this file decides on those that are
// proven to have other records (keyrules.Likeness).
//
// If every record has an idempotency key, the keys decide as they do for a producer without an ID.
// The new records are stored in a batch without a producer ID, so the producer state stays as it
// is, which is also what the client expects. When that batch is sent again, it again differs from
// the original, and its keys are known. Without keys a resend could not be recognized, so the batch
// is never stored.

// ErrSequenceReused means that the batch has the sequences of another one, and that
// Settings.RejectReuse is set. The batch was not accepted (Kafka error code 45).
var ErrSequenceReused = errors.New("batch reuses the sequences of a batch with other records")

// Reuse says what a success means for a batch with the sequences of an earlier one.
type Reuse uint8

// The values of Ack.Reuse.
const (
	// NotReused means that the batch is new, or a retry with the same records as its original.
	NotReused Reuse = iota
	// ReuseUnknown means that the batch is taken for a retry, because its original could not be
	// compared in full.
	ReuseUnknown
	// ReuseAcknowledged means that the batch has other records than its original, and is not
	// stored.
	ReuseAcknowledged
	// ReuseDecidedByKeys means that the batch has other records than its original, and that their
	// idempotency keys have decided which of them are stored.
	ReuseDecidedByKeys
	// RetryChanged means that the batch is a retry whose client has changed its headers or, beside
	// an idempotency key, its record keys or values. The original stays as it is.
	RetryChanged
)

// decideReused decides on a batch that differs from the original that d names, or leaves that to
// its idempotency keys.
func (sm *stateMachine) decideReused(now time.Time, s *Submission, d dedupe.Decision) {
	if sm.keys == nil || s.Header.Transactional() {
		sm.refuseReused(now, s, d)
		return
	}

	s.reused = &d
	sm.keys.EnqueueReused(now, s.keyBatch())
}

// refuseReused responds to a batch that differs from the original that d names, and cannot be
// stored.
func (sm *stateMachine) refuseReused(now time.Time, s *Submission, d dedupe.Decision) {
	s.reused = nil
	if !sm.settings.RejectReuse {
		sm.logReuse(now, s, d, ReuseAcknowledged)
		sm.acknowledgeRetry(s, d, ReuseAcknowledged)
		return
	}

	sm.logReuse(now, s, d, NotReused)
	id := s.Header.Identity()
	err := fmt.Errorf("%w: sequences %d to %d of producer %d, epoch %d: send the records again from a new producer",
		ErrSequenceReused, id.First, id.Last, id.ID, id.Epoch)
	sm.rejectFatal(s, Ack{Err: err})
}

// reuseActions has the log's word for each outcome. A rejected batch has no Ack.Reuse.
var reuseActions = [...]string{
	NotReused:          "rejected",
	ReuseAcknowledged:  "acknowledged and not stored",
	ReuseDecidedByKeys: "decided by idempotency keys",
}

// logReuse has a limit for each outcome, so that a harmless one never hides a loss.
func (sm *stateMachine) logReuse(now time.Time, s *Submission, d dedupe.Decision, outcome Reuse) {
	limiter := &sm.useRetryComparisons().logs[outcome]
	suppressed, ok := limiter.Allow(now)
	if !ok {
		return
	}

	logger := sm.logger
	if outcome == ReuseAcknowledged {
		logger = logger.With("hint", "set producer.sequence.reuse=reject, or use idempotency keys")
	}
	id := s.Header.Identity()
	logger.Warn("producer reused a sequence for other records",
		"producer_id", int64(id.ID), "producer_epoch", int(id.Epoch),
		"sequence", int64(id.First), "records", s.Header.Count,
		"original_offset", int64(max(d.Base, -1)), "action", reuseActions[outcome], "suppressed", suppressed)
}

// logChangedRetry logs a retry that only its idempotency keys identify. If the application has
// given one key to two payments, this line is the only trace of the second.
func (sm *stateMachine) logChangedRetry(now time.Time, s *Submission, d dedupe.Decision) {
	if suppressed, ok := sm.useRetryComparisons().logs[RetryChanged].Allow(now); ok {
		id := s.Header.Identity()
		sm.logger.Info("retry differs from its original in record keys, values or further idempotency keys",
			"producer_id", int64(id.ID), "producer_epoch", int(id.Epoch), "sequence", int64(id.First),
			"original_offset", int64(max(d.Base, -1)), "suppressed", suppressed)
	}
}
