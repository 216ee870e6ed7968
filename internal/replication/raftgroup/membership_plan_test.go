package raftgroup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// replicasOf parses the lists of replicas in this file. Each is named after its node, and a prime
// marks a later incarnation: "1 3 3'" has one replica on node 1, and two on node 3.
func replicasOf(list string) (ids []raftid.Replica) {
	for name := range strings.FieldsSeq(list) {
		ids = append(ids, raftid.Replica(name[0]-'0')<<32|raftid.Replica(len(name)))
	}
	return ids
}

var changeNames = map[raftpb.ConfChangeType]string{
	raftpb.ConfChangeAddNode:        "becomes voter",
	raftpb.ConfChangeAddLearnerNode: "becomes learner",
	raftpb.ConfChangeRemoveNode:     "is removed",
}

// Replica 1 leads.
func TestPlannerChoosesNextStep(t *testing.T) {
	for _, c := range []struct {
		name, voters, learners, wanted, observers, silent, lagging string
		minInSync                                                  int
		step                                                       string
	}{
		{name: "settled", voters: "1 2 3", learners: "4", wanted: "3 2 1", observers: "4"},
		{name: "removes before it adds", voters: "1 2 3", learners: "5", wanted: "1 2 4", step: "5 is removed"},
		{name: "adds as a learner", voters: "1 2 3", wanted: "1 2 4", step: "4 becomes learner"},
		{name: "waits for the learner", voters: "1 2 3", learners: "4", wanted: "1 4", lagging: "4"},
		{name: "exchanges", voters: "1 2 3", learners: "4", wanted: "1 2 4", step: "4 becomes voter, 3 becomes learner"},
		{name: "demotes the dead first", voters: "1 2 3", learners: "4 5", wanted: "1 4 5", silent: "3", lagging: "5", step: "4 becomes voter, 3 becomes learner"},
		{name: "demotes the leader last", voters: "1 2 3", learners: "4 5", wanted: "3 4 5", lagging: "5", step: "4 becomes voter, 2 becomes learner"},
		{name: "demotes the voter of the same node", voters: "1 2 3", learners: "3' 4", wanted: "1 3' 4", silent: "2 4", step: "3' becomes voter, 3 becomes learner"},
		{name: "one vote per node while growing", voters: "1 2 3", learners: "3' 4", wanted: "1 2 3' 4", silent: "3 4", step: "3' becomes voter, 3 becomes learner"},
		{name: "keeps its size until all have caught up", voters: "1 2 3", learners: "4 5", wanted: "4 5", lagging: "5", step: "4 becomes voter, 2 becomes learner"},
		{name: "shrinks", voters: "1 2 3", wanted: "2", step: "3 becomes learner, 1 becomes learner"},
		{name: "keeps a voter as an observer", voters: "1 2 3", wanted: "1 2", observers: "3", step: "3 becomes learner"},
		{name: "needs the old majority", voters: "1 2 3", learners: "4 5", wanted: "1 4 5", silent: "2 3"},
		{name: "needs the new majority", voters: "1 2 3", wanted: "1 2", lagging: "2"},
		{name: "keeps min.insync.replicas", voters: "1 2 3 4", wanted: "1 2 3", silent: "3", minInSync: 3},
		{name: "restores min.insync.replicas", voters: "1 2 3", learners: "4", wanted: "1 2 4", silent: "3", minInSync: 3, step: "4 becomes voter, 3 becomes learner"},
	} {
		judged := map[raftid.Replica]fitness{}
		for f, list := range []string{silent: c.silent, lagging: c.lagging, leading: "1"} {
			for _, id := range replicasOf(list) {
				judged[id] = fitness(f)
			}
		}
		p := planner{
			members: Membership{Voters: replicasOf(c.voters), Learners: replicasOf(c.learners)},
			target:  Target{Voters: replicasOf(c.wanted), Learners: replicasOf(c.observers)}, minInSync: c.minInSync,
			fitness: func(id uint64) fitness {
				if f, ok := judged[raftid.Replica(id)]; ok {
					return f
				}
				return current
			},
		}
		var step []string
		for _, change := range p.next().GetChanges() {
			id := change.GetNodeId()
			step = append(step, fmt.Sprintf("%d%s %s", nodeOf(id), strings.Repeat("'", int(uint32(id))-1), changeNames[change.GetType()]))
		}
		if got := strings.Join(step, ", "); got != c.step {
			t.Errorf("%s: step = %q, want %q", c.name, got, c.step)
		}
	}
}

// Replica 1 leads.
func TestStepsThatWaitForVerification(t *testing.T) {
	for _, c := range []struct{ name, voters, learners, wanted, verified, silent, awaited string }{
		{name: "shrinking", voters: "1 2 3", wanted: "2", verified: "1 3", awaited: "2"},
		{name: "both of two", voters: "1 2 3", wanted: "1 2", verified: "1", awaited: "1 2"},
		{name: "two of three are enough", voters: "1 2 3", learners: "4", wanted: "1 2 4", verified: "1 4"},
		{name: "a silent replica does not count", voters: "1 2 3", learners: "4", wanted: "1 2 4", verified: "1 2", silent: "2", awaited: "1 4"},
		{name: "the new only copy", voters: "1", learners: "2", wanted: "2", verified: "1", awaited: "2"},
		{name: "the source of an only copy", voters: "1", wanted: "2", awaited: "1"},
		{name: "adding to several voters", voters: "1 2", wanted: "1 3"},
		{name: "growing", voters: "1", learners: "2", wanted: "1 2"},
		{name: "canceling", voters: "1", learners: "2", wanted: "1"},
	} {
		p := planner{
			members: Membership{Voters: replicasOf(c.voters), Learners: replicasOf(c.learners)},
			target:  Target{Voters: replicasOf(c.wanted), Verify: true, Verified: replicasOf(c.verified)},
			fitness: func(id uint64) fitness {
				if slices.Contains(replicasOf(c.silent), raftid.Replica(id)) {
					return silent
				}
				return current
			},
		}
		if step := p.next(); step == nil || !slices.Equal(p.unverified(step), replicasOf(c.awaited)) {
			t.Errorf("%s: step %v waits for %x, want %q", c.name, step, p.unverified(step), c.awaited)
		}
	}
}

func TestInvalidTargetsAreRejected(t *testing.T) {
	for _, target := range []Target{
		{}, {Voters: replicasOf("1 1")}, {Voters: replicasOf("1 2"), Learners: replicasOf("1'")}, {Voters: replicasOf("0")},
	} {
		if target.check() == nil {
			t.Errorf("target %x was accepted", target.Voters)
		}
	}
}
