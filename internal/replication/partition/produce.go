package partition

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// errGapAfterRejection rejects a batch whose predecessor just got a retriable error.
var errGapAfterRejection = fmt.Errorf("%w: sequence gap after a retriable error: %s", raftgroup.ErrNotLeader, batch.GapAdvice)

// errGapAfterFailover rejects a batch whose predecessor may have gone to an earlier leader.
var errGapAfterFailover = fmt.Errorf("%w: sequence gap after a leader change: %s", raftgroup.ErrNotLeader, batch.GapAdvice)

var gapErrors = [...]error{reorder.AfterRejection: errGapAfterRejection, reorder.AfterFailover: errGapAfterFailover}

// errStaleMetadata rejects a batch for a topic that may have been deleted or reconfigured.
var errStaleMetadata = fmt.Errorf("%w: this node cannot confirm that its metadata is current", raftgroup.ErrNotLeader)

// stateMachine is a partition's raftgroup.StateMachine. It decides on batches, proposes them and
// applies them. The loop goroutine owns it.
type stateMachine struct {
	raft     *raftgroup.Core
	settings *Settings
	host     Host
	logger   *slog.Logger

	// table is the producer state of the committed entries alone. pending adds this leader's
	// proposals.
	table   *dedupe.Table
	pending *dedupe.PendingState
	// highWatermark is the offset after the last applied batch, next the offset after the last
	// proposed one.
	highWatermark, next batch.Offset
	// logStart comes from the latest applied log start entry and proposedLogStart from the latest
	// proposed one; they differ while one is in flight. firstRetained is the first offset of the
	// prefix and the segments when the log was opened.
	logStart, proposedLogStart, firstRetained batch.Offset
	// compaction comes from the latest applied compact entry.
	compaction raftlog.Compaction
	// installs counts the installed snapshots. A running pass reads it.
	installs atomic.Uint32
	// leaderStart is the high watermark at which this replica last took over from another leader.
	leaderStart batch.Offset
	// clockApplied is when the table got its clock from an entry or a snapshot, or when this
	// replica started serving if that was later.
	clockApplied time.Time
	// inheritedClock is the log time of the latest clock entry proposed by an earlier leader or
	// under other settings, or -1.
	inheritedClock int64
	// segmentClock is the log time of the first applied batch in the segment being applied, or -1.
	segmentClock int64
	// appendTimes is what the latest retention check found.
	appendTimes appendTimes
	// counted is how many of the node's producer count belong to this partition.
	counted int
	// compared is when a checksum was last verified.
	compared   time.Time
	comparison Comparison

	flight         inFlightQueue
	waitingRetries []waitingRetry // ascending by index
	// deletions wait for the log start offset to advance: one per running DeleteRecords call, plus
	// the calls canceled since the latest one arrived.
	deletions    []deletion
	rejections   []*pendingRejection // ascending by index
	gaps         reorder.Gaps
	priorWindows reorder.PriorTermWindows
	// keys is nil unless the settings or the log have ever enabled idempotency keys.
	keys *keyState
	// loop takes the results of jobs. It is set before the first turn.
	loop *raftgroup.Loop[*Submission]

	entries []*pb.Entry   // the next proposal; each is also staged in flight
	staged  []*Submission // the submissions among entries

	// Results of the current turn, for Publish.
	responses  []response
	freed      int // mailbox bytes to release
	afterTurn  []func()
	startMoved bool
	// compactionChanged means that a pass may have become due or urgent.
	compactionChanged bool
	passFailed        bool // the last cleaner pass
	// advance describes the log start entry in flight, for the log. It is nil if there is none.
	advance *logStartAdvance
	// resumed counts possibly expired producers that started at a nonzero sequence, for the log.
	resumed int
}

func newStateMachine(id seglog.ReplicaID, cfg raftgroup.Config, host Host, settings *Settings) (*stateMachine, error) {
	snapshot := cfg.Log.LoadedSnapshot()
	table, err := dedupe.Parse(snapshot.Body)
	if err != nil {
		return nil, fmt.Errorf("read snapshot at index %d: %w", snapshot.Index, err)
	}
	segments := cfg.Log.Segments()
	p := &stateMachine{
		settings:          settings,
		host:              host,
		logger:            cfg.Logger,
		table:             table,
		pending:           dedupe.NewPendingState(table),
		highWatermark:     snapshot.NextOffset,
		next:              segments.NextOffset(),
		logStart:          snapshot.LogStart,
		proposedLogStart:  snapshot.LogStart,
		firstRetained:     cfg.Log.FirstOffset(),
		compaction:        snapshot.Compaction,
		compactionChanged: true,
		clockApplied:      cfg.Clock.Now(),
		segmentClock:      -1,
	}
	keys, err := keyrules.ParseState(snapshot.Keys)
	if err != nil {
		return nil, fmt.Errorf("read snapshot at index %d: %w", snapshot.Index, err)
	}
	if p.raft, err = raftgroup.NewCore(id, cfg.Log, cfg.Logger, p); err != nil {
		return nil, err
	}
	p.restoreKeys(keys)
	p.raft.AddConditions(func() raftgroup.Conditions {
		return raftgroup.DiskFull.If(host.DiskFull() || p.keysOverflow()) | raftgroup.MetadataStale.If(host.MetadataStale()) |
			raftgroup.Withholding.If(p.stuckBelowTombstoneFloor())
	})
	p.applyConfig(settings)
	if p.raft.IsReplicated() { // unapplied entries may be truncated
		p.next = p.highWatermark
	}
	return p, nil
}

// applyConfig replaces the settings.
func (p *stateMachine) applyConfig(s *Settings) {
	p.settings, p.inheritedClock = s, p.pending.Clock()
	p.compactionChanged = true // the policy may allow a pass again
	if s.SegmentBytes > 0 {
		p.raft.Log().Segments().SetSegmentBytes(s.SegmentBytes)
	}
	if s.Keys.Enabled() {
		p.useKeys()
	}
	p.raft.ConfigureISR(s.MinInSync, s.LagMax)
}

// produce decides on each submission in order and proposes the new batches together. Responses that
// need not wait are left in p.responses.
func (p *stateMachine) produce(now time.Time, subs []*Submission) {
	if p.keys != nil {
		p.enqueue(now, subs)
		p.decideQueued(now)
		return
	}
	stale := p.host.MetadataStale()
	p.raft.SetNow(now)
	for _, s := range subs {
		if d, isNew := p.screen(now, now, s, stale); isNew && p.checkKeySource(s, nil) && p.ensureProducer(now, s, d) {
			p.stageBatch(now, s, d)
		}
	}
	p.proposeStaged()
}

// screen reports whether a submission is valid and next in its producer's sequence. Any other is
// rejected or waits for its original. stale is Host.MetadataStale.
//
// Duplicates are detected first, before any check whose result may have changed since the original
// was stored. A full disk takes precedence over all other rejections: a client that got a disk
// error for one batch and a sequence gap for the next would assume data loss.
func (p *stateMachine) screen(now, arrived time.Time, s *Submission, stale bool) (d dedupe.Decision, isNew bool) {
	if stale && p.raft.Ready() {
		p.rejectRetriable(s, errStaleMetadata)
		return d, false
	}
	id := s.Header.Identity()
	reason := p.raft.CheckReady()
	if reason != nil && !p.raft.CaughtUp() { // the pending state may be out of date
		p.rejectRetriable(s, reason)
		return d, false
	}
	if s.Term != 0 && s.Term != p.raft.Term() {
		p.reject(s, Ack{Err: raftgroup.ErrNotLeader})
		return d, false
	}
	d = p.pending.Decide(id)
	p.priorWindows.Check(&d, id, p.table, p.next, now)
	switch {
	case d.Outcome == dedupe.Duplicate:
		p.handleDuplicate(s, d)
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
	if invalid := p.settings.validate(s, now, p.logAppendTime()); invalid != nil {
		p.rejectInvalid(now, s, d, invalid)
		return d, false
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
func (p *stateMachine) handleDuplicate(s *Submission, d dedupe.Decision) {
	id := s.Header.Identity()
	if p.raft.Offline() != nil && (!p.originalApplied(id, d) || !p.raft.MajoritySuffices()) {
		p.reject(s, Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrStopped, p.raft.Offline())})
		return
	}
	s.Done.ReleaseBuffer()
	p.wait(id, d, p.responseWithoutEntry(s, Ack{Base: d.Base, Decision: d}))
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
	d.AppendTime = p.stamp(now, data)
	base := p.next
	batch.SetOffsetAndTerm(data, base, p.raft.Term())
	p.staged = append(p.staged, s)
	return inFlight{
		base: base, next: base + batch.Offset(s.Header.LastOffsetDelta) + 1, id: s.Header.Identity(), appendTime: d.AppendTime,
		response: responseTo(s, Ack{Base: base, Decision: d}), held: chargeOf(s),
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
	case f.isBatch():
		p.pending.RecordWithTime(f.id, f.base, f.appendTime)
	}
}

// resetPending forgets what track has added, apart from the idempotency keys (resetPendingKeys).
func (p *stateMachine) resetPending() {
	p.pending, p.next, p.proposedLogStart = dedupe.NewPendingState(p.table), p.highWatermark, p.logStart
}

// proposeStaged proposes all staged entries.
func (p *stateMachine) proposeStaged() {
	if len(p.entries) == 0 {
		return
	}
	first, err := p.raft.Propose(p.entries)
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

// Fail implements raftgroup.StateMachine. Entries that Raft accepted may or may not be stored, so
// their waiters get ErrStopped, which claims neither.
func (p *stateMachine) Fail(err error) {
	reason := fmt.Errorf("%w: %w", raftgroup.ErrStopped, err)
	p.abandon(p.flight.queue[p.flight.first:], reason)
	p.flight = inFlightQueue{}
	p.failQueued()
	p.cancelRejectionsAfter(0, p.raft.OfflineError())
	p.failWaitingRetries(reason)
	p.failDeletions(reason)
}

func (p *stateMachine) status() Status {
	s := Status{
		Ready: p.raft.Ready(), Term: p.raft.Term(),
		LogStart: p.LogStart(), HighWatermark: p.highWatermark, NextOffset: p.next,
		Producers: p.pending.Producers(),
		Leader:    p.raft.Leader(),
		Diverged:  p.raft.Diverged(), Comparison: p.comparison, LostEntries: p.raft.LostEntries(),
		Compaction: p.compaction, Withholding: p.withholding(),
	}
	if p.raft.TermStart() > 0 {
		s.InSync, s.Current = p.raft.ISR(), p.raft.CurrentISR()
	} else {
		s.Following = s.Leader != 0 && p.raft.Offline() == nil
		if s.Following {
			s.LogEnd = p.raft.Log().Segments().NextOffset()
		}
	}
	if p.raft.Offline() != raftgroup.ErrStopped {
		s.Offline = p.raft.Offline()
	}
	if p.keys != nil {
		p.keyStatus(&s, p.raft.Now())
	}
	return s
}
