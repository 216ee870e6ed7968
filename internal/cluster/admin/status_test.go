package admin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// A drain waits for the leaders that are not sole leaders, so exactly those must be able to move.
func TestSoleLeaders(t *testing.T) {
	drained := &adminapi.Node{State: adminapi.NodeDrained}
	nodes := map[int32]*adminapi.Node{
		1: drained, 2: {State: adminapi.NodeDrained}, 3: {State: adminapi.NodeDecommissioning}, 4: {State: adminapi.NodeActive},
	}
	for _, x := range []struct {
		replicas      []int32
		leader        int32
		leaders, sole int
	}{
		{[]int32{1}, 1, 1, 1},
		{[]int32{1, 2, 3}, 1, 1, 1},
		{[]int32{1, 2, 4}, 1, 1, 0},
		{[]int32{1, 2}, 2, 0, 0},
		{[]int32{1}, -1, 0, 0},
	} {
		drained.Leaders, drained.SoleLeaders = 0, 0
		countReplicas(nodes, metadata.Partition{Replicas: x.replicas}, x.leader)
		if drained.Leaders != x.leaders || drained.SoleLeaders != x.sole {
			t.Errorf("%+v: %d leaders and %d sole leaders", x, drained.Leaders, drained.SoleLeaders)
		}
	}
}

func TestStatusOfMovingPartitions(t *testing.T) {
	ids := func(nodes ...int32) (replicas []raftid.Replica) {
		for _, node := range nodes {
			replicas = append(replicas, metadata.ReplicaID(node, 1))
		}
		return replicas
	}
	moving := func(group uint64, wanted ...int32) metadata.Partition {
		return metadata.Partition{Group: group}.WithPlacement(metadata.Placement{Wanted: ids(wanted...), Revision: 1, Voters: ids(1, 2), Live: ids(append(wanted, 1, 2)...)})
	}
	topic := &metadata.Topic{Name: "t", Partitions: []metadata.Partition{
		moving(1, 1, 2, 3), moving(2, 1, 4), moving(3, 1), {Replicas: []int32{1, 2}}, {Replicas: []int32{1, 2}}, {Replicas: []int32{1, 2}},
	}}
	leadership := func(p *metadata.Partition) leadertable.Leadership {
		l := leadertable.Leadership{Leader: 1, Ready: true, InSync: []int32{1, 2}}
		switch p {
		case &topic.Partitions[3]:
			l.Corrupt = []int32{2}
		case &topic.Partitions[4]:
			l.Leader, l.Ready = -1, false
		}
		return l
	}
	reports := nodeReports{1: {BytesLeft: map[raftid.Group]int64{1: 10, 2: 5}}, 2: {}, 3: {}}
	want := []string{
		"6 partitions, 1 leaderless, 1 under-replicated, 3 moving",
		"t/4 +[] -[] waits for an election",
		"t/3 +[] -[] waits for the repair of corrupt data on node 2",
		"t/0 +[3] -[] waits for node 3 to catch up",
		"t/1 +[4] -[2] waits for node 4 to come up",
		"t/2 +[] -[2] waits for the verification of the replicas that stay",
	}
	for _, limit := range []int{0, 3, 5} {
		s := adminapi.Status{Nodes: []adminapi.Node{{ID: 1}, {ID: 4}}}
		addPartitions(&s, []*metadata.Topic{topic}, leadership, reports, limit)
		if got := summarizeStatus(s); got != strings.Join(want[:1+limit], "\n") {
			t.Errorf("limit %d: status =\n%s", limit, got)
		}
		if s.BytesLeft != 15 || s.Affected != 5 || s.Nodes[0].Leaders != 5 || s.Nodes[0].Replicas != 6 || s.Nodes[1].Replicas != 1 {
			t.Errorf("limit %d: unexpected counts in %+v", limit, s)
		}
	}
}

func TestPartitionDetailsTellARebuildFromAMove(t *testing.T) {
	id := metadata.ReplicaID
	p := metadata.Partition{Group: 1}.WithPlacement(metadata.Placement{
		Voters: []raftid.Replica{id(1, 0), id(2, 0)}, Wanted: []raftid.Replica{id(1, 0), id(2, 1), id(3, 1)}, Revision: 1,
		Live: []raftid.Replica{id(1, 0), id(2, 0), id(2, 1), id(3, 1)}, Lost: []raftid.Replica{id(2, 0)},
	})
	known := leadertable.Leadership{Leader: 1, Ready: true, InSync: []int32{1}, Corrupt: []int32{2}}
	for reported, want := range map[int64]int64{40: 40, 5: 10} { // retention may have shrunk the log
		reports := nodeReports{1: {BytesLeft: map[raftid.Group]int64{1: 10}, BytesTotal: map[raftid.Group]int64{1: reported}}}
		row := describePartition(p, known, reports)
		if got := fmt.Sprint(row.Adding, row.Rebuilding, row.Corrupt, *row.BytesTotal); got != fmt.Sprint("[2 3] [2] [2] ", want) {
			t.Errorf("adding, rebuilding, corrupt and total = %s, want [2 3] [2] [2] %d", got, want)
		}
	}
}

func summarizeStatus(s adminapi.Status) string {
	text := fmt.Sprintf("%d partitions, %d leaderless, %d under-replicated, %d moving", s.PartitionCount, s.Leaderless, s.UnderReplicated, s.Moving)
	for _, p := range s.Partitions {
		text += fmt.Sprintf("\n%s/%d +%v -%v waits for %s", p.Topic, p.Partition, p.Adding, p.Removing, p.WaitsFor)
	}
	return text
}
