package keydedup

import (
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// This file applies dedup.conflict=reject. A conflict fails its whole batch, unless the client is
// certain to learn that the record is rejected. The batch is then stored without it, as with the
// other values of dedup.conflict. So is a batch with acks=0, whose client learns nothing.

// ErrProbeLimit means that the batch has a known idempotency key, and that Batch.Probes allows
// no comparison. The batch was not accepted (Kafka error code 19). With wire.KeySource.Isolates it
// comes in a RecordsError, whose Outcomes let the client send the batch again at once.
var ErrProbeLimit = errors.New(
	"too many conflicts from a user without READ on the topic: known idempotency keys are compared again within a minute")

// ProbeLimit limits the guesses at stored records by a client that may not read them.
type ProbeLimit interface {
	// AllowProbe reports whether the client may learn the result of a comparison, and charges it
	// if that is a conflict. The result must not depend on conflict, and the call must not block.
	AllowProbe(conflict bool) bool
}

// checkConflicts returns stepContinue unless dedup.conflict=reject stops the batch. verdictErr is
// the error that came with v.
func (k *State) checkConflicts(
	now time.Time, q *queued, d dedupe.Decision, v *keyrules.Verdict, verdictErr error,
) keyStep {
	b := &q.b
	if len(v.Dropped) == 0 || !k.rejectsConflicts(b) {
		return stepContinue
	}
	first := slices.IndexFunc(v.Conflicting, b.needsRejection)

	// Both a rejection and a success tell whether a payload equals the stored one, so at the limit
	// a duplicate fails like a conflict. The decision can start over, but is charged only once.
	if b.Probes != nil && !q.probeCharged && slices.ContainsFunc(v.Dropped, b.needsRejection) {
		if !b.Probes.AllowProbe(first >= 0) {
			k.partition.RejectRetriable(b, probeLimitError(b, v))
			return stepDone
		}
		q.probeCharged = first >= 0
	}
	if first < 0 {
		return stepContinue
	}

	// The client does not send a rejected record again, so the copies must be committed first.
	if step := k.asker.checkConflictsWritten(now, q, v); step != stepContinue {
		return step
	}

	rejection := &RecordsError{Deltas: v.Conflicting[first : first+1], err: verdictErr}
	switch {
	case b.isolates():
		// The client sends this batch again, so the batches behind it leave no real gap.
		rejection.Outcomes = wire.NewOutcomes(v.Dropped, v.Conflicting)
		k.partition.ExpectRetry(b)
	case b.unmixed() && b.Probes == nil:
		rejection.Deltas = v.Conflicting
	}

	k.host.CountKeys(Counts{Conflicts: int64(v.Conflicts)})
	k.logConflicts(now, b, v)
	k.partition.RejectInvalid(now, b, d, rejection)
	return stepDone
}

// probeLimitError returns the error for a batch with known keys that must not be compared. It must
// not depend on which of them are conflicts.
func probeLimitError(b *Batch, v *keyrules.Verdict) error {
	if !b.isolates() {
		return ErrProbeLimit
	}
	return &RecordsError{Outcomes: wire.NewOutcomes(v.Dropped, nil).WithheldAfter(0), err: ErrProbeLimit}
}

// conflictAction returns the dedup.conflict that applies to a batch. A client with acks=0 gets no
// response, so a rejection would discard its valid records without telling it.
func (k *logKeys) conflictAction(b *Batch) keyrules.Conflict {
	action := k.pending.Settings().Conflict
	if action == keyrules.ConflictReject && b.Unacknowledged {
		return keyrules.ConflictDeadLetter
	}
	return action
}

func (k *logKeys) rejectsConflicts(b *Batch) bool {
	return k.conflictAction(b) == keyrules.ConflictReject
}

func (b *Batch) unmixed() bool { return b.Source != nil && b.Source.Unmixed }

func (b *Batch) isolates() bool { return b.Source != nil && b.Source.Isolates }

// needsRejection reports whether only the rejection of the batch is certain to tell the client that
// the record with this offset delta is dropped, and whether it is a conflict.
func (b *Batch) needsRejection(delta int32) bool {
	if !b.isolates() {
		return true
	}
	known := b.KnownConflicts.Of(int(delta))
	return b.Header.ProducerID >= 0 && known != wire.OutcomeDuplicate && !known.MayConflict()
}

func (k *State) logConflicts(now time.Time, b *Batch, v *keyrules.Verdict) {
	if suppressed, ok := k.conflictLog.Allow(now); ok {
		logger := k.logger
		if v.ConflictWith.Partition != wire.SamePartition {
			logger = logger.With("original_partition", v.ConflictWith.Partition)
		}
		logger.Warn("idempotency key reused with another payload", "records", v.Conflicts,
			"producer_id", int64(b.Header.ProducerID), "record_index", v.FirstConflict,
			"original_offset", int64(v.ConflictWith.Offset),
			"action", k.conflictAction(b).String(), "suppressed", suppressed)
	}
}
