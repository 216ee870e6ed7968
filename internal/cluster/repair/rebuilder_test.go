package repair

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/leadertable"
)

func TestRebuildNeedsAMajorityOfOthersWithAnIntactOne(t *testing.T) {
	for name, test := range map[string]struct {
		inSync, corrupt, down []int32
		granted               bool
	}{
		"both others intact":  {inSync: []int32{2, 3}, granted: true},
		"one other corrupt":   {inSync: []int32{2, 3}, corrupt: []int32{3}, granted: true},
		"both others corrupt": {inSync: []int32{2, 3}, corrupt: []int32{2, 3}},
		"one other behind":    {inSync: []int32{2, 1}},
		"one other down":      {inSync: []int32{2, 1, 3}, down: []int32{3}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t)
			n := c.nodes[1]
			n.learnLeader(test.inSync...)
			for _, node := range test.corrupt {
				n.leaders.SetFaults(uint32(node), leadertable.Faults{group: leadertable.Corrupt})
			}
			for _, node := range test.down {
				c.nodes[node].down.Store(true)
			}

			n.rebuilds.Request(c.id, ErrDiverged)
			runFor(t, 3*RebuildInterval, n.rebuilds.Run)

			placement, _ := c.View().Placement(c.id)
			if granted := slices.Contains(placement.Lost, n.replica); granted != test.granted {
				t.Errorf("%s: granted = %t, want %t", name, granted, test.granted)
			}
			if n.lines.Lines("level=WARN") != 1 {
				t.Errorf("%s: want one warning:\n%s", name, &n.lines)
			}
		})
	}
}
