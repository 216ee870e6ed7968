package repair

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/replication/partition"
)

func TestOnlyAReplicaThatAMajorityContradictsIsRebuilt(t *testing.T) {
	for name, test := range map[string]struct {
		checksums [3]uint64 // node 1 leads
		rebuilt   int32
	}{
		"all agree":          {[3]uint64{1, 1, 1}, 0},
		"a follower differs": {[3]uint64{1, 1, 2}, 3},
		"the leader differs": {[3]uint64{1, 2, 2}, 1},
		"all differ":         {[3]uint64{1, 2, 3}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t)
			for node, n := range c.nodes {
				n.status.ChecksumComparison = partition.ChecksumComparison{Offset: 3, Leader: 1, Own: test.checksums[node-1]}
			}

			runFor(t, 2*ChecksumComparisonInterval, c.nodes[1].comparer.Run, c.nodes[2].comparer.Run, c.nodes[3].comparer.Run)
			for node, n := range c.nodes {
				if reason := n.rebuilds.Reason(c.id); errors.Is(reason, ErrDiverged) != (node == test.rebuilt) {
					t.Errorf("%s: reason to rebuild node %d = %v", name, node, reason)
				}
			}
		})
	}
}
