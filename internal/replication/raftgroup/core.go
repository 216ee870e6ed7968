package raftgroup

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// core drives one RawNode. It belongs to one goroutine.
type Core struct {
	id      seglog.ReplicaID
	voters  []uint64 // ascending
	multi   bool     // it had several voters when it was opened
	logger  *slog.Logger
	node    *raft.RawNode
	storage *storage // what node reads
	log     *raftlog.Log
	sm      StateMachine

	now       time.Time // of this turn
	term      batch.Term
	leader    seglog.ReplicaID // 0: unknown
	termStart seglog.Index     // the first entry of its term as leader; 0: it does not lead
	applied   seglog.Index
	// last is the end of Raft's log, stored or on the way; stagedLast the same without what was proposed in this turn.
	lastIndex, stagedLast seglog.Index
	appliedTerm           batch.Term // of the entry applied
	// boundaries are the first indexes of the segments that begin above applied, as far as known here, ascending: no more
	// than the log has segments.
	boundaries       []seglog.Index
	pendingSnapshots *pendingSnapshots

	followers followers
	election  election
	health    health
	reads     readRounds
	incoming  *incomingSnapshot // the base snapshot that is being installed; nil: none

	// out is what is to be sent to other replicas, after what runs when the turn is published.
	out          []*pb.Message
	afterPublish []func()

	// What the turn has made due: tasks for the next turn, one for each entry that was applied at most, the end of the
	// active segment, a look for segments to remove.
	deferred       []task
	rollRequested  bool
	sweepRequested bool
	rolling        seglog.Index // first index of the segment that the writer was asked to end last
	// warned is when it was logged last that a message of another replica was dropped.
	lastWarning time.Time
	// offline is why the replica cannot go on; nil while it can.
	offline error
}

const (
	// A group of several is ticked every 100 ms, a group of one is not. A leader is missed after 10 to 20 ticks.
	electionTicks    = 10
	heartbeatTicks   = 2
	maxMessageBytes  = 1 << 20
	maxInflight      = 64
	maxInflightBytes = 8 << 20
)

// NewCore starts Raft on log, with sm at the state of the log's newest snapshot. The caller must have
// decoded that snapshot already: NewCore releases its body.
func NewCore(id seglog.ReplicaID, log *raftlog.Log, logger *slog.Logger, m StateMachine) (*Core, error) {
	base := log.LoadedSnapshot()
	defer log.ReleaseSnapshotBody()
	var node *raft.RawNode
	storage := &storage{Log: log}
	err := storage.guard(func() (err error) {
		node, err = raft.NewRawNode(raftConfig(id, storage, logger))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("start raft of replica %x: %w", uint64(id), err)
	}
	return &Core{
		id: id, voters: base.Members.Voters, logger: logger, node: node, storage: storage, log: log, sm: m,
		multi:            len(base.Members.Voters) > 1,
		followers:        newFollowers(id, base.Members.Voters),
		term:             batch.Term(node.BasicStatus().GetTerm()),
		applied:          base.Index,
		appliedTerm:      base.Term,
		lastIndex:        log.Segments().LastIndex(),
		stagedLast:       log.Segments().LastIndex(),
		boundaries:       log.MissingSnapshots(),
		pendingSnapshots: newPendingSnapshots(base),
	}, nil
}

// raftConfig sets no MaxUncommittedEntriesSize: Raft would count each batch whole when it is proposed and take off only
// the header that is applied, and drop every proposal from some point on.
func raftConfig(id seglog.ReplicaID, log *storage, logger *slog.Logger) *raft.Config {
	return &raft.Config{
		ID:                        uint64(id),
		ElectionTick:              electionTicks,
		HeartbeatTick:             heartbeatTicks,
		Storage:                   log,
		Applied:                   uint64(log.LoadedSnapshot().Index),
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             maxMessageBytes,
		MaxInflightMsgs:           maxInflight,
		MaxInflightBytes:          maxInflightBytes,
		CheckQuorum:               true,
		PreVote:                   true,
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
		Logger:                    raftlog.RaftLogger(logger),
	}
}

// campaign makes a group of one leader: nothing else starts an election there, since it is not ticked. In a group of
// several it asks the others.
func (c *Core) campaign() error {
	return c.storage.guard(c.node.Campaign)
}

// step takes the responses of storage messages that were carried out: its own, and those that go to other replicas.
func (c *Core) step(now time.Time, responses []*pb.Message) error {
	for _, m := range responses {
		if m.GetTo() != uint64(c.id) {
			c.out = append(c.out, m)
			continue
		}
		c.health.recordWrite(m)
		if m.GetSnapshot() != nil {
			c.finishInstall(now, m.GetSnapshot())
		}
		if err := c.storage.guard(func() error { return c.node.Step(m) }); err != nil {
			return fmt.Errorf("step %s: %w", m.GetType(), err)
		}
	}
	return nil
}

// propose hands entries to Raft, all or none. The caller's buffers are free when it returns: Raft has copied them.
// The first entry's index is returned.
func (c *Core) Propose(entries []*pb.Entry) (seglog.Index, error) {
	proposal := &pb.Message{Type: pb.MsgProp.Enum(), From: new(uint64(c.id)), Entries: entries}
	err := c.storage.guard(func() error { return c.node.Step(proposal) })
	if err != nil {
		return 0, err
	}
	first := c.lastIndex + 1
	c.lastIndex += seglog.Index(len(entries))
	return first, nil
}

// advance takes all that Raft is ready to say and applies what is committed. It returns the messages for the group's
// writer, in order.
func (c *Core) advance(now time.Time) (store []*pb.Message, err error) {
	c.now = now
	for {
		if err := c.startReadRound(); err != nil {
			return store, err
		}
		ready, more, err := c.takeReady()
		if err != nil {
			return store, err
		}
		if !more {
			c.updateMatch()
			return store, nil
		}
		c.observe(ready)
		c.recordReadStates(ready.ReadStates)
		c.stage(ready)
		for _, m := range ready.Messages {
			switch m.GetTo() {
			case raft.LocalAppendThread:
				store = append(store, m)
			case raft.LocalApplyThread:
				if err := c.apply(now, m.GetEntries()); err != nil {
					return store, err
				}
				if err := c.step(now, m.GetResponses()); err != nil {
					return store, err
				}
			default:
				invariant.Check(c.MultiVoter(), "message %s to %x from a group of one", m.GetType(), m.GetTo())
				if !c.shouldDrop(m) && !c.isDuplicateAppend(now, m) {
					c.out = append(c.out, m)
				}
			}
		}
		c.finishReadRound()
	}
}

// stage takes note of what is on its way to the log. Entries that begin at or below its end replace those there.
func (c *Core) stage(ready raft.Ready) {
	if !raft.IsEmptySnap(ready.Snapshot) {
		c.beginInstall(ready.Snapshot)
	}
	if len(ready.Entries) == 0 {
		return
	}
	if first := seglog.Index(ready.Entries[0].GetIndex()); first <= c.stagedLast {
		invariant.Check(first > c.applied, "applied entries are replaced from %d on, applied is %d", first, c.applied)
		c.sm.Truncate(first)
		c.rolling = 0 // the segment behind it may be gone
	}
	c.stagedLast = seglog.Index(ready.Entries[len(ready.Entries)-1].GetIndex())
	c.lastIndex, c.health.writing = c.stagedLast, c.stagedLast
	if c.incoming != nil {
		c.incoming.following = append(c.incoming.following, ready.Entries)
		return
	}
	c.log.Staged(ready.Entries)
}

// take takes what Raft has to say next.
func (c *Core) takeReady() (ready raft.Ready, some bool, err error) {
	err = c.storage.guard(func() error {
		if some = c.node.HasReady(); some {
			c.log.BeginReady()
			ready = c.node.Ready()
			c.log.EndReady()
		}
		return nil
	})
	return ready, some, err
}

func (c *Core) apply(now time.Time, entries []*pb.Entry) error {
	for _, e := range entries {
		index := seglog.Index(e.GetIndex())
		invariant.Check(index == c.applied+1, "entries are applied out of order")
		if err := c.applyEntry(now, e); err != nil {
			return fmt.Errorf("apply entry %d of term %d: %w", index, e.GetTerm(), err)
		}
		c.applied, c.appliedTerm = index, batch.Term(e.GetTerm())
		c.snapshotAtBoundary()
		if index == c.termStart {
			c.sm.StartServing()
			c.UpdateISR(now)
		}
	}
	c.log.Applied(c.applied)
	return nil
}

func (c *Core) applyEntry(now time.Time, e *pb.Entry) error {
	if e.GetType() != pb.EntryNormal {
		return fmt.Errorf("%w: membership entry", ErrNewerLog)
	}
	if len(e.GetData()) == 0 {
		return nil
	}
	return c.sm.Apply(now, e)
}

// begun takes note of segments that were begun. None of their entries is applied yet. One that begins at or below another
// has taken its place: the entries there were replaced.
func (c *Core) segmentsRolled(firsts []seglog.Index) {
	for _, first := range firsts {
		invariant.Check(first > c.applied, "segment %d is heard of when %d is applied", first, c.applied)
		c.boundaries = slices.DeleteFunc(c.boundaries, func(known seglog.Index) bool { return known >= first })
		c.boundaries = append(c.boundaries, first)
	}
	c.snapshotAtBoundary()
}

// rollDue reports whether the writer is to be asked to end the active segment: once for each, and not while it is empty,
// since that does nothing.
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

// cross takes a snapshot of the state if a segment begins behind the entry applied last. One that was begun and then
// removed, since its entries were replaced, needs none.
func (c *Core) snapshotAtBoundary() {
	if len(c.boundaries) == 0 || c.boundaries[0] != c.applied+1 {
		return
	}
	first := c.boundaries[0]
	c.boundaries = c.boundaries[1:]
	if c.MultiVoter() && !slices.ContainsFunc(c.log.Segments().Segments(), func(s seglog.SegmentInfo) bool { return s.First == first }) {
		return
	}
	c.pendingSnapshots.add(c.applied, c.appliedTerm, c.sm.Snapshot())
}

// takeOffline stops the core for good.
func (c *Core) takeOffline(err error) {
	if c.offline = err; c.termStart > 0 && c.MultiVoter() && err != ErrStopped {
		c.sendTimeoutNow(0)
	}
	c.sm.Fail(err)
	c.failReads(c.OfflineError())
}

// settled reports that nothing is on its way: all that Raft accepted is applied, or never will be here. In a group of
// several that depends on others, and is not waited for.
func (c *Core) settled() bool {
	return c.offline != nil || c.MultiVoter() || c.applied == c.lastIndex
}
