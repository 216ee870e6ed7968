package metadata

import "testing"

// An ordinary topic always waits for min.insync.replicas, and an internal one as soon as a second
// disk can take a replica.
func TestMinISRCapWhileGrowingBack(t *testing.T) {
	for name, want := range map[string]struct{ alone, withSecondDisk int }{
		"payments": {3, 3}, OffsetsTopic: {1, 2}, TransactionsTopic: {1, 2},
	} {
		c := newTestCluster(t, 3)
		id := c.create(name, 1, 2, 3)
		wantCap := func(when string, want int) {
			t.Helper()
			if got := c.View().MinISRCap(id.Topic, c.placement(id)); got != want {
				t.Errorf("%s, %s: MinISRCap = %d, want %d", name, when, got, want)
			}
		}
		wantCap("healthy", 0)

		c.ok(&RetireDisks{Nodes: []int32{2, 3}})
		c.ok(&Force{Survivors: []Survivor{{PartitionID: id, Revision: c.placement(id).Revision, Node: 1}}, Finished: []int32{2, 3}})
		wantCap("recovered", want.alone)

		c.ok(c.replaceDisk(2))
		wantCap("a lost node has returned", want.withSecondDisk)

		restored, err := c.Restored(c.newID(), c.newID(), 1)
		must(t, err)
		c.State = restored
		wantCap("restored", want.alone)

		c.ok(c.move(id, 1, c.join()))
		wantCap("the first copy has begun", want.withSecondDisk)
	}
}
