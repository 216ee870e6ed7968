package partition

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
)

// This file holds the leader's decision on a batch: whether it is new, a retry, or rejected.
// propose.go takes a new batch from there to Raft.

// errGapAfterRejection rejects a batch whose predecessor just got a retriable error.
var errGapAfterRejection = fmt.Errorf("%w: sequence gap after a retriable error: %s",
	raftgroup.ErrNotLeader, batch.GapAdvice)

// errGapAfterFailover rejects a batch whose predecessor may have gone to an earlier leader.
var errGapAfterFailover = fmt.Errorf("%w: sequence gap after a leader change: %s",
	raftgroup.ErrNotLeader, batch.GapAdvice)

var sequenceGapErrors = [...]error{
	reorder.AfterRejection: errGapAfterRejection,
	reorder.AfterFailover:  errGapAfterFailover,
}

// errMajorityFull rejects a batch that could commit only by filling a follower's disk further.
var errMajorityFull = fmt.Errorf("%w on so many followers that the others are no majority", ErrDiskFull)

// errStaleMetadata rejects a batch for a topic that may have been deleted or reconfigured.
var errStaleMetadata = fmt.Errorf("%w: this node cannot confirm that its metadata is current", raftgroup.ErrNotLeader)

// errOtherEnd rejects a batch that would not end at Submission.End.
var errOtherEnd = fmt.Errorf("%w: the log does not end where its writer expects", raftgroup.ErrNotLeader)

// produce decides on each submission in order and proposes the new batches together. Responses that
// need not wait are left in sm.responses.
func (sm *stateMachine) produce(now time.Time, subs []*Submission) {
	stale := sm.host.MetadataStale()
	sm.raft.SetNow(now)

	for _, s := range subs {
		inTransaction := s.marker != nil || s.Header.Transactional() && s.Mirror == nil
		switch {
		case s.Mirror != nil && sm.keys == nil:
			sm.decideMirrored(now, s, stale)
		case !inTransaction && sm.keys == nil:
			sm.decidePlain(now, s, stale)
		case !inTransaction:
			// Idempotency keys may have to be read from the disk, so the batch is queued.
			sm.keys.Enqueue(now, s.keyBatch())
		case s.marker != nil:
			sm.decideMarker(now, s)
		default:
			sm.decideTransactional(now, parked{s: s, arrived: now}, stale)
		}
	}

	// The same goroutine decides and proposes, so no other entry can get between the two.
	sm.proposeStaged()

	if sm.keys != nil {
		sm.keys.DecideQueued(now)
	}
}

// decidePlain decides on a batch that involves neither idempotency keys nor a transaction, and
// stages it if it is to be stored. Each step that returns false has taken care of the response.
func (sm *stateMachine) decidePlain(now time.Time, s *Submission, stale bool) {
	d, isNew := sm.respondUnlessNew(now, now, s, stale)
	if !isNew {
		return
	}

	// A producer may insist on idempotency keys, which this partition does not have.
	if err := keydedup.CheckSource(s.KeySource, nil); err != nil {
		sm.rejectRetriable(s, err)
		return
	}

	// This comes last, because it may evict other producers to make room.
	if !sm.ensureProducer(now, s, d) {
		return
	}

	sm.stageBatch(now, s, d)
}

// respondUnlessNew is the decision that every batch of a producer goes through. It returns true for
// a valid batch that is next in its producer's sequence, which is then left to the caller.
// For a retry or a rejected batch it arranges the response, which may come in a later turn.
//
// arrived is before now if the batch has waited for its keys or its transaction. stale is
// Host.MetadataStale.
func (sm *stateMachine) respondUnlessNew(
	now, arrived time.Time, s *Submission, stale bool,
) (d dedupe.Decision, isNew bool) {
	// Only a leader that knows the whole log can tell a retry from a new batch.
	if err := sm.checkCanDecide(stale); err != nil {
		sm.rejectRetriable(s, err)
		return d, false
	}
	if err := sm.checkTermAndEnd(s); err != nil {
		sm.reject(s, Ack{Err: err})
		return d, false
	}

	// The pending state includes the uncommitted proposals, and so recognizes their retries too.
	// After a failover, a retry can be older than the five batches that it remembers. The windows
	// saved from earlier terms then correct the decision.
	id := s.identity()
	d = sm.pending.Decide(id)
	sm.priorWindows.Check(&d, id, sm.table, sm.next, now)

	// A retry must succeed even if the disk has filled or a limit was lowered since its original
	// was stored, so duplicates come before all the checks below.
	if d.Outcome == dedupe.Duplicate {
		sm.decideDuplicate(s, id, d)
		return d, false
	}

	// Nobody would read a new batch of a topic that another cluster has taken over.
	if to := sm.newest.Load().HandedOverTo; to != "" {
		sm.rejectInvalid(now, s, d, fmt.Errorf("%w, because it was handed over to cluster %s: connect to that cluster", ErrHandedOver, to))
		return d, false
	}

	// A full disk comes before a sequence gap. A client that got a disk error for one batch and a
	// gap for the next would conclude that records were lost.
	if err := sm.checkCanStore(now, s); err != nil {
		sm.rejectRetriable(s, err)
		return d, false
	}

	// A retry that has to come again must still find its original in the producer's window.
	if c := sm.retryComparisons; c != nil && c.postponed.holdUp(id, now) {
		sm.rejectRetriable(s, errAfterUncomparedRetry)
		return d, false
	}

	// These errors are fatal, because they are the client's: the batch breaks a limit of the topic,
	// or bypasses its producer's open transaction.
	if err := sm.validate(now, s); err != nil {
		sm.rejectInvalid(now, s, d, err)
		return d, false
	}
	if _, open := sm.txns.pending.Find(id.ID); open && !s.Header.Transactional() {
		sm.rejectFatal(s, Ack{Err: errOutsideOpen})
		return d, false
	}

	// A sequence gap is no loss if the missing batch is about to be retried. A sequence error would
	// make some clients renumber their batches, which no broker can deduplicate.
	if err := sm.checkTemporarySequenceGap(now, arrived, s, id, &d); err != nil {
		// The error is retriable, but rejectRetriable would renew the gap's deadline. A producer
		// that has really lost a batch must get the sequence error in the end.
		sm.reject(s, Ack{Err: err})
		return d, false
	}

	// Any other wrong sequence is fatal, and so is an old epoch.
	if d.Outcome != dedupe.Append {
		sm.rejectFatal(s, Ack{Decision: d, Err: ErrRejected})
		return d, false
	}

	return d, true
}

// checkCanDecide returns a retriable error if this replica must not say even whether a batch is a
// retry.
func (sm *stateMachine) checkCanDecide(stale bool) error {
	// The topic may have been deleted or reconfigured without this node knowing.
	if stale && sm.raft.Ready() {
		return errStaleMetadata
	}

	// A follower, or a leader that has yet to apply the entries of earlier terms, may not know the
	// original. A leader that has caught up and then gone offline does, so it passes here and fails
	// only in checkCanStore.
	if !sm.raft.CaughtUp() {
		return sm.raft.CheckReady()
	}
	return nil
}

// checkTermAndEnd returns an error if the submission is for another term or place in the log. Only
// writers inside the broker set these conditions.
func (sm *stateMachine) checkTermAndEnd(s *Submission) error {
	if s.Term != 0 && s.Term != sm.raft.Term() {
		return raftgroup.ErrNotLeader
	}
	if s.End != 0 && s.End != sm.next+batch.Offset(s.Header.Count) {
		return errOtherEnd
	}
	return nil
}

// decideDuplicate handles a batch that has the sequences of a stored or proposed one.
func (sm *stateMachine) decideDuplicate(s *Submission, id batch.Identity, d dedupe.Decision) {
	// kafkajs reuses sequences after an abort. A success would acknowledge records that are not in
	// its transaction.
	if s.Header.Transactional() && !sm.txns.pending.Includes(id) {
		sm.rejectFatal(s, Ack{Err: ErrEndedTransaction})
		return
	}

	// Without its offset, the original can never be found, and a batch is a retry unless a difference
	// is proven. The server turns a success without an offset into DUPLICATE_SEQUENCE_NUMBER.
	if d.Reason != dedupe.InWindow {
		sm.acknowledgeRetry(s, d, ReuseUnknown)
		return
	}
	if sm.raft.Offline() != nil {
		sm.respondUnreadable(s, d)
		return
	}

	// Equal sequences do not prove equal records. A job compares them, and a true retry then goes
	// on to acknowledgeRetry.
	sm.queueRetryComparison(s, d)
}

// checkCanStore claims disk space for a batch, and returns a retriable error if the replicas cannot
// store it now.
func (sm *stateMachine) checkCanStore(now time.Time, s *Submission) error {
	if err := sm.raft.CheckReady(); err != nil { // the replica is offline
		return err
	}
	if !sm.host.ClaimSpace(s.held()) {
		return ErrDiskFull
	}
	if sm.raft.MajorityFull() {
		return cmp.Or(sm.checkMinISR(now, s.Acks), errMajorityFull)
	}
	return sm.checkMinISR(now, s.Acks)
}

// checkTemporarySequenceGap returns a retriable error if the batch may have overtaken one that its
// producer will send again. It also changes d from Append to a gap if the batch would take the
// place of its producer's first one.
func (sm *stateMachine) checkTemporarySequenceGap(
	now, arrived time.Time, s *Submission, id batch.Identity, d *dedupe.Decision,
) error {
	// Each transaction may start an epoch, so a failover can also delay an epoch's first batch.
	if d.Reason == dedupe.EpochNotFromZero && s.Header.Transactional() {
		d.Reason = dedupe.SequenceGap
	}

	if cause := sm.sequenceGaps.Check(d, id, arrived, now); cause != reorder.None {
		return sequenceGapErrors[cause]
	}
	return nil
}

// rejectInvalid rejects a batch for its content or its topic. The batch must not be a retry of a
// stored one.
func (sm *stateMachine) rejectInvalid(now time.Time, s *Submission, d dedupe.Decision, reason error) {
	// The producer may split or correct its first batch, so no later one may start its state.
	if d.AddsProducer() {
		sm.sequenceGaps.HoldFirst(s.Header.Identity(), now)
	}
	sm.rejectFatal(s, Ack{Err: reason})
}

// ensureProducer makes room for the producer of a batch that is about to be staged. If there is
// none, it rejects the batch and returns false.
func (sm *stateMachine) ensureProducer(now time.Time, s *Submission, d dedupe.Decision) bool {
	if !d.AddsProducer() {
		return true
	}

	if err := sm.admitProducer(now); err != nil {
		sm.rejectRetriable(s, err)
		return false
	}
	if d.Reason == dedupe.UnknownProducerMaybeExpired {
		sm.resumed++
	}
	return true
}

// validate is Settings.validate, except that a wrong clock on this node alone rejects no batch.
func (sm *stateMachine) validate(now time.Time, s *Submission) error {
	err := sm.settings.validate(s, now, sm.logAppendTime())
	if errors.Is(err, ErrTimestamp) {
		return sm.settings.validate(s, now.Add(sm.host.ClockCorrection()), sm.logAppendTime())
	}
	return err
}

// validate checks a new batch against the cleanup policy and the size and timestamp limits. A retry
// fails the same way until the settings change or, for a timestamp, time passes.
func (settings *Settings) validate(s *Submission, now time.Time, logAppendTime bool) error {
	wall := now.UnixMilli()
	newest := s.Header.MaxTimestamp

	switch {
	case s.Invalid:
		return ErrInvalid
	case s.Header.Size > settings.MaxMessageBytes && !s.AnySize:
		return fmt.Errorf("%w: expected at most %d bytes", ErrTooLarge, settings.MaxMessageBytes)
	case s.Keyless && settings.Compaction.Compact:
		return ErrKeyless
	case logAppendTime:
		// As in Kafka, timestamps that the leader replaces have no limits.
		return nil
	case newest > wall && newest-wall > settings.TimestampAfterMax:
		return fmt.Errorf("%w: expected at most %d (broker time plus message.timestamp.after.max.ms=%d), got %d",
			ErrTimestamp, wall+settings.TimestampAfterMax, settings.TimestampAfterMax, newest)
	case s.MinTimestamp < wall-settings.TimestampBeforeMax:
		return fmt.Errorf("%w: expected at least %d (broker time minus message.timestamp.before.max.ms=%d), got %d",
			ErrTimestamp, wall-settings.TimestampBeforeMax, settings.TimestampBeforeMax, s.MinTimestamp)
	default:
		return nil
	}
}

// acknowledgeRetry gives a retry the response of its original, once that is safe.
func (sm *stateMachine) acknowledgeRetry(s *Submission, d dedupe.Decision, reuse Reuse) {
	id := s.Header.Identity()

	// An offline replica makes no more progress. It can vouch only for an original that is applied,
	// and only if a commit satisfies min.insync.replicas.
	if sm.raft.Offline() != nil && (!sm.originalApplied(id, d) || !sm.raft.MajoritySuffices()) {
		sm.reject(s, Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrStopped, sm.raft.Offline())})
		return
	}

	s.Done.ReleaseBuffer()
	w := sm.responseWithoutEntry(s, Ack{Base: d.Base, Decision: d, Reuse: reuse})
	if s.Header.Transactional() {
		sm.confirmRetry(id, w)
		return
	}
	sm.awaitOriginal(id, d, w)
}

// originalApplied reports whether the original of a retry with the decision d is applied.
func (sm *stateMachine) originalApplied(id batch.Identity, d dedupe.Decision) bool {
	if d.Dropped { // it has no offset of its own
		return sm.table.Decide(id).Outcome == dedupe.Duplicate
	}
	return d.Base < sm.highWatermark
}

// rejectRetriable rejects a batch with a retriable error, and keeps the sequence gap that it leaves
// from being reported as a loss.
func (sm *stateMachine) rejectRetriable(s *Submission, reason error) {
	sm.expectRetry(s.Header.Identity())
	sm.noteRejection(sm.raft.Now(), reason)
	sm.reject(s, Ack{Err: reason})
}

// expectRetry records a batch that was rejected, withdrawn, truncated or left undecided, so that
// its producer's later batches get retriable errors for a while.
func (sm *stateMachine) expectRetry(id batch.Identity) {
	// A late copy of an applied batch leaves no sequence gap, and would block its producer once
	// that has expired.
	if d := sm.table.Decide(id); d.Outcome != dedupe.Duplicate && d.Reason != dedupe.Stale {
		sm.sequenceGaps.ExpectRetry(id, sm.raft.Now())
	}
}

// reject responds with an error at the end of this turn, and records nothing. An error that the
// client will not retry must go through rejectFatal instead.
func (sm *stateMachine) reject(s *Submission, ack Ack) {
	s.Done.ReleaseBuffer()
	ack.Base = -1
	w := sm.responseWithoutEntry(s, ack)
	sm.respond(&w)
}
