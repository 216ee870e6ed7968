package partition

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// stateMachine is a partition's raftgroup.StateMachine. It decides on batches, proposes them and
// applies them. The loop goroutine owns it.
type stateMachine struct {
	raft     *raftgroup.Core
	settings *Settings
	host     Host
	logger   *slog.Logger
	// propose is raft.Propose, unless a test watches or drops the proposals.
	propose func([]*pb.Entry) (seglog.Index, error)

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
	compaction sections.Compaction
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
	// rejectedAt has the time of the last localError of each condition. It may be nil.
	rejectedAt map[raftgroup.Conditions]time.Time
	// readErrorPosted limits Replica.noteReadError to one task in the mailbox.
	readErrorPosted atomic.Bool
	// compared is when a checksum was last verified.
	compared   time.Time
	comparison Comparison

	flight         inFlightQueue
	waitingRetries []waitingRetry // ascending by index
	// deletions wait for the log start offset to advance: one per running DeleteRecords call, plus
	// the calls canceled since the latest one arrived.
	deletions    []deletion
	rejections   []*pendingRejection // ascending by index
	comparisons  *comparisons        // nil until the first retry
	gaps         reorder.Gaps
	priorWindows reorder.PriorTermWindows
	// keys is nil unless the settings or the log have ever enabled idempotency keys.
	keys *keyState
	txns transactions
	// claimReserve is raftgroup.Config.ClaimSpace, which reaches below the low-water mark, or nil.
	claimReserve func(bytes int) bool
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
		settings:         settings,
		host:             host,
		logger:           cfg.Logger,
		table:            table,
		pending:          dedupe.NewPendingState(table),
		highWatermark:    snapshot.NextOffset,
		next:             segments.NextOffset(),
		logStart:         snapshot.LogStart,
		proposedLogStart: snapshot.LogStart,
		firstRetained:    cfg.Log.FirstOffset(),
		clockApplied:     cfg.Clock.Now(),
		segmentClock:     -1,
		claimReserve:     cfg.ClaimSpace,
	}
	state, err := sections.Decode(snapshot.Sections)
	if err != nil {
		return nil, fmt.Errorf("read snapshot at index %d: %w", snapshot.Index, err)
	}
	if p.raft, err = raftgroup.NewCore(id, cfg, p); err != nil {
		return nil, err
	}
	p.propose = p.raft.Propose
	p.restoreSections(state)
	p.raft.AddConditions(p.conditions)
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

// firstLeaderIndex is the first entry of a Raft group's first leader; the initial snapshot is at
// index 1.
const firstLeaderIndex seglog.Index = 2

// StartServing implements raftgroup.StateMachine. Every stored entry is applied and none is in
// flight.
func (p *stateMachine) StartServing() {
	invariant.Check(p.flight.empty(), "entries of an earlier term in flight when the leader starts serving")
	p.resetPendingKeys()
	p.resetPending()
	p.clockApplied = p.raft.Now()
	p.table.RewindArrivals()
	p.firstRetained = p.raft.Log().FirstOffset() // a full follower deletes ahead of its log
	p.compactionChanged = true
	if p.txns.applied.Len() > 0 { // its coordinator may have lost it
		p.afterTurn = append(p.afterTurn, p.host.CheckTransactions)
	}
	if p.withholding() {
		p.raft.Defer(p.proposeLowerCompactionMark)
	}
	if p.raft.IsReplicated() && p.raft.TermStart() > firstLeaderIndex {
		p.leaderStart = p.highWatermark
		p.gaps.BeginFailover(p.raft.Now())
		p.priorWindows.BeginTerm(p.raft.Term(), p.highWatermark, p.raft.Now())
	}
}

// StepDown implements raftgroup.StateMachine. Entries that Raft accepted may still commit, so they
// stay in flight.
func (p *stateMachine) StepDown() {
	p.abandonComparisons()
	p.stopServingKeys()
	p.rejectParked(raftgroup.ErrNotLeader)
	p.resetPending()
	p.releaseReplicated()
	p.cancelRejectionsAfter(0, raftgroup.ErrNotLeader)
	p.failWaitingRetries(fmt.Errorf("%w: number of replicas that have the batch is unknown", raftgroup.ErrLeadershipLost))
	p.failDeletions(raftgroup.ErrLeadershipLost)
}

// Truncate implements raftgroup.StateMachine.
func (p *stateMachine) Truncate(from seglog.Index) {
	truncated := p.flight.truncate(from)
	for i := range truncated {
		if f := &truncated[i]; f.awaited() || f.late != nil { // the producer will retry it
			p.expectRetry(f.id)
		}
	}
	p.abandon(truncated, raftgroup.ErrLeadershipLost)
}

// Fail implements raftgroup.StateMachine. Entries that Raft accepted may or may not be stored, so
// their waiters get ErrStopped, which claims neither.
func (p *stateMachine) Fail(err error) {
	reason := fmt.Errorf("%w: %w", raftgroup.ErrStopped, err)
	p.abandon(p.flight.queue[p.flight.first:], reason)
	p.flight = inFlightQueue{}
	p.rejectParked(reason)
	p.failComparisons()
	if p.keys != nil {
		p.failQueued()
		p.keys.replying.failInquiries(p.raft.OfflineError())
	}
	p.cancelRejectionsAfter(0, p.raft.OfflineError())
	p.failWaitingRetries(reason)
	p.failDeletions(reason)
}

// Snapshot implements raftgroup.StateMachine.
func (p *stateMachine) Snapshot() raftgroup.Snapshot {
	p.segmentClock = -1
	s := raftgroup.Snapshot{
		LogStart: p.logStart, NextOffset: p.highWatermark, Sections: p.appliedSections().Encode(),
		Body: p.table.Clone(), Size: tableBytes + p.table.Producers()*producerBytes + p.table.TimedProducers()*appendTimesBytes,
	}
	p.snapshotKeys(&s)
	return s
}

// appliedSections returns the applied state that goes into a snapshot's sections.
func (p *stateMachine) appliedSections() sections.State {
	return sections.State{
		Compaction:   p.compaction,
		Keys:         p.appliedKeys(),
		Transactions: p.txns.applied,
	}
}

// restoreSections is the reverse of appliedSections, for a start and for an installed snapshot.
func (p *stateMachine) restoreSections(s sections.State) {
	p.compaction = s.Compaction
	p.compactionChanged = true
	p.txns.applied = s.Transactions
	p.restoreKeys(s.Keys)
}

// A cloned table takes about producerBytes per producer, appendTimesBytes more for each with log
// append times, and tableBytes for its expiry watermarks. Its encoding is never larger.
const (
	producerBytes    = 176
	appendTimesBytes = 88
	tableBytes       = 10 << 10
)

// ParseSnapshot implements raftgroup.StateMachine.
func (p *stateMachine) ParseSnapshot(b snapshot.Snapshot) (any, error) {
	if _, err := sections.Decode(b.Sections); err != nil {
		return nil, err
	}
	return dedupe.Parse(b.Body)
}

// Restore implements raftgroup.StateMachine.
func (p *stateMachine) Restore(now time.Time, b snapshot.Snapshot, parsed any) {
	p.table = parsed.(*dedupe.Table)
	state, err := sections.Decode(b.Sections)
	invariant.Check(err == nil, "validated snapshot is invalid: %v", err)
	p.restoreSections(state)
	p.highWatermark, p.logStart, p.firstRetained = b.NextOffset, b.LogStart, p.raft.Log().FirstOffset()
	p.resetPending()
	p.clockApplied, p.inheritedClock, p.segmentClock = now, p.table.Clock(), -1
	// the entries that would clear them are never applied here
	p.gaps, p.priorWindows = reorder.Gaps{}, reorder.PriorTermWindows{}
	p.installs.Add(1)
	p.startMoved = true
	p.comparison = Comparison{}
	p.raft.SetDiverged(false)
}

func (p *stateMachine) lastStable() batch.Offset {
	return max(p.txns.applied.LastStable(p.highWatermark), p.LogStart())
}

func (p *stateMachine) status() Status {
	s := Status{
		Ready: p.raft.Ready(), Term: p.raft.Term(),
		LogStart: p.LogStart(), HighWatermark: p.highWatermark, NextOffset: p.next,
		LastStable: p.lastStable(), OpenTransactions: p.txns.applied.Len(), aborted: p.txns.applied.Aborted(),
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
