package partition

import (
	"fmt"
	"log/slog"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// errOutrun refuses what lies behind batches that were put off.
var errGapAfterRejection = fmt.Errorf("%w: a batch of this producer before this one was refused a moment ago, and is to come first", raftgroup.ErrNotLeader)

// errElsewhere refuses what may lie behind batches that went to an earlier leader.
var errGapAfterFailover = fmt.Errorf("%w: a batch of this producer before this one may lie with an earlier leader, and is to come first", raftgroup.ErrNotLeader)

// errStaleMetadata rejects a batch for a topic that may have been deleted or reconfigured.
var errStaleMetadata = fmt.Errorf("%w: this node cannot confirm that its metadata is current", raftgroup.ErrNotLeader)

// partitionCore is the pure core of a partition: it decides, proposes and applies.
type stateMachine struct {
	*raftgroup.Core
	settings *Settings
	host     Host
	logger   *slog.Logger

	// table is a function of the committed entries alone; head is table plus own proposals.
	table *dedupe.Table
	head  *dedupe.PendingState
	// high is the offset after the last applied batch, next the one after the last proposed.
	highWatermark, next batch.Offset
	// logStart is that of the newest log start entry that is applied, starting of the newest that is proposed: the
	// two differ while one is on its way. retained is the first offset that the log held when it was opened.
	logStart, proposedLogStart, firstRetained batch.Offset
	// clockApplied is when the table got its clock here, from an entry or from the base snapshot, or when this replica began to
	// serve, if that was later.
	clockApplied time.Time
	// inherited is the log time of the newest clock entry that was proposed by an earlier leader, or with other settings; -1
	// without one.
	inheritedClock int64
	// segmentClock is the log time of the first applied batch of the segment that entries are applied from, -1 while
	// it has none.
	segmentClock int64
	// counted is how many producers the node was told of.
	counted int
	// compared is when the table was last held against a checksum.
	compared time.Time

	flight         inFlightQueue
	waitingRetries []waitingRetry // ascending
	// deletions wait for the log start to move: one for each call of DeleteRecords that has not returned, and those that
	// have given up since the newest came.
	deletions           []deletion
	rejections          []*pendingRejection // with ascending indexes
	firstBatches        reorder.PendingFirstBatches
	retriableRejections reorder.RetriableRejections
	failoverGrace       reorder.FailoverGrace
	priorWindows        reorder.PriorTermWindows

	entries []*pb.Entry   // of the proposal in the making; flight has staged one for each
	staged  []*Submission // those of the batches among them

	// What the turn has ended, for publish.
	responses  []response
	freed      int // bytes that the mailbox need not hold any more, beside those of answers
	afterTurn  []func()
	startMoved bool
	// resumed counts producers that began in the middle, because they may have been forgotten; the shell reports them.
	resumed int
}

func newStateMachine(id seglog.ReplicaID, cfg raftgroup.Config, host Host, settings *Settings) (*stateMachine, error) {
	base := cfg.Log.LoadedSnapshot()
	table, err := dedupe.Parse(base.Body)
	if err != nil {
		return nil, fmt.Errorf("read base snapshot at index %d: %w", base.Index, err)
	}
	segments := cfg.Log.Segments()
	p := &stateMachine{
		host:             host,
		logger:           cfg.Logger,
		table:            table,
		head:             dedupe.NewPendingState(table),
		highWatermark:    base.NextOffset,
		next:             segments.NextOffset(),
		logStart:         base.LogStart,
		proposedLogStart: base.LogStart,
		firstRetained:    segments.FirstOffset(),
		clockApplied:     cfg.Clock.Now(),
		segmentClock:     -1,
	}
	if p.Core, err = raftgroup.NewCore(id, cfg.Log, cfg.Logger, p); err != nil {
		return nil, err
	}
	p.SetHealthChecks(host.DiskFull, host.MetadataStale)
	p.applyConfig(settings)
	if p.MultiVoter() { // what is not applied may be cut off
		p.next = p.highWatermark
	}
	return p, nil
}

// obey has the partition obey other settings from now on.
func (p *stateMachine) applyConfig(s *Settings) {
	p.settings, p.inheritedClock = s, p.head.Clock()
	if s.SegmentBytes > 0 {
		p.Log().Segments().SetSegmentBytes(s.SegmentBytes)
	}
	p.ConfigureISR(s.MinInSync, s.LagMax)
}

// produce decides each submission in order and proposes all that are to be stored at once. Answers that need not
// wait are in p.answers afterwards.
func (p *stateMachine) produce(now time.Time, subs []*Submission) {
	full, stale := p.host.DiskFull(), p.host.MetadataStale()
	p.SetNow(now)
	for _, s := range subs {
		if stale && p.Ready() {
			p.rejectRetriable(now, s, p.head.Decide(s.Header.Identity()).Outcome != dedupe.Duplicate, errStaleMetadata)
			continue
		}
		p.admit(now, s, full)
	}
	p.proposeStaged()
}

// admit decides one submission: it is answered, joins the wait for its original, or is staged for the proposal. A retry
// is recognised before all that may have changed since the original was stored. On a full disk nothing else is said of a
// batch, true as it may be: a client that hears of a full disk for one batch and of a gap for those behind it would
// take the gap for a loss.
func (p *stateMachine) admit(now time.Time, s *Submission, full bool) {
	id := s.Header.Identity()
	reason := p.CheckReady()
	if reason != nil && !p.CaughtUp() { // what the head would say may be wrong
		p.rejectRetriable(now, s, p.table.Decide(id).Outcome != dedupe.Duplicate, reason) // else another leader has stored it
		return
	}
	if s.Term != 0 && s.Term != p.Term() {
		p.reject(s, Ack{Err: raftgroup.ErrNotLeader})
		return
	}
	d := p.head.Decide(id)
	p.priorWindows.Check(&d, id, p.table, p.next, now)
	if d.AddsProducer() {
		p.firstBatches.Check(&d, id, now)
	}
	switch {
	case d.Outcome == dedupe.Duplicate:
		p.handleDuplicate(s, d)
		return
	case reason != nil: // offline
	case full:
		reason = ErrDiskFull
	default:
		reason = p.checkMinISR(now, s.Acks)
	}
	invalid := p.settings.validate(s, now)
	switch {
	case reason != nil:
	case invalid != nil:
		if d.AddsProducer() {
			p.firstBatches.Add(id, now)
		}
		p.rejectFatal(s, Ack{Err: invalid})
		return
	case p.retriableRejections.ExplainGap(d, id, now):
		p.reject(s, Ack{Err: errGapAfterRejection})
		return
	case p.failoverGrace.CoversGap(d, id, now):
		if d.AddsProducer() {
			p.firstBatches.Add(id, now)
		}
		p.reject(s, Ack{Err: errGapAfterFailover})
		return
	case d.Outcome != dedupe.Append:
		p.rejectFatal(s, Ack{Decision: d, Err: ErrRejected})
		return
	case d.AddsProducer():
		reason = p.admitProducer(now)
	}
	if reason != nil {
		p.rejectRetriable(now, s, d.AddsProducer(), reason)
		return
	}
	if d.Reason == dedupe.UnknownProducerMaybeExpired {
		p.resumed++
	}
	p.stageBatch(now, s, id, d)
}

// unfit says why a batch that is new is not to be stored, whoever sent it: an error that stays the same for as long as the settings
// do, and almost so for a timestamp.
func (settings *Settings) validate(s *Submission, now time.Time) error {
	wall, newest := now.UnixMilli(), s.Header.MaxTimestamp
	switch {
	case s.Header.Size > settings.MaxMessageBytes:
		return fmt.Errorf("%w: expected at most %d bytes", ErrTooLarge, settings.MaxMessageBytes)
	case newest > wall && newest-wall > settings.TimestampAfterMax:
		return fmt.Errorf("%w: expected at most %d, the broker's clock and message.timestamp.after.max.ms=%d, got %d",
			ErrTimestamp, wall+settings.TimestampAfterMax, settings.TimestampAfterMax, newest)
	case s.MinTimestamp < wall-settings.TimestampBeforeMax:
		return fmt.Errorf("%w: expected at least %d, the broker's clock less message.timestamp.before.max.ms=%d, got %d",
			ErrTimestamp, wall-settings.TimestampBeforeMax, settings.TimestampBeforeMax, s.MinTimestamp)
	default:
		return nil
	}
}

// repeat answers a retry, or has it wait for its original. Offline, whether an original that is not applied is stored
// will not be known here; one that is applied is.
func (p *stateMachine) handleDuplicate(s *Submission, d dedupe.Decision) {
	if p.Offline() != nil && (d.Base >= p.highWatermark || !p.MajoritySuffices()) {
		p.reject(s, Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrStopped, p.Offline())})
		return
	}
	s.Done.ReleaseBuffer()
	p.wait(d.Base, responseTo(s, Ack{Base: d.Base, Decision: d}))
}

// postpone refuses a batch for a reason that passes; begins: it may be its producer's beginning.
func (p *stateMachine) rejectRetriable(now time.Time, s *Submission, begins bool, reason error) {
	id := s.Header.Identity()
	if begins {
		p.firstBatches.Add(id, now)
	}
	p.retriableRejections.Add(id, now)
	p.reject(s, Ack{Err: reason})
}

// comesAgain notes a batch that was taken back, or not judged in the end: it may be its producer's beginning.
func (p *stateMachine) expectRetry(id batch.Identity) {
	p.firstBatches.Add(id, p.Now())
	p.retriableRejections.Add(id, p.Now())
}

func (p *stateMachine) reject(s *Submission, ack Ack) {
	s.Done.ReleaseBuffer()
	ack.Base, ack.LogStart = -1, p.LogStart()
	p.responses = append(p.responses, responseTo(s, ack))
}

// stageBatch gives the batch its place in the log.
func (p *stateMachine) stageBatch(now time.Time, s *Submission, id batch.Identity, d dedupe.Decision) {
	p.stageClock(now)
	p.firstBatches.Proposed(id)
	p.retriableRejections.Proposed(id)
	base := p.next
	batch.SetOffsetAndTerm(s.Batch, base, p.Term())
	p.staged = append(p.staged, s)
	p.stage(s.Batch, inFlight{
		base: base, next: base + batch.Offset(s.Header.LastOffsetDelta) + 1, id: id,
		response: responseTo(s, Ack{Base: base, Decision: d}),
	})
}

func (p *stateMachine) stageCommand(payload []byte, c command) {
	p.stage(raftlog.EncodeCommand(c.kind, payload), inFlight{base: p.next, next: p.next, command: &c})
}

func (p *stateMachine) stage(data []byte, f inFlight) {
	p.entries = append(p.entries, &pb.Entry{Data: data})
	p.flight.stage(f)
	p.track(&f)
}

// note counts an entry in that is on its way.
func (p *stateMachine) track(f *inFlight) {
	p.next = f.next
	switch c := f.command; {
	case c == nil:
		p.head.Record(f.id, f.base)
	case c.kind == seglog.KindClock:
		p.head.SetClock(c.clock)
	case c.kind == seglog.KindLogStart:
		p.proposedLogStart = c.logStart
	case c.kind == seglog.KindExpire || c.kind == seglog.KindEvict:
		p.head.Expire(c.remove)
		p.firstBatches.ProducersRemoved(c.remove)
	}
}

// send proposes all that is staged.
func (p *stateMachine) proposeStaged() {
	if len(p.entries) == 0 {
		return
	}
	first, err := p.Propose(p.entries)
	for _, s := range p.staged {
		s.Done.ReleaseBuffer()
	}
	if err == nil {
		p.flight.proposed(first, p.Term())
	} else {
		p.withdraw(fmt.Errorf("%w: %w", raftgroup.ErrNotLeader, err))
	}
	clear(p.entries)
	clear(p.staged)
	p.entries, p.staged = p.entries[:0], p.staged[:0]
}

// withdraw takes back all that was staged, after Raft has refused the whole proposal: nothing of it was accepted. The head
// cannot take proposals back, so it is made anew from the table and those that are still on their way.
func (p *stateMachine) withdraw(reason error) {
	withdrawn := p.flight.withdraw()
	p.abandon(withdrawn, reason)
	p.cancelRejectionsAfter(p.LastIndex(), reason)
	for _, f := range withdrawn {
		switch {
		case f.command == nil && p.MultiVoter(): // while leadership is handed over, which may fail
			p.expectRetry(f.id)
		case f.command == nil:
		case f.command.kind == seglog.KindLogStart:
			p.failDeletions(reason)
		}
	}
	p.head, p.next, p.proposedLogStart = dedupe.NewPendingState(p.table), p.highWatermark, p.logStart
	p.flight.eachUnapplied(p.track)
}

// fail implements machine: what Raft has accepted may be stored or not, so nobody is told either.
func (p *stateMachine) Fail(err error) {
	reason := fmt.Errorf("%w: %w", raftgroup.ErrStopped, err)
	p.abandon(p.flight.queue[p.flight.first:], reason)
	p.flight = inFlightQueue{}
	p.cancelRejectionsAfter(0, p.OfflineError())
	p.failWaitingRetries(reason)
	p.failDeletions(reason)
}

func (p *stateMachine) status() Status {
	s := Status{
		Ready: p.Ready(), Term: p.Term(),
		LogStart: p.LogStart(), HighWatermark: p.highWatermark, NextOffset: p.next,
		Producers: p.head.Producers(),
		Leader:    p.Leader(),
		Diverged:  p.Diverged(),
	}
	if p.TermStart() > 0 {
		s.InSync = p.ISR()
	}
	if p.Offline() != raftgroup.ErrStopped {
		s.Offline = p.Offline()
	}
	return s
}
