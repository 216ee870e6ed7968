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
// need not wait are left in p.responses.
func (p *stateMachine) produce(now time.Time, subs []*Submission) {
	stale := p.host.MetadataStale()
	p.raft.SetNow(now)
	for _, s := range subs {
		switch {
		case s.marker != nil:
			p.decideMarker(now, s)
		case s.Header.Transactional():
			p.decideTransactional(now, parked{s, now}, stale)
		case p.keys != nil:
			p.keys.queue = append(p.keys.queue, &queued{s: s, arrived: now, keys: s.Keys})
		default:
			if d, isNew := p.screen(now, now, s, stale); isNew && p.checkKeySource(s, nil) && p.ensureProducer(now, s, d) {
				p.stageBatch(now, s, d)
			}
		}
	}
	p.proposeStaged()
	if p.keys != nil {
		p.decideQueued(now)
	}
}

// screen reports whether a submission is valid and next in its producer's sequence. Any other is
// rejected or is compared with its original. stale is Host.MetadataStale.
//
// Duplicates are detected first, before any check whose result may have changed since the original
// was stored. A full disk takes precedence over all other rejections: a client that got a disk
// error for one batch and a sequence gap for the next would assume data loss.
func (p *stateMachine) screen(now, arrived time.Time, s *Submission, stale bool) (d dedupe.Decision, isNew bool) {
	if stale && p.raft.Ready() {
		p.rejectRetriable(s, errStaleMetadata)
		return d, false
	}
	id := s.identity()
	reason := p.raft.CheckReady()
	if reason != nil && !p.raft.CaughtUp() { // the pending state may be out of date
		p.rejectRetriable(s, reason)
		return d, false
	}
	if s.Term != 0 && s.Term != p.raft.Term() {
		p.reject(s, Ack{Err: raftgroup.ErrNotLeader})
		return d, false
	}
	if s.End != 0 && s.End != p.next+batch.Offset(s.Header.Count) {
		p.reject(s, Ack{Err: errOtherEnd})
		return d, false
	}
	d = p.pending.Decide(id)
	p.priorWindows.Check(&d, id, p.table, p.next, now)
	switch {
	case d.Outcome == dedupe.Duplicate && s.Header.Transactional() && !p.txns.pending.Includes(id):
		// kafkajs reuses sequences after an abort. A success would acknowledge records that are not
		// in its transaction.
		p.rejectFatal(s, Ack{Err: ErrEndedTransaction})
		return d, false
	case d.Outcome == dedupe.Duplicate:
		p.checkRetry(s, d)
		return d, false
	case reason != nil: // offline
	case !p.host.ClaimSpace(s.held()):
		reason = ErrDiskFull
	case p.raft.MajorityFull():
		reason = cmp.Or(p.checkMinISR(now, s.Acks), errMajorityFull)
	default:
		reason = p.checkMinISR(now, s.Acks)
	}
	if reason != nil {
		p.rejectRetriable(s, reason)
		return d, false
	}
	if invalid := p.validate(now, s); invalid != nil {
		p.rejectInvalid(now, s, d, invalid)
		return d, false
	}
	if _, open := p.txns.pending.Find(id.ID); open && !s.Header.Transactional() {
		p.rejectFatal(s, Ack{Err: errOutsideOpen})
		return d, false
	}
	if d.Reason == dedupe.EpochNotFromZero && s.Header.Transactional() {
		d.Reason = dedupe.Gap // each transaction may start an epoch, so a failover can cause this too
	}
	switch cause := p.gaps.Check(&d, id, arrived, now); {
	case cause != reorder.None:
		p.reject(s, Ack{Err: gapErrors[cause]})
		return d, false
	case d.Outcome != dedupe.Append:
		p.rejectFatal(s, Ack{Decision: d, Err: ErrRejected})
		return d, false
	}
	return d, true
}

// rejectInvalid rejects a batch that is no retry of a stored one for its content.
func (p *stateMachine) rejectInvalid(now time.Time, s *Submission, d dedupe.Decision, reason error) {
	if d.AddsProducer() {
		p.gaps.HoldFirst(s.Header.Identity(), now)
	}
	p.rejectFatal(s, Ack{Err: reason})
}

// ensureProducer makes room for the producer of a batch that is about to be staged. If there is
// none, it rejects the batch and returns false.
func (p *stateMachine) ensureProducer(now time.Time, s *Submission, d dedupe.Decision) bool {
	if !d.AddsProducer() {
		return true
	}
	if err := p.admitProducer(now); err != nil {
		p.rejectRetriable(s, err)
		return false
	}
	if d.Reason == dedupe.UnknownProducerMaybeExpired {
		p.resumed++
	}
	return true
}

// validate is Settings.validate, except that a wrong clock on this node alone rejects no batch.
func (p *stateMachine) validate(now time.Time, s *Submission) error {
	err := p.settings.validate(s, now, p.logAppendTime())
	if errors.Is(err, ErrTimestamp) {
		return p.settings.validate(s, now.Add(p.host.ClockCorrection()), p.logAppendTime())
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

// handleDuplicate acknowledges a retry or makes it wait for its original. An offline replica can
// vouch only for an original that is applied.
func (p *stateMachine) handleDuplicate(s *Submission, d dedupe.Decision, reuse Reuse) {
	id := s.Header.Identity()
	if p.raft.Offline() != nil && (!p.originalApplied(id, d) || !p.raft.MajoritySuffices()) {
		p.reject(s, Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrStopped, p.raft.Offline())})
		return
	}
	s.Done.ReleaseBuffer()
	w := p.responseWithoutEntry(s, Ack{Base: d.Base, Decision: d, Reuse: reuse})
	if s.Header.Transactional() {
		p.confirmRetry(id, w)
		return
	}
	p.wait(id, d, w)
}

// originalApplied reports whether the original of a retry with the decision d is applied.
func (p *stateMachine) originalApplied(id batch.Identity, d dedupe.Decision) bool {
	if d.Dropped { // it has no offset of its own
		return p.table.Decide(id).Outcome == dedupe.Duplicate
	}
	return d.Base < p.highWatermark
}

// rejectRetriable rejects a batch with a retriable error, and keeps the gap that it leaves from
// being reported as a loss.
func (p *stateMachine) rejectRetriable(s *Submission, reason error) {
	p.expectRetry(s.Header.Identity())
	p.noteRejection(p.raft.Now(), reason)
	p.reject(s, Ack{Err: reason})
}

// expectRetry records a batch that was rejected, withdrawn, truncated or left undecided. A late
// copy of an applied batch leaves no gap, and would block its producer once that has expired.
func (p *stateMachine) expectRetry(id batch.Identity) {
	if d := p.table.Decide(id); d.Outcome != dedupe.Duplicate && d.Reason != dedupe.Stale {
		p.gaps.ExpectRetry(id, p.raft.Now())
	}
}

func (p *stateMachine) reject(s *Submission, ack Ack) {
	s.Done.ReleaseBuffer()
	ack.Base = -1
	w := p.responseWithoutEntry(s, ack)
	p.respond(&w)
}

// stageBatch adds a batch to the next proposal.
func (p *stateMachine) stageBatch(now time.Time, s *Submission, d dedupe.Decision) {
	p.stageClock(now, p.settings.clockInterval())
	p.stageRules(s.Header.Identity())
	p.stage(s.Batch, p.place(now, s, s.Batch, d))
}

// place writes the next offset, the term and any log append time into data, which is the batch of s
// as it will be stored. The caller must stage the result.
func (p *stateMachine) place(now time.Time, s *Submission, data []byte, d dedupe.Decision) inFlight {
	if s.reused != nil {
		batch.ClearProducer(data)
	}
	d.AppendTime = p.stamp(now, data)
	base := p.next
	batch.SetOffsetAndTerm(data, base, p.raft.Term())
	p.staged = append(p.staged, s)
	return inFlight{
		base: base, next: base + batch.Offset(s.Header.LastOffsetDelta) + 1, id: s.identity(), appendTime: d.AppendTime,
		response: responseTo(s, Ack{Base: base, Decision: d}), held: takeCharge(s), marker: s.marker,
	}
}

func (p *stateMachine) stage(data []byte, f inFlight) {
	p.entries = append(p.entries, &pb.Entry{Data: data})
	p.flight.stage(f)
	p.track(&f)
}

// track adds an in-flight entry to the pending state.
func (p *stateMachine) track(f *inFlight) {
	p.next = f.next
	switch {
	case f.command != nil:
		f.command.track(p)
	case f.keyed != nil:
		p.trackKeyed(f)
	case f.marker != nil:
		p.txns.pending.End(f.marker.ProducerID, f.marker.Commit, f.base)
	case f.isBatch():
		p.pending.RecordWithTime(f.id, f.base, f.appendTime)
	}
}

// resetPending forgets what track has added, apart from the idempotency keys (resetPendingKeys).
func (p *stateMachine) resetPending() {
	p.pending, p.next, p.proposedLogStart = dedupe.NewPendingState(p.table), p.highWatermark, p.logStart
	p.txns.pending = p.txns.applied.Clone()
}

// proposeStaged proposes all staged entries.
func (p *stateMachine) proposeStaged() {
	if len(p.entries) == 0 {
		return
	}
	first, err := p.propose(p.entries)
	for _, s := range p.staged {
		s.Done.ReleaseBuffer()
	}
	if err == nil {
		p.flight.proposed(first, p.raft.Term())
	} else {
		p.withdraw(fmt.Errorf("%w: %w", raftgroup.ErrNotLeader, err))
	}
	clear(p.entries)
	clear(p.staged)
	p.entries, p.staged = p.entries[:0], p.staged[:0]
}

// withdraw takes back the staged entries after Raft has dropped the whole proposal. The pending
// state cannot undo entries, so it is rebuilt from the table and the entries still in flight.
func (p *stateMachine) withdraw(reason error) {
	p.withdrawComparisons(reason)
	withdrawn := p.flight.withdraw()
	p.abandon(withdrawn, reason)
	p.cancelRejectionsAfter(p.raft.LastIndex(), reason)
	for _, f := range withdrawn {
		if f.isBatch() && p.raft.IsReplicated() {
			// dropped during a leadership transfer, which may fail
			p.expectRetry(f.id)
		}
		if c, ok := f.command.(withdrawnObserver); ok {
			c.withdrawn(p, reason)
		}
	}
	p.rejectQueued(reason) // or each of their jobs could end in another dropped settings entry
	p.resetPendingKeys()
	p.resetPending()
	p.flight.eachUnapplied(p.track)
}
