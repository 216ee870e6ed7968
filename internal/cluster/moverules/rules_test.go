package moverules

import (
	"reflect"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

type ids = []raftid.Replica

func TestOnlyReadyLeaderBegins(t *testing.T) {
	if _, ok := Begin(metadata.MetadataGroup, raftgroup.Leadership{Leader: 1, Term: 2}); ok {
		t.Error("a leader that is not ready begins a round")
	}
}

// A proof costs an entry, so it is requested only while the metadata has something to learn.
func TestPlanProvesOnlyOutdatedRecords(t *testing.T) {
	round, _ := Begin(metadata.MetadataGroup, raftgroup.Leadership{Term: 7, Ready: true})
	for name, c := range map[string]struct {
		placement  metadata.Placement
		members    raftgroup.Membership
		due, prove bool
	}{
		"settled": {
			placement: metadata.Placement{Wanted: ids{1}, Voters: ids{1}},
			members:   raftgroup.Membership{Voters: ids{1}},
		},
		"canceled before any step": {
			placement: metadata.Placement{Wanted: ids{1}, Voters: ids{1}, Revision: 2},
			members:   raftgroup.Membership{Voters: ids{1}}, due: true, prove: true,
		},
		"learner is catching up": {
			placement: metadata.Placement{Wanted: ids{2}, Voters: ids{1}, Learners: ids{2}, Revision: 1, Reported: 1},
			members:   raftgroup.Membership{Voters: ids{1}, Learners: ids{2}}, due: true,
		},
		"learner was promoted": {
			placement: metadata.Placement{Wanted: ids{1, 2}, Voters: ids{1}, Learners: ids{2}, Revision: 1, Reported: 1},
			members:   raftgroup.Membership{Voters: ids{1, 2}}, due: true, prove: true,
		},
	} {
		step, due := round.Plan(c.placement, c.members)
		if due != c.due || step.Prove != c.prove || due && step.Term != 7 {
			t.Errorf("%s: step %+v, due %t, want due %t and prove %t in term 7", name, step, due, c.due, c.prove)
		}
	}
}

// The metadata ignores a report with a lower index than the last, and accept-loss truncates the log.
func TestReportAfterTruncationIsNewerThanTheLast(t *testing.T) {
	round, _ := Begin(metadata.MetadataGroup, raftgroup.Leadership{Term: 7, Ready: true})
	step, _ := round.Plan(metadata.Placement{Wanted: ids{2}, Voters: ids{1}, Index: 5000}, raftgroup.Membership{})
	if got, _ := step.Report(raftgroup.Reconciled{Proven: true, Membership: raftgroup.Membership{Voters: ids{1}, Index: 9}}); got.Index <= 5000 {
		t.Errorf("index = %d, want one above 5000", got.Index)
	}
}

func TestReportNeedsProofOutsideJointConfiguration(t *testing.T) {
	group := metadata.PartitionID{Topic: metadata.ID{1}, Partition: 3}
	round, _ := Begin(group, raftgroup.Leadership{Term: 7, Ready: true})
	step, _ := round.Plan(metadata.Placement{Wanted: ids{2}, Voters: ids{1}, Revision: 4}, raftgroup.Membership{})
	members := raftgroup.Membership{Voters: ids{2}, Learners: ids{1}, Index: 9}
	want := metadata.Report{PartitionID: group, Revision: 4, Index: 9, Voters: ids{2}, Learners: ids{1}}
	if got, ok := step.Report(raftgroup.Reconciled{Proven: true, Membership: members}); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("report = %+v, %t, want %+v", got, ok, want)
	}
	if _, ok := step.Report(raftgroup.Reconciled{Stepped: true, Membership: members}); ok {
		t.Error("a membership without proof is reported")
	}
	members.Outgoing = ids{1}
	if _, ok := step.Report(raftgroup.Reconciled{Proven: true, Membership: members}); ok {
		t.Error("a joint configuration is reported")
	}
}
