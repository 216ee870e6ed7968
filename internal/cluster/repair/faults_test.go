package repair

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

func TestVerdictFollowsTheStatus(t *testing.T) {
	c := newFakeCluster(t)
	n := c.nodes[1]
	for want, status := range map[leadertable.Fault]partition.Status{
		0:                   {},
		leadertable.Offline: {Offline: partition.ErrDiskFull},
		leadertable.Offline | leadertable.Corrupt: {Offline: datadir.ErrCorrupt},
		leadertable.Incomplete:                    {LostEntries: true},
	} {
		n.status = status
		if got := n.faults.Of(group, c.id); got != want {
			t.Errorf("offline %v, lost entries %t: fault = %v, want %v", status.Offline, status.LostEntries, got, want)
		}
	}
}

func TestPeersKnowAFaultUntilItsReplicaLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		n, peer := c.nodes[1], c.nodes[2]
		wantAfter := func(d time.Duration, want leadertable.Fault) {
			t.Helper()
			runFor(t, d, n.faults.RunReports)
			if got := peer.leaders.Fault(1, group); got != want {
				t.Fatalf("the peer knows fault %v, want %v", got, want)
			}
		}

		peer.down.Store(true)
		n.status.LostEntries = true
		n.faults.Add(n.stored().suspect())
		wantAfter(faultInterval, 0)

		peer.down.Store(false)
		wantAfter(faultInterval, leadertable.Incomplete)

		// The peer takes node 1 for down, and node 1 does not notice.
		peer.leaders.NodeDown(1)
		wantAfter(faultResendInterval, leadertable.Incomplete)

		n.replica = 0
		wantAfter(faultInterval, 0)
	})
}
