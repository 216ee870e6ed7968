package raftgroup

import (
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// sleepers is a Scheduler with sleeping followers of node 2, and the groups that it has woken.
type sleepers struct {
	Scheduler
	entries []*scheduled
	woken   []raftid.Group
}

var leaderNode = LivePeer{Node: 2, Process: 7}

// newSleepers puts groups 0 to count-1 to sleep. The last one has clients.
func newSleepers(t *testing.T, count int) *sleepers {
	t.Helper()
	s := &sleepers{}
	s.Tick([]LivePeer{leaderNode}, 0)
	for g := range raftid.Group(count) {
		r := &scheduled{group: g, member: (*Loop[any])(nil), wake: func() { s.woken = append(s.woken, g) }}
		s.add(r, false)
		if !s.sleep(r, sleepBasis{leader: leaderNode.Node, clients: int(g) == count-1}, s.currentEpoch()) {
			t.Fatalf("group %d may not sleep", g)
		}
		s.entries = append(s.entries, r)
	}
	return s
}

func TestFailoverOfSleepersIsLimitedAndPrefersClients(t *testing.T) {
	const count = 3 * maxFailovers
	s := newSleepers(t, count)
	s.NodeDown(leaderNode.Node)
	if len(s.woken) != maxFailovers || s.woken[0] != count-1 || !slices.IsSorted(s.woken[1:]) {
		t.Fatalf("woken = %v, want %d groups: the one with clients, and then the lowest", s.woken, maxFailovers)
	}
	for _, g := range s.woken {
		if gone := s.resume(s.entries[g]); gone != leaderNode.Node {
			t.Fatalf("group %d: resume() = %d, want the leader's node", g, gone)
		}
	}
	if s.elected(s.entries[0]); len(s.woken) != maxFailovers+1 {
		t.Fatalf("%d groups woken after one election, want one more than %d", len(s.woken), maxFailovers)
	}
	for range failoverTicks {
		s.Tick(nil, 0)
	}
	if len(s.woken) != 2*maxFailovers+1 {
		t.Errorf("%d groups woken after elections without a result, want %d", len(s.woken), 2*maxFailovers+1)
	}
}

func TestNewReplicasStartInTurn(t *testing.T) {
	s := newSleepers(t, 0)
	for g := range raftid.Group(maxStarts + 3) {
		r := &scheduled{group: g, member: (*Loop[any])(nil), wake: func() { s.woken = append(s.woken, g) }}
		if awake := s.add(r, true); awake != (g < maxStarts) {
			t.Fatalf("group %d: add() = %t, want only the first %d awake", g, awake, maxStarts)
		}
		s.entries = append(s.entries, r)
	}
	s.resume(s.entries[maxStarts]) // by a message
	if s.elected(s.entries[0]); !slices.Equal(s.woken, []raftid.Group{maxStarts + 1}) {
		t.Errorf("woken = %v after one election, want the first that still waits", s.woken)
	}
}

func TestSleepersNoticeRestartBetweenTwoTicks(t *testing.T) {
	s := newSleepers(t, 2)
	restarted := leaderNode
	restarted.Process++
	if s.Tick([]LivePeer{restarted}, 0); len(s.woken) != 2 {
		t.Errorf("woken = %v, want both groups", s.woken)
	}
}

func TestReturnOfLeaderEndsFailover(t *testing.T) {
	s := newSleepers(t, 2*maxFailovers)
	s.Tick(nil, 0)
	for range 2 * failoverTicks {
		s.Tick([]LivePeer{leaderNode}, 0)
	}
	if len(s.woken) != maxFailovers {
		t.Errorf("%d groups woken, want only the first %d", len(s.woken), maxFailovers)
	}
}

func TestReplicaDoesNotSleepOnOutdatedKnowledge(t *testing.T) {
	s := newSleepers(t, 1)
	r, epoch := s.entries[0], s.currentEpoch()
	s.resume(r)
	if s.Tick([]LivePeer{leaderNode}, DiskFull); s.sleep(r, sleepBasis{leader: leaderNode.Node}, epoch) {
		t.Error("the replica sleeps although a condition began after it had looked")
	}
	if s.NodeDown(leaderNode.Node); s.sleep(r, sleepBasis{leader: leaderNode.Node}, s.currentEpoch()) {
		t.Error("the replica sleeps although its leader's node is down")
	}
}

// The follower wakes when the node is back already, so it sleeps again without an election.
func TestSleeperFailsOverWhenLeaderDiesRightAfterAPause(t *testing.T) {
	s := newSleepers(t, 1)
	s.Tick(nil, 0)
	s.Tick([]LivePeer{leaderNode}, 0)
	if r := s.entries[0]; s.resume(r) != 0 || !s.sleep(r, sleepBasis{leader: leaderNode.Node}, s.currentEpoch()) {
		t.Fatal("the follower does not sleep again")
	}
	if s.NodeDown(leaderNode.Node); len(s.woken) != 2 {
		t.Errorf("woken = %v, want the group for the pause and for the exit", s.woken)
	}
}
