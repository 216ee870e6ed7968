package raftgroup

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Core drives one raft.RawNode and applies committed entries to a StateMachine. It has no clock,
// lock or goroutine of its own, and belongs to the loop goroutine.
type Core struct {
	id         raftid.Replica
	members    Membership
	voters     []uint64    // of both sets, ascending
	replicated atomic.Bool // see IsReplicated
	logger     *slog.Logger
	node       *raft.RawNode
	storage    *storage // the log as node reads it
	log        *raftlog.Log
	sm         StateMachine

	now       time.Time // time of the current turn
	term      batch.Term
	leader    raftid.Replica // 0 if unknown
	termStart raftid.Index   // first entry of this leader's term; 0 if not the leader
	commit    raftid.Index   // 0 until Raft first reports it
	applied   raftid.Index
	// lastIndex is the end of Raft's log, written or not. stagedLast excludes this turn's
	// proposals.
	lastIndex, stagedLast raftid.Index
	appliedTerm           batch.Term // term of the last applied entry
	doubt                 doubt
	// boundaries are the first indexes of the known segments above applied, in ascending order.
	// There are never more than the log has segments.
	boundaries       []raftid.Index
	pendingSnapshots *pendingSnapshots

	followers followers
	election  election
	health    health
	space     space
	reads     readRounds
	incoming  *incomingSnapshot // the snapshot being installed, or nil
	// timeoutNow is a MsgTimeoutNow that waits for the committed entries to be applied in this
	// turn.
	timeoutNow *pb.Message

	catchUp  *catchup.Sender
	download *catchup.Receiver
	jobs     catchup.Jobs

	solo   solo
	stored storedState
	late   lateCommits

	reconciler       reconciler
	resignation      resignation
	conditionSources []func() Conditions

	// out holds the messages to send to other replicas. afterPublish runs when the turn is
	// published.
	out          []*pb.Message
	afterPublish []func()

	// Work requested in this turn: tasks for the next turn (at most one per applied entry), a
	// segment roll, and a sweep for obsolete segments.
	deferred       []task
	rollRequested  bool
	sweepRequested bool
	rolling        raftid.Index // first index of the segment whose roll was requested last
	// droppedLog rate-limits the log line about dropped peer messages.
	droppedLog loglimit.Limiter
	// offline is why the replica has stopped, or nil.
	offline error
}

const (
	// A replicated group ticks every 100 ms; an unreplicated group never does. The election timeout
	// is 10 to 20 ticks.
	electionTicks   = 10
	heartbeatTicks  = 2
	maxMessageBytes = catchup.MaxMessageBytes
	// maxInflight allows an append every 120 µs on a link with a round trip of 30 ms. Raft keeps 16
	// bytes for each, per follower, however few are in flight.
	maxInflight = 256
)

// NewCore starts Raft on cfg.Log, with m at the state of the log's newest snapshot. The caller
// must have decoded that snapshot already: NewCore releases its body.
func NewCore(id raftid.Replica, cfg Config, m StateMachine) (*Core, error) {
	log := cfg.Log
	logger := cfg.Logger
	budget := cfg.CatchUp
	if budget == nil {
		budget = catchup.NewDefaultBudget()
	}
	window := budget.Window()

	snapshot := log.LoadedSnapshot()
	defer log.ReleaseSnapshotBody()

	var node *raft.RawNode
	storage := &storage{Log: log}
	err := storage.guard(func() (err error) {
		node, err = raft.NewRawNode(raftConfig(id, storage, logger, window))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("start Raft for replica %x: %w", uint64(id), err)
	}

	storage.core = &Core{
		id:               id,
		logger:           logger,
		node:             node,
		storage:          storage,
		log:              log,
		sm:               m,
		followers:        followers{window: window, maxLag: defaultMaxLag, isr: []raftid.Replica{id}},
		term:             batch.Term(node.BasicStatus().GetTerm()),
		applied:          snapshot.Index,
		appliedTerm:      snapshot.Term,
		lastIndex:        log.Segments().LastIndex(),
		stagedLast:       log.Segments().LastIndex(),
		boundaries:       log.MissingSnapshots(),
		pendingSnapshots: newPendingSnapshots(snapshot),
		stored:           storedState{membership: log.LastMembershipEntry()},
		droppedLog:       loglimit.Limiter{Interval: warnInterval},
	}

	c := storage.core
	c.newCatchUp(cfg, budget)
	c.doubt.recorded = log.Doubt()
	c.doubt.Doubt = c.doubt.recorded

	// A membership entry after the snapshot may add other members. If it does not, finishOpen makes
	// the Raft group unreplicated again.
	c.setMembers(snapshot.Members, snapshot.Index)
	c.replicated.Store(!c.members.alone(id) || log.LastMembershipEntry() > 0)
	return c, nil
}

// raftConfig leaves MaxUncommittedEntriesSize unset. Raft would add each batch's full size when it
// is proposed but subtract only the applied header, and eventually drop every proposal.
func raftConfig(id raftid.Replica, log *storage, logger *slog.Logger, window int) *raft.Config {
	return &raft.Config{
		ID:                        uint64(id),
		ElectionTick:              electionTicks,
		HeartbeatTick:             heartbeatTicks,
		Storage:                   log,
		Applied:                   uint64(log.LoadedSnapshot().Index),
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             maxMessageBytes,
		MaxInflightMsgs:           maxInflight,
		MaxInflightBytes:          uint64(window),
		CheckQuorum:               true,
		PreVote:                   true,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftlog.RaftLogger(logger),
	}
}

func (c *Core) group() raftid.Group { return c.pendingSnapshots.template.Group }

// campaign starts an election. An unreplicated group does not tick, so this is its only way to get
// a leader.
func (c *Core) campaign() error {
	return c.storage.guard(c.node.Campaign)
}

// step delivers the responses to completed storage messages, to Raft or to other replicas.
func (c *Core) step(now time.Time, responses []*pb.Message) error {
	if c.solo.active {
		return c.commitSolo(now, responses)
	}

	for _, m := range responses {
		c.election.recordStored(m)

		// Raft attaches votes and acknowledgments to the write that they depend on, so only now may
		// they leave the node.
		if m.GetTo() != uint64(c.id) {
			if !c.outdatedGrant(m) {
				c.markUnprovenVote(m)
				c.attachCommitHint(m)
				c.out = append(c.out, m)
			}
			continue
		}

		c.election.candidacy.recordResponse(m)
		if m.GetSnapshot() != nil {
			c.finishInstall(now, m.GetSnapshot())
		}

		// Raft rejects a replica's own acknowledgment or vote if it was removed meanwhile.
		err := c.storage.guard(func() error { return c.node.Step(m) })
		if err != nil && !errors.Is(err, raft.ErrStepPeerNotFound) {
			return fmt.Errorf("step %s: %w", m.GetType(), err)
		}
	}
	return nil
}

// Propose proposes all of entries or none, and returns the index of the first. The caller
// may reuse its buffers. After an error no entry was accepted.
func (c *Core) Propose(entries []*pb.Entry) (raftid.Index, error) {
	if c.solo.active {
		c.proposeSolo(entries)
	} else if err := c.proposeToRaft(entries); err != nil {
		return 0, err
	}

	for _, e := range entries {
		c.catchUp.Proposed(len(e.GetData()))
	}

	// Raft does not return the indexes, but a leader appends each proposal to the end of its log.
	first := c.lastIndex + 1
	c.lastIndex += raftid.Index(len(entries))
	return first, nil
}

func (c *Core) proposeToRaft(entries []*pb.Entry) error {
	proposal := &pb.Message{Type: pb.MsgProp.Enum(), From: new(uint64(c.id)), Entries: entries}
	return c.storage.guard(func() error { return c.node.Step(proposal) })
}

// advance processes all of Raft's output and applies committed entries. It returns the storage
// messages for the log writer, in order, in a slice that is valid until the next proposal.
func (c *Core) advance(now time.Time) (store []*pb.Message, err error) {
	c.now = now
	if c.solo.active {
		return c.takeSoloStore(), nil
	}

	// If solo mode has ended in this turn, its writes come before those of Raft.
	store = slices.Clip(c.takeSoloStore())

	// Handling one Ready can produce the next, so this goes on until Raft has nothing left.
	for {
		if err := c.startReadRound(); err != nil {
			return store, err
		}
		ready, more, err := c.takeReady()
		if err != nil {
			return store, err
		}

		if !more {
			acted, err := c.actWhenIdle(now)
			if err != nil {
				return store, err
			}
			if acted {
				continue
			}

			c.goSolo()
			c.endProbes()
			c.updateMatch()
			return store, c.catchUp.Advance(now)
		}

		// A new term or role must be known before any entry of the same Ready is applied.
		c.observe(ready)
		c.recordReadStates(ready.ReadStates)
		c.stageWrites(ready)

		if store, err = c.dispatch(now, ready.Messages, store); err != nil {
			return store, err
		}
		c.finishReadRound()
	}
}

// dispatch passes each message of a Ready to the state machine, to a peer or to the log writer. It
// appends those for the log writer to store, which it returns even after an error.
func (c *Core) dispatch(now time.Time, messages, store []*pb.Message) ([]*pb.Message, error) {
	for _, m := range messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			c.awaitVote(m)
			c.concedePreVote(m)
			if c.stored.needs(m) {
				store = append(store, m)
			}

		case raft.LocalApplyThread:
			// Entries are applied on this goroutine, so Raft gets its response at once.
			if err := c.apply(now, m.GetEntries()); err != nil {
				return store, err
			}
			if err := c.step(now, m.GetResponses()); err != nil {
				return store, err
			}

		default:
			invariant.Check(c.IsReplicated(), "%s to %x in an unreplicated group", m.GetType(), m.GetTo())
			c.election.candidacy.recordSent(m)

			// Dropping a message is safe, because the network could have lost it too.
			if c.shouldDrop(m) || c.isDuplicateAppend(now, m) || c.isLateCommit(m) {
				continue
			}
			c.attachReport(m)
			c.attachCommitHint(m)
			c.out = append(c.out, m)
		}
	}
	return store, nil
}

// actWhenIdle takes the steps that need all committed entries to be applied. It reports whether
// Raft may have new output.
func (c *Core) actWhenIdle(now time.Time) (acted bool, err error) {
	if c.election.opening {
		return true, c.finishOpen()
	}

	// Raft ignores a MsgTimeoutNow while a membership entry is unapplied, so receive has kept it.
	if m := c.timeoutNow; m != nil {
		c.timeoutNow = nil
		return true, c.storage.guard(func() error { return c.node.Step(m) })
	}

	if m, acted := c.download.Advance(now); m != nil {
		c.includeSelf(m)
		return true, c.storage.guard(func() error { return c.node.Step(m) })
	} else if acted {
		return true, nil
	}

	return c.finishJoint(now)
}

// stageWrites records the entries and the snapshot that are about to be written.
func (c *Core) stageWrites(ready raft.Ready) {
	if !raft.IsEmptySnap(ready.Snapshot) {
		c.beginInstall(ready.Snapshot)
	}
	if len(ready.Entries) == 0 {
		return
	}

	// Entries that overlap the log come from a new leader, and replace the end of the log.
	if first := raftid.Index(ready.Entries[0].GetIndex()); first <= c.stagedLast {
		invariant.Check(first > c.applied, "entries from %d overwrite applied index %d", first, c.applied)
		c.sm.Truncate(first)
		c.rolling = 0 // the truncation may remove the segment after it
	}

	c.stagedLast = raftid.Index(ready.Entries[len(ready.Entries)-1].GetIndex())
	c.lastIndex = c.stagedLast
	c.late.stage(ready.Entries)

	// The log keeps in memory what is needed to apply the entries. During an install, finishInstall
	// hands them over.
	if c.incoming != nil {
		c.incoming.following = append(c.incoming.following, ready.Entries)
		return
	}
	c.log.Staged(ready.Entries)
}

// takeReady returns Raft's next Ready, if there is one.
func (c *Core) takeReady() (ready raft.Ready, some bool, err error) {
	err = c.storage.guard(func() error {
		some = c.node.HasReady()
		if some {
			// During Ready, Raft gets the committed entries from memory, without their records.
			c.storage.beginReady()
			ready = c.node.Ready()
			c.storage.endReady()
		}
		return nil
	})
	return ready, some, err
}

func (c *Core) apply(now time.Time, entries []*pb.Entry) error {
	for _, e := range entries {
		index := raftid.Index(e.GetIndex())
		invariant.Check(index == c.applied+1, "entries applied out of order")
		if err := c.applyEntry(now, e); err != nil {
			return fmt.Errorf("apply entry %d of term %d: %w", index, e.GetTerm(), err)
		}
		c.applied = index
		c.appliedTerm = batch.Term(e.GetTerm())

		// The state must be copied before the next entry changes it.
		c.snapshotAtBoundary()
		c.finishReconcileCalls()

		// With the first entry of its own term, a leader has applied all that earlier leaders left
		// in the log. Only then may it serve.
		if index == c.termStart {
			if err := c.log.CheckKeysWithinLog(); err != nil {
				return err
			}
			c.sm.StartServing()
			c.UpdateISR(now)
		}
	}

	c.log.Applied(c.applied)
	return nil
}

func (c *Core) applyEntry(now time.Time, e *pb.Entry) error {
	if e.GetType() == pb.EntryConfChangeV2 {
		return c.applyMembership(now, e)
	}
	if e.GetType() != pb.EntryNormal {
		return fmt.Errorf("%w: entry of type %s", ErrNewerLog, e.GetType())
	}

	// An empty entry, such as the first of a term, changes no state.
	if len(e.GetData()) == 0 {
		return nil
	}
	return c.sm.Apply(now, e)
}

// segmentsRolled records new segments, none of whose entries is applied yet. A segment that starts
// at or below a known one replaces it, because those entries were truncated.
func (c *Core) segmentsRolled(firsts []raftid.Index) {
	for _, first := range firsts {
		invariant.Check(first > c.applied, "segment %d reported after index %d was applied", first, c.applied)
		c.boundaries = slices.DeleteFunc(c.boundaries, func(known raftid.Index) bool { return known >= first })
		c.boundaries = append(c.boundaries, first)
	}

	// The last entry of the previous segment may be applied already.
	c.snapshotAtBoundary()
}

// rollDue reports whether to ask the writer to roll the active segment. It asks once per segment,
// and never for an empty one, where a roll does nothing.
func (c *Core) rollDue() bool {
	if !c.rollRequested {
		return false
	}
	c.rollRequested = false

	segments := c.log.Segments().Segments()
	active := segments[len(segments)-1]
	if active.Entries == 0 || active.First == c.rolling {
		return false
	}
	c.rolling = active.First
	return true
}

// snapshotAtBoundary takes a snapshot if a segment starts right after the last applied entry.
func (c *Core) snapshotAtBoundary() {
	if len(c.boundaries) == 0 || c.boundaries[0] != c.applied+1 {
		return
	}
	first := c.boundaries[0]
	c.boundaries = c.boundaries[1:]

	// In a replicated group, a truncation may have removed the segment since it was reported.
	startsHere := func(s seglog.SegmentInfo) bool { return s.First == first }
	if c.IsReplicated() && !slices.ContainsFunc(c.log.Segments().Segments(), startsHere) {
		return
	}
	c.pendingSnapshots.add(c.applied, c.appliedTerm, c.sm.Snapshot())
}

// takeOffline stops the Core permanently.
func (c *Core) takeOffline(err error) {
	c.offline = err

	// A leader that has failed spares its followers the election timeout.
	if c.termStart > 0 && c.IsReplicated() && err != ErrStopped {
		c.sendTimeoutNow(0)
	}

	c.stopCatchUp()
	c.sm.Fail(err)
	c.failReads(c.OfflineError())
	c.stopReconciling(c.OfflineError())
}

// settled reports whether the loop may end: every accepted entry is applied or never will be here.
// A replicated group depends on other replicas for that, so it does not wait.
func (c *Core) settled() bool {
	return c.offline != nil || c.IsReplicated() || c.applied == c.lastIndex
}

// storedState is what the log writer has been sent. It spares the writer the storage messages that
// follow every commit: the commit index is stored only when it passes a membership entry.
type storedState struct {
	term, vote uint64
	commit     raftid.Index
	// membership is at or above the index of every membership entry after the loaded snapshot.
	membership raftid.Index
}

// needs reports whether the log writer needs a MsgStorageAppend. It must be called with each, in
// order.
func (s *storedState) needs(m *pb.Message) bool {
	for _, e := range m.GetEntries() {
		if e.GetType() != pb.EntryNormal {
			s.membership = max(s.membership, raftid.Index(e.GetIndex()))
		}
	}
	if m.GetTerm() == 0 { // no hard state
		return true
	}

	// Within a term, a MsgStorageAppendResp without new entries repeats the previous one.
	responds := slices.ContainsFunc(m.GetResponses(), func(r *pb.Message) bool {
		return r.GetType() != pb.MsgStorageAppendResp
	})
	changesLog := len(m.GetEntries()) > 0 || m.GetSnapshot() != nil
	changesVote := m.GetTerm() != s.term || m.GetVote() != s.vote
	if !changesLog && !changesVote && !responds && s.commit >= s.membership {
		return false
	}

	s.term = m.GetTerm()
	s.vote = m.GetVote()
	s.commit = raftid.Index(m.GetCommit())
	return true
}
