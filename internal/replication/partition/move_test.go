package partition

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// moves start with node 1 as the leader.
var moves = []struct {
	name     string
	founders int
	replaced int // the node that gets an empty disk, or 0
	wanted   []int
}{
	{"a follower", 3, 0, []int{1, 2, 4}},
	{"the leader", 3, 0, []int{2, 3, 4}},
	{"all replicas", 3, 0, []int{4, 5, 6}},
	{"a dead disk", 3, 3, []int{1, 2, 3}},
	{"one to three", 1, 0, []int{1, 2, 3}},
	{"three to one", 3, 0, []int{3}},
	{"the only replica", 1, 0, []int{2}},
}

// moveFaults strike in the middle of a move. The stopped nodes are restarted later.
var moveFaults = map[string]func(m *mover, at *clusterNode){
	"power cut": func(_ *mover, at *clusterNode) { at.cutPower() },
	"power cut everywhere": func(m *mover, _ *clusterNode) {
		for _, n := range m.nodes {
			n.cutPower()
		}
	},
	"leader isolated": func(m *mover, _ *clusterNode) {
		for _, n := range m.nodes {
			if !n.stopped && n.p.sm.raft.TermStart() > 0 {
				m.isolate(n, true)
			}
		}
	},
}

// strikeAt injects a fault after the step'th turn in which any replica appends entries or
// changes its membership, or that follows such a turn. The result is set from then on.
func (m *mover) strikeAt(step int, fault func(*mover, *clusterNode)) *bool {
	struck := new(false)
	for _, n := range m.nodes {
		if n.stopped {
			continue
		}
		turn, sm, follows := n.step, n.p.sm, false
		n.step = func() bool {
			last, members := sm.raft.LastIndex(), n.p.Membership().Index
			if !turn() {
				return false
			}
			changed := n.p.Membership().Index != members || sm.raft.LastIndex() != last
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
	setSegmentBytes(t, 4<<10)
	for i, move := range moves {
		for name, fault := range moveFaults {
			for step, struck := (i+len(name))%stride, new(true); *struck && !t.Failed(); step += stride {
				t.Run(fmt.Sprintf("%s/%s/%d", move.name, name, step), func(t *testing.T) {
					m := newMover(t, move.founders, func(c *cluster) { c.minInSync = 2 })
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
	m := newMover(t, 3, nil)
	term := m.leader().p.Status().Term
	m.want(2, 3, 4)
	start := m.clock.Now()
	m.turnsUntil("the target membership", m.reached)
	if took, got := m.clock.Now().Sub(start), m.leader().p.Status().Term; got != term+1 || took >= time.Second {
		t.Errorf("move took %v and ended in term %d, want no election timeout and term %d", took, got, term+1)
	}
}

// If all voters that stay decline the leadership, the outgoing leader steps down anyway.
func TestOutgoingLeaderLeavesIfTransfersAreDeclined(t *testing.T) {
	m := newMover(t, 3, nil)
	m.lose = func(p packet) bool { return p.m.GetType() == pb.MsgTimeoutNow }
	m.want(2, 3)
	m.finish()
}

// A joint configuration is left by whichever replica leads, without a call of Reconcile.
func TestNewLeaderLeavesJointConfiguration(t *testing.T) {
	m := newMover(t, 3, nil)
	m.lose = func(p packet) bool { return p.m.GetType() == pb.MsgTimeoutNow }
	m.want(2, 3, 4)
	m.turnsUntil("a joint configuration", func() bool { return m.node(1).p.Membership().Joint() })
	m.node(1).kill(true)
	m.until("the end of the joint configuration", func() bool { return !m.leader().p.Membership().Joint() })
}

func TestLearnerDoesNotCountForMinISR(t *testing.T) {
	m := newMover(t, 3, func(c *cluster) { c.minInSync = 3 })
	m.want(1, 2, 3, 4)
	m.target = raftgroup.Target{Voters: m.ids(1, 2, 3), Learners: m.ids(4)}
	m.turnsUntil("the learner", m.reached)
	l := m.leader()
	m.node(3).frozen = true
	p := l.submit(batchOf(8, 0, 0, 1, nil), -1)
	m.advance(time.Second)
	if !m.node(4).hasAllOf(l) || p.ended() {
		t.Fatalf("acknowledged: %v, want the batch to wait for the third voter although the learner has it", p.ended())
	}
	if got := l.p.Status().InSync; !slices.Equal(got, m.ids(1, 2, 3)) {
		t.Errorf("ISR = %x, want only the voters", got)
	}
	m.node(3).frozen = false
	m.until("the acknowledgment", p.ended)
}

// A learner is not promoted until it has the log, and no voter is demoted for it meanwhile.
func TestLaggingLearnerIsNotPromoted(t *testing.T) {
	m := newMover(t, 3, nil)
	m.fill(3)
	m.lose = func(p packet) bool { return carriesEntriesTo(p, m.node(4)) }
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
	setSegmentBytes(t, 4<<10)
	m := newMover(t, 3, nil)
	m.fill(20)
	m.trim(5)
	m.leader().corruptOldestSnapshot()
	m.want(1, 2, 4)
	m.turnsUntil("the target membership", m.reached)
	if first := m.node(4).log.Segments().FirstOffset(); first > 5 {
		t.Fatalf("new voter has records from offset %d, but the log starts at 5", first)
	}
}

// A replica that has grown from a single voter must not elect itself after a restart, whether its
// membership comes from its entries or from a snapshot.
func TestGrownReplicaDoesNotLeadAlone(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	for _, batches := range []int{0, 10} {
		m := newMover(t, 1, nil)
		m.want(1, 2, 3)
		m.turnsUntil("the target membership", m.reached)
		m.fill(batches)
		for _, n := range m.nodes {
			n.cutPower()
		}
		n := m.node(1)
		n.start()
		led := len(n.led)
		m.advance(3 * time.Second)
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
	m := newMover(t, 3, nil)
	m.want(2)
	m.finish()
	n := m.node(2)
	n.cutPower()
	n.start()
	if m.run(); !n.p.Status().Ready || n.p.sm.raft.IsReplicated() {
		t.Errorf("status = %+v, IsReplicated = %v; want a ready single voter", n.p.Status(), n.p.sm.raft.IsReplicated())
	}
}

// A replica that has missed its removal campaigns without end, and changes no term.
func TestRemovedReplicaDoesNotDisturb(t *testing.T) {
	m := newMover(t, 3, nil)
	m.isolate(m.node(3), true)
	m.want(1, 2, 4)
	m.turnsUntil("the target membership", m.reached)
	before, preVotes := m.leader().p.Status(), 0
	m.isolate(m.node(3), false)
	m.lose = func(p packet) bool {
		if p.from == 3 && p.m.GetType() == pb.MsgPreVote {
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
	m := newMover(t, 3, nil)
	m.node(3).cutPower()
	m.want(3, 4, 5)
	m.turnsUntil("the target membership", m.reached)
	for _, n := range []int{1, 2, 4} {
		m.node(n).cutPower()
	}
	m.node(3).start()
	before := m.acked
	m.turnsUntil("a batch on nodes 3 and 5", func() bool { return m.acked > before+1 })
}

// A full learner neither stops writes nor gets promoted.
func TestFullLearnerWaits(t *testing.T) {
	m := newMover(t, 1, nil)
	m.fill(3)
	m.node(2).full.Store(true)
	m.want(1, 2)
	m.during(5 * time.Second)
	if l := m.leader(); m.acked < 40 || l.p.sm.raft.MajorityFull() || len(m.proven.Learners) != 1 {
		t.Fatalf("%d batches stored, membership %x; want writes to go on, and a learner", m.acked, m.proven)
	}
	m.node(2).full.Store(false)
	m.finish()
}

// A read that waits for the other voters ends when the leader becomes the only one.
func TestReadIndexEndsWhenGroupShrinksToOne(t *testing.T) {
	m := newMover(t, 2, nil)
	l, confirmed := m.leader(), errors.New("no result")
	m.lose = func(p packet) bool { return p.m.GetType() == pb.MsgHeartbeatResp }
	l.p.loop.Post(func(time.Time) { l.p.sm.raft.ReadIndex(nil, func(err error) { confirmed = err }) })
	m.want(1)
	if m.turnsUntil("the target membership", m.reached); confirmed != nil {
		t.Fatal(confirmed)
	}
}

// Only the leader of the term in which the target was confirmed may act on it.
func TestReconcileIsFencedByTerm(t *testing.T) {
	m := newMover(t, 3, nil)
	l := m.leader()
	for n, term := range map[*clusterNode]batch.Term{l: l.p.Status().Term - 1, m.node(2): l.p.Status().Term} {
		var got error
		n.p.loop.Post(func(now time.Time) {
			target := raftgroup.Target{Voters: []seglog.ReplicaID{replicaOf(4)}}
			n.p.sm.raft.TestHooks().Reconcile(now, term, target, true, func(_ raftgroup.Reconciled, err error) { got = err })
		})
		if m.run(); !errors.Is(got, raftgroup.ErrNotLeader) || len(l.p.Membership().Learners) > 0 {
			t.Errorf("node %d: error = %v, membership %x; want ErrNotLeader and no change", n.n, got, l.p.Membership())
		}
	}
}

// An isolated leader may have a stale membership, so it must not prove it.
func TestIsolatedLeaderProvesNothing(t *testing.T) {
	m := newMover(t, 3, nil)
	m.want(1, 2, 3)
	m.isolate(m.leader(), true)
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
	m := newMover(t, 1, nil)
	old, arrived := m.node(1), false
	m.lose = func(p packet) bool {
		if !arrived && hasChange(p.m, (*pb.ConfChangeV2).LeaveJoint) {
			arrived, m.node(2).frozen = true, true
			return false
		}
		return p.m.GetType() == pb.MsgTimeoutNow || arrived && p.from == 1
	}
	m.want(2)
	m.turnsUntil("the last membership entry", func() bool { return arrived })
	old.submit(batchOf(8, 0, 0, 1, nil), -1)
	m.run()
	m.node(2).frozen = false
	if m.run(); old.p.Membership().Votes(old.id()) || old.p.sm.raft.LastIndex() <= m.node(2).p.sm.raft.LastIndex() {
		t.Fatal("want the old leader to be a learner with the longer log")
	}
	m.lose = nil
	m.leader()
}

// A learner has missed the commit of its promotion, and has an entry that the restarted leader lost.
func TestLearnerLearnsPromotionFromCandidate(t *testing.T) {
	m := newMover(t, 1, nil)
	old, promoted := m.node(1), false
	m.lose = func(p packet) bool {
		if promoted = promoted || hasChange(p.m, func(c *pb.ConfChangeV2) bool { _, enters := c.EnterJoint(); return enters }); promoted {
			p.m.Commit = nil // as if the learner crashed before each commit record
		}
		return promoted && p.from == 2
	}
	m.want(1, 2)
	m.turnsUntil("the promotion", func() bool { return promoted })
	old.frozen = true
	old.submit(batchOf(8, 0, 0, 1, nil), -1)
	m.run()
	old.cutPower()
	old.frozen, m.lose = false, nil
	old.start()
	if m.run(); m.node(2).p.Membership().Votes(m.node(2).id()) || old.p.sm.raft.LastIndex() >= m.node(2).p.sm.raft.LastIndex() {
		t.Fatal("want node 2 to be a learner with the longer log")
	}
	m.leader()
}

// wander changes the target at random while nodes crash, disks stall and messages get lost.
func wander(t *testing.T, seed uint64) {
	setSegmentBytes(t, 4<<10)
	m := newMover(t, 1+int(seed%3), func(c *cluster) { c.rng, c.minInSync = rand.New(rand.NewPCG(seed, 7)), int(seed%4) })
	m.want(1, 2, 3, 4, 5, 6)
	m.loss, m.late = 5, 40*time.Millisecond
	for range 300 {
		switch n, k := m.nodes[m.rng.IntN(6)], m.rng.IntN(100); {
		case k < 6:
			nodes := m.rng.Perm(6)[:1+m.rng.IntN(4)]
			for i := range nodes {
				nodes[i]++
			}
			m.want(slices.Sorted(slices.Values(nodes))...)
		case k < 11:
			n.cutPower()
		case k < 14:
			m.isolate(n, true)
		case k < 19:
			n.frozen = true
		case k < 23 && !n.stopped:
			n.p.loop.Post(func(time.Time) { n.p.sm.proposeLogStart(n.p.sm.highWatermark, reasonDeleteRecords) })
		case k < 35:
			m.heal()
		}
		m.during(100 * time.Millisecond)
	}
	m.loss, m.late = 0, 0
	m.heal()
	m.finish()
}
