package replica

import (
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// errOutrun refuses what lies behind batches that were put off.
var errOutrun = fmt.Errorf("%w: a batch of this producer before this one was refused a moment ago, and is to come first", ErrNotLeader)

// errElsewhere refuses what may lie behind batches that went to an earlier leader.
var errElsewhere = fmt.Errorf("%w: a batch of this producer before this one may lie with an earlier leader, and is to come first", ErrNotLeader)

// errStaleMetadata rejects a batch for a topic that may have been deleted or reconfigured.
var errStaleMetadata = fmt.Errorf("%w: this node cannot confirm that its metadata is current", ErrNotLeader)

// partitionCore is the pure core of a partition: it decides, proposes and applies.
type partitionCore struct {
	*core
	settings *Settings
	host     Host

	// table is a function of the committed entries alone; head is table plus own proposals.
	table *dedupe.Table
	head  *dedupe.PendingState
	// high is the offset after the last applied batch, next the one after the last proposed.
	high, next batch.Offset
	// logStart is that of the newest log start entry that is applied, starting of the newest that is proposed: the
	// two differ while one is on its way. retained is the first offset that the log held when it was opened.
	logStart, starting, retained batch.Offset
	// clockApplied is when the table got its clock here, from an entry or from the base snapshot, or when this replica began to
	// serve, if that was later.
	clockApplied time.Time
	// inherited is the log time of the newest clock entry that was proposed by an earlier leader, or with other settings; -1
	// without one.
	inherited int64
	// segmentClock is the log time of the first applied batch of the segment that entries are applied from, -1 while
	// it has none.
	segmentClock int64
	// counted is how many producers the node was told of.
	counted int
	// compared is when the table was last held against a checksum.
	compared time.Time

	flight     flight
	inheritors []inheritor // ascending
	// deletions wait for the log start to move: one for each call of DeleteRecords that has not returned, and those that
	// have given up since the newest came.
	deletions   []deletion
	verdicts    []*verdict // with ascending indexes
	beginnings  reorder.Beginnings
	putOff      reorder.PutOff
	succession  reorder.Succession
	inheritance reorder.Inheritance

	entries []*pb.Entry   // of the proposal in the making; flight has staged one for each
	staged  []*Submission // those of the batches among them

	// What the turn has ended, for publish.
	answers    []answer
	freed      int // bytes that the mailbox need not hold any more, beside those of answers
	ended      []func()
	startMoved bool
	// resumed counts producers that began in the middle, because they may have been forgotten; the shell reports them.
	resumed int
}

func newPartitionCore(id seglog.ReplicaID, cfg Config) (*partitionCore, error) {
	base := cfg.Log.LoadedSnapshot()
	table, err := dedupe.Parse(base.Body)
	if err != nil {
		return nil, fmt.Errorf("read base snapshot at index %d: %w", base.Index, err)
	}
	segments := cfg.Log.Segments()
	p := &partitionCore{
		host:         cfg.Host,
		table:        table,
		head:         dedupe.NewPendingState(table),
		high:         base.NextOffset,
		next:         segments.NextOffset(),
		logStart:     base.LogStart,
		starting:     base.LogStart,
		retained:     segments.FirstOffset(),
		clockApplied: cfg.Clock.Now(),
		segmentClock: -1,
	}
	if p.core, err = newCore(id, cfg.Log, cfg.Logger, p); err != nil {
		return nil, err
	}
	p.health.full, p.health.stale = cfg.Host.DiskFull, cfg.Host.MetadataStale
	p.obey(cfg.Settings)
	if p.several() { // what is not applied may be cut off
		p.next = p.high
	}
	return p, nil
}

// obey has the partition obey other settings from now on.
func (p *partitionCore) obey(s *Settings) {
	p.settings, p.inherited = s, p.head.Clock()
	if s.SegmentBytes > 0 {
		p.log.Segments().SetSegmentBytes(s.SegmentBytes)
	}
	p.followers.demand(s.MinInSync, s.LagMax)
	p.measure()
}

// produce decides each submission in order and proposes all that are to be stored at once. Answers that need not
// wait are in p.answers afterwards.
func (p *partitionCore) produce(now time.Time, subs []*Submission) {
	full, stale := p.host.DiskFull(), p.host.MetadataStale()
	p.now = now
	for _, s := range subs {
		if stale && p.ready() {
			p.postpone(now, s, p.head.Decide(s.Header.Identity()).Outcome != dedupe.Duplicate, errStaleMetadata)
			continue
		}
		p.admit(now, s, full)
	}
	p.send()
}

// admit decides one submission: it is answered, joins the wait for its original, or is staged for the proposal. A retry
// is recognised before all that may have changed since the original was stored. On a full disk nothing else is said of a
// batch, true as it may be: a client that hears of a full disk for one batch and of a gap for those behind it would
// take the gap for a loss.
func (p *partitionCore) admit(now time.Time, s *Submission, full bool) {
	stamp := s.Header.Identity()
	reason := p.refusal()
	if reason != nil && !p.served() { // what the head would say may be wrong
		p.postpone(now, s, p.table.Decide(stamp).Outcome != dedupe.Duplicate, reason) // else another leader has stored it
		return
	}
	if s.Term != 0 && s.Term != p.term {
		p.refuse(s, Ack{Err: ErrNotLeader})
		return
	}
	d := p.head.Decide(stamp)
	p.inheritance.Judge(&d, stamp, p.table, p.next, now)
	if d.AddsProducer() {
		p.beginnings.Judge(&d, stamp, now)
	}
	switch {
	case d.Outcome == dedupe.Duplicate:
		p.repeat(s, d)
		return
	case reason != nil: // offline
	case full:
		reason = ErrDiskFull
	default:
		reason = p.short(now, s.Acks)
	}
	unfit := p.settings.unfit(s, now)
	switch {
	case reason != nil:
	case unfit != nil:
		if d.AddsProducer() {
			p.beginnings.Note(stamp, now)
		}
		p.verdict(s, Ack{Err: unfit})
		return
	case p.putOff.Outruns(d, stamp, now):
		p.refuse(s, Ack{Err: errOutrun})
		return
	case p.succession.Doubts(d, stamp, now):
		if d.AddsProducer() {
			p.beginnings.Note(stamp, now)
		}
		p.refuse(s, Ack{Err: errElsewhere})
		return
	case d.Outcome != dedupe.Append:
		p.verdict(s, Ack{Decision: d, Err: ErrRefused})
		return
	case d.AddsProducer():
		reason = p.makeRoom(now)
	}
	if reason != nil {
		p.postpone(now, s, d.AddsProducer(), reason)
		return
	}
	if d.Reason == dedupe.UnknownProducerMaybeExpired {
		p.resumed++
	}
	p.stageBatch(now, s, stamp, d)
}

// unfit says why a batch that is new is not to be stored, whoever sent it: an error that stays the same for as long as the settings
// do, and almost so for a timestamp.
func (settings *Settings) unfit(s *Submission, now time.Time) error {
	wall, newest := now.UnixMilli(), s.Header.MaxTimestamp
	switch {
	case s.Header.Size > settings.MaxMessageBytes:
		return fmt.Errorf("%w: expected at most %d bytes", ErrTooLarge, settings.MaxMessageBytes)
	case newest > wall && newest-wall > settings.TimestampAfterMax:
		return fmt.Errorf("%w: expected at most %d, the broker's clock and message.timestamp.after.max.ms=%d, got %d",
			ErrTimestamp, wall+settings.TimestampAfterMax, settings.TimestampAfterMax, newest)
	case s.Oldest < wall-settings.TimestampBeforeMax:
		return fmt.Errorf("%w: expected at least %d, the broker's clock less message.timestamp.before.max.ms=%d, got %d",
			ErrTimestamp, wall-settings.TimestampBeforeMax, settings.TimestampBeforeMax, s.Oldest)
	default:
		return nil
	}
}

// repeat answers a retry, or has it wait for its original. Offline, whether an original that is not applied is stored
// will not be known here; one that is applied is.
func (p *partitionCore) repeat(s *Submission, d dedupe.Decision) {
	if p.offline != nil && (d.Base >= p.high || !p.followers.majority()) {
		p.refuse(s, Ack{Err: fmt.Errorf("%w: %w", ErrStopped, p.offline)})
		return
	}
	s.Done.Taken()
	p.wait(d.Base, answerTo(s, Ack{Base: d.Base, Decision: d}))
}

// postpone refuses a batch for a reason that passes; begins: it may be its producer's beginning.
func (p *partitionCore) postpone(now time.Time, s *Submission, begins bool, reason error) {
	stamp := s.Header.Identity()
	if begins {
		p.beginnings.Note(stamp, now)
	}
	p.putOff.Note(stamp, now)
	p.refuse(s, Ack{Err: reason})
}

// comesAgain notes a batch that was taken back, or not judged in the end: it may be its producer's beginning.
func (p *partitionCore) comesAgain(stamp batch.Identity) {
	p.beginnings.Note(stamp, p.now)
	p.putOff.Note(stamp, p.now)
}

func (p *partitionCore) refuse(s *Submission, ack Ack) {
	s.Done.Taken()
	ack.Base, ack.LogStart = -1, p.start()
	p.answers = append(p.answers, answerTo(s, ack))
}

// stageBatch gives the batch its place in the log.
func (p *partitionCore) stageBatch(now time.Time, s *Submission, stamp batch.Identity, d dedupe.Decision) {
	p.stageClock(now)
	p.beginnings.Drop(stamp)
	p.putOff.Drop(stamp)
	base := p.next
	batch.SetOffsetAndTerm(s.Batch, base, p.term)
	p.staged = append(p.staged, s)
	p.stage(s.Batch, inFlight{
		base: base, next: base + batch.Offset(s.Header.LastOffsetDelta) + 1, stamp: stamp,
		own: answerTo(s, Ack{Base: base, Decision: d}),
	})
}

func (p *partitionCore) stageCommand(payload []byte, c command) {
	p.stage(raftlog.EncodeCommand(c.kind, payload), inFlight{base: p.next, next: p.next, command: &c})
}

func (p *partitionCore) stage(data []byte, f inFlight) {
	p.entries = append(p.entries, &pb.Entry{Data: data})
	p.flight.stage(f)
	p.note(&f)
}

// note counts an entry in that is on its way.
func (p *partitionCore) note(f *inFlight) {
	p.next = f.next
	switch c := f.command; {
	case c == nil:
		p.head.Record(f.stamp, f.base)
	case c.kind == seglog.KindClock:
		p.head.SetClock(c.clock)
	case c.kind == seglog.KindLogStart:
		p.starting = c.logStart
	case c.kind == seglog.KindExpire || c.kind == seglog.KindEvict:
		p.head.Expire(c.forget)
		p.beginnings.Forgotten(c.forget)
	}
}

// send proposes all that is staged.
func (p *partitionCore) send() {
	if len(p.entries) == 0 {
		return
	}
	first, err := p.propose(p.entries)
	for _, s := range p.staged {
		s.Done.Taken()
	}
	if err == nil {
		p.flight.proposed(first, p.term)
	} else {
		p.withdraw(fmt.Errorf("%w: %w", ErrNotLeader, err))
	}
	clear(p.entries)
	clear(p.staged)
	p.entries, p.staged = p.entries[:0], p.staged[:0]
}

// withdraw takes back all that was staged, after Raft has refused the whole proposal: nothing of it was accepted. The head
// cannot take proposals back, so it is made anew from the table and those that are still on their way.
func (p *partitionCore) withdraw(reason error) {
	withdrawn := p.flight.withdraw()
	p.abandon(withdrawn, reason)
	p.overturn(p.last, reason)
	for _, f := range withdrawn {
		switch {
		case f.command == nil && p.several(): // while leadership is handed over, which may fail
			p.comesAgain(f.stamp)
		case f.command == nil:
		case f.command.kind == seglog.KindLogStart:
			p.endDeletions(reason)
		}
	}
	p.head, p.next, p.starting = dedupe.NewPendingState(p.table), p.high, p.logStart
	p.flight.eachAhead(p.note)
}

// fail implements machine: what Raft has accepted may be stored or not, so nobody is told either.
func (p *partitionCore) fail(err error) {
	reason := fmt.Errorf("%w: %w", ErrStopped, err)
	p.abandon(p.flight.queue[p.flight.first:], reason)
	p.flight = flight{}
	p.overturn(0, p.gone())
	p.endInheritors(reason)
	p.endDeletions(reason)
}

func (p *partitionCore) status() Status {
	s := Status{
		Ready: p.ready(), Term: p.term,
		LogStart: p.start(), HighWatermark: p.high, NextOffset: p.next,
		Producers: p.head.Producers(),
		Leader:    p.leader,
		Diverged:  p.health.diverged,
	}
	if p.firstOwn > 0 {
		s.InSync = p.followers.inSync
	}
	if p.offline != ErrStopped {
		s.Offline = p.offline
	}
	return s
}
