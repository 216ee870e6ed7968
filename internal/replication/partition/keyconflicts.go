package partition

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

// ErrProbeLimit means that the batch has a known idempotency key, and that Submission.Probes allows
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

// checkConflicts returns stepContinue unless dedup.conflict=reject stops the batch. verdictErr is the
// error that came with v.
func (sm *stateMachine) checkConflicts(
	now time.Time, q *queued, d dedupe.Decision, v *keyrules.Verdict, verdictErr error,
) keyStep {
	s := q.s
	if len(v.Dropped) == 0 || !sm.keys.rejectsConflicts(s) {
		return stepContinue
	}
	first := slices.IndexFunc(v.Conflicting, s.needsRejection)

	// Both a rejection and a success tell whether a payload equals the stored one, so at the limit
	// a duplicate fails like a conflict. The decision can start over, but is charged only once.
	if s.Probes != nil && !q.probeCharged && slices.ContainsFunc(v.Dropped, s.needsRejection) {
		if !s.Probes.AllowProbe(first >= 0) {
			sm.rejectRetriable(s, probeLimitError(s, v))
			return stepDone
		}
		q.probeCharged = first >= 0
	}
	if first < 0 {
		return stepContinue
	}

	// The client does not send a rejected record again, so the copies must be committed first.
	if step := sm.keys.asker.checkConflictsWritten(now, q, v); step != stepContinue {
		return step
	}

	rejection := &RecordsError{Deltas: v.Conflicting[first : first+1], err: verdictErr}
	switch {
	case s.isolates():
		// The client sends this batch again, so the batches behind it leave no real gap.
		rejection.Outcomes = wire.NewOutcomes(v.Dropped, v.Conflicting)
		sm.expectRetry(s.Header.Identity())
	case s.unmixed() && s.Probes == nil:
		rejection.Deltas = v.Conflicting
	}

	sm.host.CountKeys(KeyCounts{Conflicts: int64(v.Conflicts)})
	sm.logConflicts(now, s, v)
	sm.rejectInvalid(now, s, d, rejection)
	return stepDone
}

// probeLimitError returns the error for a batch with known keys that must not be compared. It must
// not depend on which of them are conflicts.
func probeLimitError(s *Submission, v *keyrules.Verdict) error {
	if !s.isolates() {
		return ErrProbeLimit
	}
	return &RecordsError{Outcomes: wire.NewOutcomes(v.Dropped, nil).WithheldAfter(0), err: ErrProbeLimit}
}

// conflictAction returns the dedup.conflict that applies to a batch. A client with acks=0 gets no
// response, so a rejection would discard its valid records without telling it.
func (k *logKeys) conflictAction(s *Submission) keyrules.Conflict {
	action := k.pending.Settings().Conflict
	if action == keyrules.ConflictReject && s.Acks == 0 {
		return keyrules.ConflictDeadLetter
	}
	return action
}

func (k *logKeys) rejectsConflicts(s *Submission) bool {
	return k.conflictAction(s) == keyrules.ConflictReject
}

func (s *Submission) isolates() bool { return s.KeySource != nil && s.KeySource.Isolates }

// needsRejection reports whether only the rejection of the batch is certain to tell the client that
// the record with this offset delta is dropped, and whether it is a conflict.
func (s *Submission) needsRejection(delta int32) bool {
	if !s.isolates() {
		return true
	}
	known := s.KnownConflicts.Of(int(delta))
	return s.Header.ProducerID >= 0 && known != wire.OutcomeDuplicate && !known.MayConflict()
}

func (sm *stateMachine) logConflicts(now time.Time, s *Submission, v *keyrules.Verdict) {
	if suppressed, ok := sm.keys.conflictLog.Allow(now); ok {
		logger := sm.logger
		if v.ConflictWith.Partition != wire.SamePartition {
			logger = logger.With("original_partition", v.ConflictWith.Partition)
		}
		logger.Warn("idempotency key reused with another payload", "records", v.Conflicts,
			"producer_id", int64(s.Header.ProducerID), "record_index", v.FirstConflict,
			"original_offset", int64(v.ConflictWith.Offset),
			"action", sm.keys.conflictAction(s).String(), "suppressed", suppressed)
	}
}
