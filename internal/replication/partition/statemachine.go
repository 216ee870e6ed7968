package partition

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// stateMachine is a partition's raftgroup.StateMachine. It decides on batches, proposes them and
// applies them. The loop goroutine owns it.
type stateMachine struct {
	raft     *raftgroup.Core
	settings *Settings
	host     Host
	logger   *slog.Logger
	// newest is ahead of settings while a change waits in the mailbox. Replica.ApplyConfig sets it, so
	// a decision that follows Host.MetadataStale sees every handover that the node's lease covers.
	newest atomic.Pointer[Settings]
	// replica is for the jobs that read the log.
	replica *Replica
	// propose is raft.Propose, unless a test watches or drops the proposals.
	propose func([]*pb.Entry) (raftid.Index, error)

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
	// lost and proposedLost come in the same way from the lost range entries.
	lost, proposedLost lostrange.Range
	// compaction comes from the latest applied compact entry.
	compaction sections.Compaction
	// offsetGaps has the applied offsets without a record.
	offsetGaps gaps.State
	// sparseEnd is the offset after the last batch with offset gaps that this process has applied,
	// or 0.
	sparseEnd batch.Offset
	// installs counts the installed snapshots. A running pass reads it.
	installs atomic.Uint32
	// leaderStart is the high watermark at which this replica last took over from another leader.
	leaderStart batch.Offset
	// clockApplied is when the table got its clock from an entry or a snapshot, or when this
	// replica started serving if that was later.
	clockApplied time.Time
	mirrorClock  mirrorClock
	// inheritedClock is the log time of the latest clock entry proposed by an earlier leader or
	// under other settings, or -1.
	inheritedClock int64
	// servingSince is when this replica last started serving as the leader.
	servingSince time.Time
	// segmentAge decides when segment.ms has passed.
	segmentAge segmentAge
	// appendTimes dates the batches for retention and compaction.
	appendTimes appendTimes
	// counted is how many of the node's producer count belong to this partition.
	counted int
	// rejectedAt has the time of the last LocalError of each condition. It may be nil.
	rejectedAt map[raftgroup.Conditions]time.Time
	// readErrorPosted limits Replica.noteReadError to one task in the mailbox.
	readErrorPosted atomic.Bool
	// checksumCompared is when a checksum was last verified.
	checksumCompared   time.Time
	checksumComparison ChecksumComparison

	flight         inFlightQueue
	waitingRetries []waitingRetry // ascending by index
	// deletions wait for the log start offset to advance: one per running DeleteRecords call, plus
	// the calls canceled since the latest one arrived.
	deletions        []deletion
	rejections       []*pendingRejection // ascending by index
	retryComparisons *retryComparisons   // nil until the first retry
	resendChecks     *resendChecks       // nil until a producer's first new epoch
	digestJob        digestJob
	sequenceGaps     reorder.Gaps
	priorWindows     reorder.PriorTermWindows
	// keys is nil unless the settings or the log have ever enabled idempotency keys.
	keys   *keydedup.State
	txns   transactions
	shares shares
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

// newStateMachine returns the state of the snapshot that the log was opened with. The entries after
// that snapshot reach Apply once they are known to be committed.
func newStateMachine(id raftid.Replica, cfg raftgroup.Config, host Host, settings *Settings) (*stateMachine, error) {
	snapshot := cfg.Log.LoadedSnapshot()
	table, err := dedupe.Parse(snapshot.Body)
	if err != nil {
		return nil, fmt.Errorf("read snapshot at index %d: %w", snapshot.Index, err)
	}

	segments := cfg.Log.Segments()
	sm := &stateMachine{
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
		segmentAge:       segmentAge{storedBelow: segments.NextOffset()},
		appendTimes:      appendTimes{latest: cfg.Clock.Now()},
		claimReserve:     cfg.ClaimSpace,
	}

	state, err := sections.Decode(snapshot.Sections)
	if err != nil {
		return nil, fmt.Errorf("read snapshot at index %d: %w", snapshot.Index, err)
	}

	// The Core comes first, because the key index and the settings reach the log through it.
	if sm.raft, err = raftgroup.NewCore(id, cfg, sm); err != nil {
		return nil, err
	}
	sm.propose = sm.raft.Propose
	sm.restoreSections(state)
	sm.raft.AddConditions(sm.conditions)
	sm.newest.Store(settings)
	sm.applyConfig(settings)

	// An only replica will commit all that it has stored. In a replicated group, a leader may still
	// truncate the unapplied entries.
	if sm.raft.IsReplicated() {
		sm.next = sm.highWatermark
	}
	return sm, nil
}

// applyConfig replaces the settings.
func (sm *stateMachine) applyConfig(s *Settings) {
	sm.settings = s
	sm.inheritedClock = sm.pending.Clock() // the clock interval may change; see idleBefore
	sm.compactionChanged = true            // the policy may allow a pass again

	if s.SegmentBytes > 0 {
		sm.raft.Log().Segments().SetSegmentBytes(s.SegmentBytes)
	}
	if s.Keys.Enabled() {
		sm.useKeys()
	}
	sm.raft.ConfigureISR(s.MinInSync, s.LagMax)
}

// firstLeaderIndex is the first entry of a Raft group's first leader; the initial snapshot is at
// index 1.
const firstLeaderIndex raftid.Index = 2

// StartServing implements raftgroup.StateMachine. Every stored entry is applied and none is in
// flight.
func (sm *stateMachine) StartServing() {
	invariant.Check(sm.flight.empty(), "entries of an earlier term in flight when the leader starts serving")

	// The applied state now has all that earlier leaders stored, and decisions start from it.
	sm.keys.ResetPending()
	sm.resetPending()

	// Log time continues from the last clock entry. The time since then does not count, which can
	// only delay an expiry.
	sm.servingSince = sm.raft.Now()
	sm.clockApplied = sm.servingSince
	sm.table.RewindArrivals()

	sm.firstRetained = sm.raft.Log().FirstOffset() // a full follower deletes ahead of its log
	sm.compactionChanged = true

	// A coordinator that has lost an open transaction would never send its marker.
	if sm.txns.applied.Len() > 0 {
		sm.afterTurn = append(sm.afterTurn, sm.host.CheckTransactions)
	}

	// A leader that has not cleaned up to the compaction mark could serve nothing below it.
	if sm.withholding() {
		sm.raft.Defer(sm.proposeLowerCompactionMark)
	}

	// After a failover, producers may still have batches in flight to the old leader. Their later
	// batches then arrive here with a sequence gap, and their retries arrive late.
	if sm.raft.IsReplicated() && sm.raft.TermStart() > firstLeaderIndex {
		sm.leaderStart = sm.highWatermark
		sm.sequenceGaps.BeginFailover(sm.raft.Now())
		sm.priorWindows.BeginTerm(sm.raft.Term(), sm.highWatermark, sm.raft.Now())
	}
}

// StepDown implements raftgroup.StateMachine. Entries that Raft accepted may still commit, so they
// stay in flight.
func (sm *stateMachine) StepDown() {
	// The batches that still wait for a decision must go to the next leader.
	sm.abandonRetryComparisons()
	sm.keys.StepDown()
	sm.rejectParked(raftgroup.ErrNotLeader)
	sm.shares.stopLeading()

	sm.resetPending()
	sm.releaseReplicated()

	// Only a leader could learn what these wait for.
	sm.cancelRejectionsAfter(0, raftgroup.ErrNotLeader)
	sm.failWaitingRetries(errReplicasUnknown)
	sm.failDeletions(raftgroup.ErrLeadershipLost)
}

// Truncate implements raftgroup.StateMachine.
func (sm *stateMachine) Truncate(from raftid.Index) {
	truncated := sm.flight.truncate(from)
	for i := range truncated {
		if f := &truncated[i]; f.awaited() || f.late != nil { // the producer will retry it
			sm.expectRetry(f.id)
		}
	}

	// Another replica may still have these entries and commit them, so the outcome is unknown.
	sm.abandonEntries(truncated, raftgroup.ErrLeadershipLost)
}

// Fail implements raftgroup.StateMachine. Entries that Raft accepted may or may not be stored, so
// their waiters get ErrStopped, which claims neither.
func (sm *stateMachine) Fail(err error) {
	reason := fmt.Errorf("%w: %w", raftgroup.ErrStopped, err)
	sm.abandonEntries(sm.flight.queue[sm.flight.first:], reason)
	sm.flight = inFlightQueue{}

	sm.rejectParked(reason)
	sm.shares.stopLeading()
	sm.failRetryComparisons()
	sm.keys.Fail()

	sm.cancelRejectionsAfter(0, sm.raft.OfflineError())
	sm.failWaitingRetries(reason)
	sm.failDeletions(reason)
}

// Snapshot implements raftgroup.StateMachine.
func (sm *stateMachine) Snapshot() raftgroup.Snapshot {
	sm.segmentAge.restart() // a snapshot starts a segment

	s := raftgroup.Snapshot{
		LogStart:   sm.logStart,
		NextOffset: sm.highWatermark,
		Sections:   sm.appliedSections().Encode(),
		Body:       sm.table.Clone(),
		Size:       clonedBytes(sm.table),
	}
	sm.keys.PrepareSnapshot(&s)
	return s
}

// appliedSections returns the applied state that goes into a snapshot's sections.
func (sm *stateMachine) appliedSections() sections.State {
	return sections.State{
		Compaction:   sm.compaction,
		Keys:         sm.keys.Applied(),
		Transactions: sm.txns.applied,
		Gaps:         sm.offsetGaps,
		Shares:       sm.shares.applied,
		Lost:         sm.lost,
		AppendTimes:  sm.appendTimes.recorded,
	}
}

// restoreSections is the reverse of appliedSections, for a start and for an installed snapshot.
func (sm *stateMachine) restoreSections(s sections.State) {
	sm.compaction = s.Compaction
	sm.compactionChanged = true
	sm.txns.applied = s.Transactions
	sm.offsetGaps = s.Gaps
	sm.shares.applied = s.Shares
	sm.lost = s.Lost
	sm.appendTimes.recorded = s.AppendTimes
	if sm.keys != nil || s.Keys != nil {
		sm.restoreKeys(s.Keys)
	}
}

// A cloned table takes about producerBytes per producer, appendTimesBytes more for each with log
// append times, digestsBytes more for each with digests, and tableBytes for its expiry watermarks.
// Its encoding is never larger.
const (
	producerBytes    = 176
	appendTimesBytes = 88
	digestsBytes     = 176
	tableBytes       = 10 << 10
)

func clonedBytes(t *dedupe.Table) int {
	return tableBytes + t.Producers()*producerBytes + t.TimedProducers()*appendTimesBytes + t.DigestedProducers()*digestsBytes
}

// ParseSnapshot implements raftgroup.StateMachine.
func (sm *stateMachine) ParseSnapshot(b snapshot.Snapshot) (any, error) {
	if _, err := sections.Decode(b.Sections); err != nil {
		return nil, err
	}
	return dedupe.Parse(b.Body)
}

// Restore implements raftgroup.StateMachine. It replaces the state with a snapshot from the leader.
func (sm *stateMachine) Restore(now time.Time, b snapshot.Snapshot, parsed any) {
	sm.table = parsed.(*dedupe.Table)
	state, err := sections.Decode(b.Sections)
	invariant.Check(err == nil, "validated snapshot is invalid: %v", err)
	sm.restoreSections(state)

	sm.highWatermark = b.NextOffset
	sm.logStart = b.LogStart
	sm.firstRetained = sm.raft.Log().FirstOffset()
	sm.resetPending()

	sm.clockApplied = now
	sm.appendTimes.latest = now
	sm.inheritedClock = sm.table.Clock()
	sm.segmentAge.restart()

	// The entries that would clear these are never applied here.
	sm.sequenceGaps = reorder.Gaps{}
	sm.priorWindows = reorder.PriorTermWindows{}

	sm.installs.Add(1)
	sm.startMoved = true

	// The state is now the leader's, so an earlier checksum mismatch no longer counts.
	sm.checksumComparison = ChecksumComparison{}
	sm.raft.SetDiverged(false)
}

func (sm *stateMachine) lastStable() batch.Offset {
	return max(sm.txns.applied.LastStable(sm.highWatermark), sm.LogStart())
}

func (sm *stateMachine) status() Status {
	s := Status{
		Ready:              sm.raft.Ready(),
		Term:               sm.raft.Term(),
		LogStart:           sm.LogStart(),
		Lost:               sm.lost,
		HighWatermark:      sm.highWatermark,
		NextOffset:         sm.next,
		LastStable:         sm.lastStable(),
		Gaps:               sm.offsetGaps.List(),
		OpenTransactions:   sm.txns.applied.Len(),
		aborted:            sm.txns.applied.Aborted(),
		sparseEnd:          sm.sparseEnd,
		appendTimes:        sm.appendTimes,
		ShareGroups:        len(sm.shares.applied.Groups()),
		Producers:          sm.pending.Producers(),
		Leader:             sm.raft.Leader(),
		Diverged:           sm.raft.Diverged(),
		ChecksumComparison: sm.checksumComparison,
		LostEntries:        sm.raft.LostEntries(),
		Compaction:         sm.compaction,
		Withholding:        sm.withholding(),
	}

	if leads := sm.raft.TermStart() > 0; leads {
		s.InSync = sm.raft.ISR()
		s.Current = sm.raft.CurrentISR()
	} else {
		s.Following = s.Leader != 0 && sm.raft.Offline() == nil
		if s.Following {
			s.LogEnd = sm.raft.Log().Segments().NextOffset()
		}
	}

	if sm.raft.Offline() != raftgroup.ErrStopped { // a clean close is no fault
		s.Offline = sm.raft.Offline()
	}
	if sm.keys != nil {
		sm.keyStatus(&s, sm.raft.Now())
	}
	return s
}
