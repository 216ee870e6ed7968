package partition

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
)

// errGapAfterRejection rejects a batch whose predecessor just got a retriable error.
var errGapAfterRejection = fmt.Errorf("%w: sequence gap after a retriable error: %s", raftgroup.ErrNotLeader, batch.GapAdvice)

// errGapAfterFailover rejects a batch whose predecessor may have gone to an earlier leader.
var errGapAfterFailover = fmt.Errorf("%w: sequence gap after a leader change: %s", raftgroup.ErrNotLeader, batch.GapAdvice)

var gapErrors = [...]error{reorder.AfterRejection: errGapAfterRejection, reorder.AfterFailover: errGapAfterFailover}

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
		switch {
		case s.marker != nil:
			sm.decideMarker(now, s)
		case s.Header.Transactional():
			sm.decideTransactional(now, parked{s, now}, stale)
		case sm.keys != nil:
			sm.keys.queue = append(sm.keys.queue, &queued{s: s, arrived: now, keys: s.Keys})
		default:
			if d, isNew := sm.respondUnlessNew(now, now, s, stale); isNew && sm.checkKeySource(s, nil) && sm.ensureProducer(now, s, d) {
				sm.stageBatch(now, s, d)
			}
		}
	}
	sm.proposeStaged()
	if sm.keys != nil {
		sm.decideQueued(now)
	}
}

// respondUnlessNew reports whether a submission is valid and next in its producer's sequence. Any other is
// rejected or is compared with its original. stale is Host.MetadataStale.
//
// Duplicates are detected first, before any check whose result may have changed since the original
// was stored. A full disk takes precedence over all other rejections: a client that got a disk
// error for one batch and a sequence gap for the next would assume data loss.
func (sm *stateMachine) respondUnlessNew(now, arrived time.Time, s *Submission, stale bool) (d dedupe.Decision, isNew bool) {
	if stale && sm.raft.Ready() {
		sm.rejectRetriable(s, errStaleMetadata)
		return d, false
	}
	id := s.identity()
	reason := sm.raft.CheckReady()
	if reason != nil && !sm.raft.CaughtUp() { // the pending state may be out of date
		sm.rejectRetriable(s, reason)
		return d, false
	}
	if s.Term != 0 && s.Term != sm.raft.Term() {
		sm.reject(s, Ack{Err: raftgroup.ErrNotLeader})
		return d, false
	}
	if s.End != 0 && s.End != sm.next+batch.Offset(s.Header.Count) {
		sm.reject(s, Ack{Err: errOtherEnd})
		return d, false
	}
	d = sm.pending.Decide(id)
	sm.priorWindows.Check(&d, id, sm.table, sm.next, now)
	switch {
	case d.Outcome == dedupe.Duplicate && s.Header.Transactional() && !sm.txns.pending.Includes(id):
		// kafkajs reuses sequences after an abort. A success would acknowledge records that are not
		// in its transaction.
		sm.rejectFatal(s, Ack{Err: ErrEndedTransaction})
		return d, false
	case d.Outcome == dedupe.Duplicate:
		sm.queueComparison(s, d)
		return d, false
	case reason != nil: // offline
	case !sm.host.ClaimSpace(s.held()):
		reason = ErrDiskFull
	case sm.raft.MajorityFull():
		reason = cmp.Or(sm.checkMinISR(now, s.Acks), errMajorityFull)
	default:
		reason = sm.checkMinISR(now, s.Acks)
	}
	if reason != nil {
		sm.rejectRetriable(s, reason)
		return d, false
	}
	if invalid := sm.validate(now, s); invalid != nil {
		sm.rejectInvalid(now, s, d, invalid)
		return d, false
	}
	if _, open := sm.txns.pending.Find(id.ID); open && !s.Header.Transactional() {
		sm.rejectFatal(s, Ack{Err: errOutsideOpen})
		return d, false
	}
	if d.Reason == dedupe.EpochNotFromZero && s.Header.Transactional() {
		d.Reason = dedupe.Gap // each transaction may start an epoch, so a failover can cause this too
	}
	switch cause := sm.gaps.Check(&d, id, arrived, now); {
	case cause != reorder.None:
		sm.reject(s, Ack{Err: gapErrors[cause]})
		return d, false
	case d.Outcome != dedupe.Append:
		sm.rejectFatal(s, Ack{Decision: d, Err: ErrRejected})
		return d, false
	}
	return d, true
}

// rejectInvalid rejects a batch that is no retry of a stored one for its content.
func (sm *stateMachine) rejectInvalid(now time.Time, s *Submission, d dedupe.Decision, reason error) {
	if d.AddsProducer() {
		sm.gaps.HoldFirst(s.Header.Identity(), now)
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
// fails the same way until the settings change or, for a timestamp, time passes. As in Kafka,
// timestamps that logAppendTime replaces have no limits.
func (settings *Settings) validate(s *Submission, now time.Time, logAppendTime bool) error {
	wall, newest := now.UnixMilli(), s.Header.MaxTimestamp
	switch {
	case s.Invalid:
		return ErrInvalid
	case s.Header.Size > settings.MaxMessageBytes:
		return fmt.Errorf("%w: expected at most %d bytes", ErrTooLarge, settings.MaxMessageBytes)
	case s.Keyless && settings.Compaction.Compact:
		return ErrKeyless
	case logAppendTime:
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

// acknowledgeRetry acknowledges a retry or makes it wait for its original. An offline replica can
// vouch only for an original that is applied.
func (sm *stateMachine) acknowledgeRetry(s *Submission, d dedupe.Decision, reuse Reuse) {
	id := s.Header.Identity()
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

// rejectRetriable rejects a batch with a retriable error, and keeps the gap that it leaves from
// being reported as a loss.
func (sm *stateMachine) rejectRetriable(s *Submission, reason error) {
	sm.expectRetry(s.Header.Identity())
	sm.noteRejection(sm.raft.Now(), reason)
	sm.reject(s, Ack{Err: reason})
}

// expectRetry records a batch that was rejected, withdrawn, truncated or left undecided. A late
// copy of an applied batch leaves no gap, and would block its producer once that has expired.
func (sm *stateMachine) expectRetry(id batch.Identity) {
	if d := sm.table.Decide(id); d.Outcome != dedupe.Duplicate && d.Reason != dedupe.Stale {
		sm.gaps.ExpectRetry(id, sm.raft.Now())
	}
}

func (sm *stateMachine) reject(s *Submission, ack Ack) {
	s.Done.ReleaseBuffer()
	ack.Base = -1
	w := sm.responseWithoutEntry(s, ack)
	sm.respond(&w)
}

// stageBatch adds a batch to the next proposal.
func (sm *stateMachine) stageBatch(now time.Time, s *Submission, d dedupe.Decision) {
	sm.stageClock(now, sm.settings.clockInterval())
	sm.stageRules(s.Header.Identity())
	sm.addToProposal(s.Batch, sm.assignOffsets(now, s, s.Batch, d))
}

// assignOffsets writes the next offset, the term and any log append time into data, which is the batch of s
// as it will be stored. The caller must stage the result.
func (sm *stateMachine) assignOffsets(now time.Time, s *Submission, data []byte, d dedupe.Decision) inFlight {
	if s.reused != nil {
		batch.ClearProducer(data)
	}
	d.AppendTime = sm.setAppendTime(now, data)
	base := sm.next
	batch.SetOffsetAndTerm(data, base, sm.raft.Term())
	sm.staged = append(sm.staged, s)
	return inFlight{
		base: base, next: base + batch.Offset(s.Header.LastOffsetDelta) + 1, id: s.identity(), appendTime: d.AppendTime,
		response: responseTo(s, Ack{Base: base, Decision: d}), held: takeCharge(s), marker: s.marker,
	}
}

func (sm *stateMachine) addToProposal(data []byte, f inFlight) {
	sm.entries = append(sm.entries, &pb.Entry{Data: data})
	sm.flight.addStaged(f)
	sm.addToPending(&f)
}

// addToPending adds an in-flight entry to the pending state.
func (sm *stateMachine) addToPending(f *inFlight) {
	sm.next = f.next
	switch {
	case f.command != nil:
		f.command.addToPending(sm)
	case f.keyed != nil:
		sm.addKeyedToPending(f)
	case f.marker != nil:
		sm.txns.pending.End(f.marker.ProducerID, f.marker.Commit, f.base)
	case f.isBatch():
		sm.pending.RecordWithTime(f.id, f.base, f.appendTime)
	}
}

// resetPending forgets what addToPending has added, apart from the idempotency keys (resetPendingKeys).
func (sm *stateMachine) resetPending() {
	sm.pending, sm.next, sm.proposedLogStart = dedupe.NewPendingState(sm.table), sm.highWatermark, sm.logStart
	sm.txns.pending = sm.txns.applied.Clone()
}

// proposeStaged proposes all staged entries.
func (sm *stateMachine) proposeStaged() {
	if len(sm.entries) == 0 {
		return
	}
	first, err := sm.propose(sm.entries)
	for _, s := range sm.staged {
		s.Done.ReleaseBuffer()
	}
	if err == nil {
		sm.flight.proposed(first, sm.raft.Term())
	} else {
		sm.withdrawProposal(fmt.Errorf("%w: %w", raftgroup.ErrNotLeader, err))
	}
	clear(sm.entries)
	clear(sm.staged)
	sm.entries, sm.staged = sm.entries[:0], sm.staged[:0]
}

// withdrawProposal takes back the staged entries after Raft has dropped the whole proposal. The pending
// state cannot undo entries, so it is rebuilt from the table and the entries still in flight.
func (sm *stateMachine) withdrawProposal(reason error) {
	sm.withdrawComparisons(reason)
	withdrawn := sm.flight.withdraw()
	sm.abandonEntries(withdrawn, reason)
	sm.cancelRejectionsAfter(sm.raft.LastIndex(), reason)
	for _, f := range withdrawn {
		if f.isBatch() && sm.raft.IsReplicated() {
			// dropped during a leadership transfer, which may fail
			sm.expectRetry(f.id)
		}
		if c, ok := f.command.(withdrawnObserver); ok {
			c.withdrawn(sm, reason)
		}
	}
	sm.rejectQueued(reason) // or each of their jobs could end in another dropped settings entry
	sm.resetPendingKeys()
	sm.resetPending()
	sm.flight.eachUnapplied(sm.addToPending)
}
