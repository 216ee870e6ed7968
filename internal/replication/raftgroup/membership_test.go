package raftgroup_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// moves start with node 1 as the leader.
var moves = []struct {
	name     string
	founders int
	replaced int // the node that gets an empty disk, or 0
	wanted   []int
}{
	{name: "a follower", founders: 3, wanted: []int{1, 2, 4}},
	{name: "the leader", founders: 3, wanted: []int{2, 3, 4}},
	{name: "all replicas", founders: 3, wanted: []int{4, 5, 6}},
	{name: "a dead disk", founders: 3, replaced: 3, wanted: []int{1, 2, 3}},
	{name: "one to three", founders: 1, wanted: []int{1, 2, 3}},
	{name: "three to one", founders: 3, wanted: []int{3}},
	{name: "the only replica", founders: 1, wanted: []int{2}},
}

// moveFaults strike in the middle of a move. The stopped nodes are restarted later.
var moveFaults = map[string]func(m *mover, at *clusterNode){
	"power cut": func(_ *mover, at *clusterNode) { at.CutPower() },
	"power cut everywhere": func(m *mover, _ *clusterNode) {
		for _, n := range m.nodes {
			n.CutPower()
		}
	},
	"leader isolated": func(m *mover, _ *clusterNode) {
		for _, n := range m.nodes {
			if !n.Stopped && n.core.TermStart() > 0 {
				n.Isolate(true)
			}
		}
	},
}

// strikeAt injects a fault after the step'th turn in which any replica appends entries or
// changes its membership, or that follows such a turn. The result is set from then on.
func (m *mover) strikeAt(step int, fault func(*mover, *clusterNode)) *bool {
	struck := new(false)
	for _, n := range m.nodes {
		if n.Stopped {
			continue
		}
		turn := n.Step
		core := n.core
		follows := false
		n.Step = func() bool {
			last, members := core.LastIndex(), n.p.Membership().Index
			if !turn() {
				return false
			}
			changed := n.p.Membership().Index != members || core.LastIndex() != last
			if (changed || follows) && !m.reached() {
				if step--; step == -1 {
					*struck = true
					fault(m, n)
				}
			}
			follows = changed
			return true
		}
	}
	return struck
}

// sweepMoves runs each move with each fault at every stride'th step.
func sweepMoves(t *testing.T, stride int) {
	for i, move := range moves {
		for name, fault := range moveFaults {
			for step, struck := (i+len(name))%stride, new(true); *struck && !t.Failed(); step += stride {
				t.Run(fmt.Sprintf("%s/%s/%d", move.name, name, step), func(t *testing.T) {
					m := newMover(t, move.founders, smallSegments, minInSync(2))
					if m.fill(10); step%2 == 1 {
						m.trim(5)
					}
					if move.replaced > 0 {
						m.replaceDisk(move.replaced)
					}
					m.want(move.wanted...)
					struck = m.strikeAt(step, fault)
					if m.turnsUntil("the fault", func() bool { return *struck || m.reached() }); *struck {
						m.during(2500 * time.Millisecond)
					}
					m.heal()
					m.finish()
				})
			}
		}
	}
}

func TestOutgoingLeaderTransfersLeadership(t *testing.T) {
	m := newMover(t, 3)
	term := m.leader().p.Status().Term
	m.want(2, 3, 4)
	start := m.Clock.Now()
	m.turnsUntil("the target membership", m.reached)
	if took, got := m.Clock.Now().Sub(start), m.leader().p.Status().Term; got != term+1 || took >= time.Second {
		t.Errorf("move took %v and ended in term %d, want no election timeout and term %d", took, got, term+1)
	}
}

// If all voters that stay decline the leadership, the outgoing leader steps down anyway.
func TestOutgoingLeaderLeavesIfTransfersAreDeclined(t *testing.T) {
	m := newMover(t, 3)
	m.Lose = func(p steptest.Packet) bool { return p.Message.GetType() == pb.MsgTimeoutNow }
	m.want(2, 3)
	m.finish()
}

// A joint configuration is left by whichever replica leads, without a call of Reconcile.
func TestNewLeaderLeavesJointConfiguration(t *testing.T) {
	m := newMover(t, 3)
	m.Lose = func(p steptest.Packet) bool { return p.Message.GetType() == pb.MsgTimeoutNow }
	m.want(2, 3, 4)
	m.turnsUntil("a joint configuration", func() bool { return m.node(1).p.Membership().Joint() })
	m.node(1).Kill(true)
	m.Until("the end of the joint configuration", func() bool { return !m.leader().p.Membership().Joint() })
}

func TestLearnerDoesNotCountForMinISR(t *testing.T) {
	m := newMover(t, 3, minInSync(3))
	m.want(1, 2, 3, 4)
	m.target = raftgroup.Target{Voters: m.ids(1, 2, 3), Learners: m.ids(4)}
	m.turnsUntil("the learner", m.reached)
	l := m.leader()
	m.node(3).Frozen = true
	p := l.submit(batchOf(8, 0, 0, 1, nil), -1)
	m.Advance(time.Second)
	if !m.node(4).hasAllOf(l) || p.ended() {
		t.Fatalf("acknowledged: %v, want the batch to wait for the third voter although the learner has it", p.ended())
	}
	if got := l.p.Status().InSync; !slices.Equal(got, m.ids(1, 2, 3)) {
		t.Errorf("ISR = %x, want only the voters", got)
	}
	m.node(3).Frozen = false
	m.Until("the acknowledgment", p.ended)
}

// A learner is not promoted until it has the log, and no voter is demoted for it meanwhile.
func TestLaggingLearnerIsNotPromoted(t *testing.T) {
	m := newMover(t, 3)
	m.fill(3)
	m.Lose = func(p steptest.Packet) bool { return p.CarriesEntriesTo(m.node(4).ID) }
	m.want(1, 4)
	m.during(3 * time.Second)
	if got := m.proven; !slices.Equal(got.Voters, m.ids(1, 2, 3)) || !slices.Equal(got.Learners, m.ids(4)) {
		t.Fatalf("membership = %x, want the old voters and a learner", got)
	}
	m.want(1, 2, 3) // canceled
	m.finish()
}

// A learner must not start from a later snapshot than the log start offset, or the records before it
// would be lost with the replica that it replaces.
func TestLearnerGetsNoSnapshotAfterLogStart(t *testing.T) {
	m := newMover(t, 3, smallSegments)
	m.fill(20)
	m.trim(5)
	m.leader().corruptOldestSnapshot()
	m.want(1, 2, 4)
	m.turnsUntil("the target membership", m.reached)
	if first := m.node(4).Log.Segments().FirstOffset(); first > 5 {
		t.Fatalf("new voter has records from offset %d, but the log starts at 5", first)
	}
}

// A replica that has grown from a single voter must not elect itself after a restart, whether its
// membership comes from its entries or from a snapshot.
func TestGrownReplicaDoesNotLeadAlone(t *testing.T) {
	for _, batches := range []int{0, 10} {
		m := newMover(t, 1, smallSegments)
		m.want(1, 2, 3)
		m.turnsUntil("the target membership", m.reached)
		m.fill(batches)
		for _, n := range m.nodes {
			n.CutPower()
		}
		n := m.node(1)
		n.Start()
		led := len(n.led)
		m.Advance(3 * time.Second)
		if got := n.p.Membership(); !slices.Equal(got.Voters, m.ids(1, 2, 3)) || got.Joint() {
			t.Errorf("after %d batches: membership = %x, want three voters", batches, got)
		}
		if slices.ContainsFunc(n.led[led:], func(l raftgroup.Leadership) bool { return l.Leader != 0 }) {
			t.Errorf("after %d batches: the replica led without a majority", batches)
		}
	}
}

// After a restart, a replica that has shrunk to a single voter needs neither ticks nor peers.
func TestShrunkReplicaLeadsAtOnce(t *testing.T) {
	m := newMover(t, 3)
	m.want(2)
	m.finish()
	n := m.node(2)
	n.CutPower()
	n.Start()
	if m.Run(); !n.p.Status().Ready || n.core.IsReplicated() {
		t.Errorf("status = %+v, IsReplicated = %v; want a ready single voter", n.p.Status(), n.core.IsReplicated())
	}
}

// A replica that has missed its removal campaigns without end, and changes no term.
func TestRemovedReplicaDoesNotDisturb(t *testing.T) {
	m := newMover(t, 3)
	m.node(3).Isolate(true)
	m.want(1, 2, 4)
	m.turnsUntil("the target membership", m.reached)
	before, preVotes := m.leader().p.Status(), 0
	m.node(3).Isolate(false)
	m.Lose = func(p steptest.Packet) bool {
		if p.From == 3 && p.Message.GetType() == pb.MsgPreVote {
			preVotes++
		}
		return false
	}
	m.during(5 * time.Second)
	if after := m.node(1).p.Status(); !after.Ready || after.Term != before.Term || preVotes == 0 {
		t.Errorf("after %d pre-votes: status = %+v, want the leader of term %d", preVotes, after, before.Term)
	}
}

// A voter that has missed a move must vote for, and follow, replicas that it has never heard of.
func TestStaleVoterElectsUnknownReplica(t *testing.T) {
	m := newMover(t, 3)
	m.node(3).CutPower()
	m.want(3, 4, 5)
	m.turnsUntil("the target membership", m.reached)
	for _, n := range []int{1, 2, 4} {
		m.node(n).CutPower()
	}
	m.node(3).Start()
	before := m.acked
	m.turnsUntil("a batch on nodes 3 and 5", func() bool { return m.acked > before+1 })
}

// A full learner neither stops writes nor gets promoted.
func TestFullLearnerWaits(t *testing.T) {
	m := newMover(t, 1)
	m.fill(3)
	m.node(2).full = true
	m.want(1, 2)
	m.during(5 * time.Second)
	if l := m.leader(); m.acked < 40 || l.core.MajorityFull() || len(m.proven.Learners) != 1 {
		t.Fatalf("%d batches stored, membership %x; want writes to go on, and a learner", m.acked, m.proven)
	}
	m.node(2).full = false
	m.finish()
}

// A read that waits for the other voters ends when the leader becomes the only one.
func TestReadIndexEndsWhenGroupShrinksToOne(t *testing.T) {
	m := newMover(t, 2)
	l, confirmed := m.leader(), errors.New("no result")
	m.Lose = func(p steptest.Packet) bool { return p.Message.GetType() == pb.MsgHeartbeatResp }
	l.loop.Post(func(time.Time) { l.core.ReadIndex(nil, func(err error) { confirmed = err }) })
	m.want(1)
	if m.turnsUntil("the target membership", m.reached); confirmed != nil {
		t.Fatal(confirmed)
	}
}

// Only the leader of the term in which the target was confirmed may act on it.
func TestReconcileIsFencedByTerm(t *testing.T) {
	m := newMover(t, 3)
	l := m.leader()
	for n, term := range map[*clusterNode]batch.Term{l: l.p.Status().Term - 1, m.node(2): l.p.Status().Term} {
		var got error
		n.loop.Post(func(now time.Time) {
			target := raftgroup.Target{Voters: []raftid.Replica{steptest.ReplicaOf(4)}}
			n.core.Reconcile(now, term, target, true, func(_ raftgroup.Reconciled, err error) { got = err })
		})
		if m.Run(); !errors.Is(got, raftgroup.ErrNotLeader) || len(l.p.Membership().Learners) > 0 {
			t.Errorf("node %d: error = %v, membership %x; want ErrNotLeader and no change", n.ID, got, l.p.Membership())
		}
	}
}

// An isolated leader may have a stale membership, so it must not prove it.
func TestIsolatedLeaderProvesNothing(t *testing.T) {
	m := newMover(t, 3)
	m.want(1, 2, 3)
	m.leader().Isolate(true)
	if m.during(500 * time.Millisecond); m.proven.Index != 0 {
		t.Fatalf("proved %x without a majority", m.proven)
	}
}

func hasChange(m *pb.Message, so func(*pb.ConfChangeV2) bool) bool {
	return slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool {
		change, err := snapshot.DecodeChange(e.GetData())
		return e.GetType() == pb.EntryConfChangeV2 && err == nil && so(change)
	})
}

// The outgoing leader commits the end of the joint configuration, and is then a learner with the
// longest log. The new voter has missed that commit, and waits for its vote.
func TestVoterLearnsCommitFromDemotedLeader(t *testing.T) {
	m := newMover(t, 1)
	old, arrived := m.node(1), false
	m.Lose = func(p steptest.Packet) bool {
		if !arrived && hasChange(p.Message, (*pb.ConfChangeV2).LeaveJoint) {
			arrived, m.node(2).Frozen = true, true
			return false
		}
		return p.Message.GetType() == pb.MsgTimeoutNow || arrived && p.From == 1
	}
	m.want(2)
	m.turnsUntil("the last membership entry", func() bool { return arrived })
	old.submit(batchOf(8, 0, 0, 1, nil), -1)
	m.Run()
	m.node(2).Frozen = false
	if m.Run(); old.p.Membership().Votes(old.ReplicaID()) || old.core.LastIndex() <= m.node(2).core.LastIndex() {
		t.Fatal("want the old leader to be a learner with the longer log")
	}
	m.Lose = nil
	m.leader()
}

// A learner has missed the commit of its promotion, and has an entry that the restarted leader lost.
func TestLearnerLearnsPromotionFromCandidate(t *testing.T) {
	m := newMover(t, 1)
	old, promoted := m.node(1), false
	m.Lose = func(p steptest.Packet) bool {
		if promoted = promoted || hasChange(p.Message, func(c *pb.ConfChangeV2) bool { _, enters := c.EnterJoint(); return enters }); promoted {
			p.Message.Commit = nil // as if the learner crashed before each commit record
		}
		return promoted && p.From == 2
	}
	m.want(1, 2)
	m.turnsUntil("the promotion", func() bool { return promoted })
	old.Frozen = true
	old.submit(batchOf(8, 0, 0, 1, nil), -1)
	m.Run()
	old.CutPower()
	old.Frozen, m.Lose = false, nil
	old.Start()
	if m.Run(); m.node(2).p.Membership().Votes(m.node(2).ReplicaID()) || old.core.LastIndex() >= m.node(2).core.LastIndex() {
		t.Fatal("want node 2 to be a learner with the longer log")
	}
	m.leader()
}

// wander changes the target at random while nodes crash, disks stall and messages get lost.
func wander(t *testing.T, seed uint64) {
	m := newMover(t, 1+int(seed%3), smallSegments, minInSync(int(seed%4)), func(c *cluster) {
		c.Rand = rand.New(rand.NewPCG(seed, 7))
	})
	m.want(1, 2, 3, 4, 5, 6)
	m.Loss, m.Late = 5, 40*time.Millisecond
	for range 300 {
		switch n, k := m.nodes[m.Rand.IntN(6)], m.Rand.IntN(100); {
		case k < 6:
			nodes := m.Rand.Perm(6)[:1+m.Rand.IntN(4)]
			for i := range nodes {
				nodes[i]++
			}
			m.want(slices.Sorted(slices.Values(nodes))...)
		case k < 11:
			n.CutPower()
		case k < 14:
			n.Isolate(true)
		case k < 19:
			n.Frozen = true
		case k < 23 && !n.Stopped:
			n.requestDeletion(-1)
		case k < 35:
			m.heal()
		}
		m.during(100 * time.Millisecond)
	}
	m.Loss, m.Late = 0, 0
	m.heal()
	m.finish()
}

func TestRandomMovesSurviveFaults(t *testing.T) {
	for seed := range testsize.Pick[uint64](1, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { wander(t, seed) })
	}
}
