package metadata

import (
	"reflect"
	"slices"
	"testing"
)

// Replicas, Raft groups and producer ID blocks of lost entries are neither issued again nor
// deleted.
func TestResetSkipsWhatLostEntriesMayHaveIssued(t *testing.T) {
	c := newTestCluster(t, 3)
	id := c.create("payments", 1, 2, 3)
	lostReplica, lostGroup := ReplicaID(1, c.view.nextIncarnation), c.nextGroup
	lostBlock := c.view.NextProducerIDBlock()
	c.rejected(&ResetMetadata{Forced: Forced{Replica: ReplicaID(2, 1)}, Lost: []int32{2, 3}}, ErrCannotRecover, "surviving")
	c.ok(&ResetMetadata{Forced: Forced{Replica: ReplicaID(1, 1), Term: 2, Index: 9}, Lost: []int32{2, 3}})
	next := c.create("next", 1)
	restored, err := Parse(c.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	v := restored.View()
	if v.Tombstoned(id, lostReplica) || v.GroupDeleted(lostGroup) {
		t.Errorf("replica %x or Raft group %d of the lost entries may be deleted", lostReplica, lostGroup)
	}
	if topic, _ := v.ByID(next.Topic); topic.Partitions[0].Group != lostGroup+counterJump {
		t.Errorf("next Raft group = %d, want %d", topic.Partitions[0].Group, lostGroup+counterJump)
	}
	if block := v.NextProducerIDBlock(); block != lostBlock+counterJump {
		t.Errorf("next producer ID block = %d, want %d", block, lostBlock+counterJump)
	}
	if replica, _ := c.placement(id).On(2); IncarnationOf(replica) < IncarnationOf(lostReplica)+counterJump {
		t.Errorf("new replica %x may have the ID of one that the lost entries issued from %x on", replica, lostReplica)
	}
	c.wantNodes(c.placement(MetadataGroup).Voters, 1)
	c.wantNodes(c.placement(MetadataGroup).Wanted, 1, 2, 3)
}

// Of two operators who choose different survivors, the second changes nothing.
func TestForceNeedsCurrentRevision(t *testing.T) {
	c := newTestCluster(t, 5)
	id := c.create("payments", 1, 2, 3, 4)
	c.ok(&RetireDisks{Nodes: []int32{3, 4}})
	c.rejected(c.replaceDisk(3), ErrMajorityAtRisk, "has not finished")
	force := func(node int32) *Force {
		return &Force{Survivors: []Survivor{{PartitionID: id, Revision: c.placement(id).Revision, Node: node}}, Finished: []int32{3, 4}}
	}
	c.rejected(force(3), ErrConflict, "run the command again")
	first, second := force(1), force(2)
	c.ok(first)
	c.rejected(second, ErrConflict, "run the command again")
	c.wantNodes(c.placement(id).Voters, 1)
	c.ok(c.replaceDisk(3, 4))
	c.ok(c.wantedReport(id))
	if p := c.placement(id); p.Forced != (Forced{}) || !c.view.Tombstoned(id, ReplicaID(2, 1)) {
		t.Errorf("placement = %+v, want the recovery to have ended", p)
	}
}

// A command that is delayed or repeated must spare a disk that was admitted after it was built,
// because that disk may hold acknowledged records.
func TestRetireDisksSparesNewerDisk(t *testing.T) {
	for name, overtake := range map[string]func(*testCluster, *RetireDisks){
		"delayed": func(*testCluster, *RetireDisks) {},
		"repeated": func(c *testCluster, retire *RetireDisks) {
			c.ok(retire)
			c.ok(retire)
			c.ok(&Force{Finished: retire.Nodes})
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t, 5)
			c.ok(&Finalize{Version: Version3})
			c.create("payments", 1, 2, 3, 4, 5)
			retire := c.View().RetireDisks(4, 5)
			overtake(c, retire)
			c.ok(c.replaceDisk(5))
			before := slices.Clone(c.View().Nodes())
			c.rejected(retire, ErrConflict, "node 5 has been given a new disk")
			if after := c.View().Nodes(); !reflect.DeepEqual(after, before) {
				t.Errorf("nodes = %+v, want %+v", after, before)
			}
			c.ok(c.View().RetireDisks(4, 5))
		})
	}
}

func TestRetireDisksNeedsVersion3ToNameADisk(t *testing.T) {
	c := newTestCluster(t, 3)
	if got := MinVersion(c.View().RetireDisks(3)); got != Version3 {
		t.Errorf("MinVersion of a command that names a disk = %d, want 3", got)
	}
}
