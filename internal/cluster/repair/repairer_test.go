package repair

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

func (n *fakeNode) newRepairer() *Repairer {
	return NewRepairer(RepairerConfig{
		Self: n.self, Logs: &n.logs, Faults: n.faults, Rebuilds: n.rebuilds, Leaders: n.leaders, View: n.cluster.View,
		Patcher:       NewPatcher(n.self, &n.logs, n, n.fatal),
		LocalReplicas: &localreplicas.Manager{}, // no replica is offline
	})
}

func TestTwoCorruptReplicasPatchEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		c.nodes[3].down.Store(true)
		pair := []*fakeNode{c.nodes[1], c.nodes[2]}
		for i, n := range pair {
			n.corrupt(2 * i) // a lender must also have the entry after the corrupt one
			n.scrubFor(scrubCheckInterval)
		}

		for _, n := range pair {
			r := n.newRepairer()
			runFor(t, faultInterval, r.Run)
			if stats := r.cfg.Patcher.Stats(); stats.PatchedRanges != 1 || n.faults.Of(group, c.id) != 0 {
				t.Errorf("node %d: %+v, want an intact log after one patch:\n%s", n.self, stats, &n.lines)
			}
		}
	})
}

func TestUnpatchableReplicaIsRebuiltOnlyFromAnIntactLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		n := c.nodes[1]
		n.corrupt(1)
		n.scrubFor(scrubCheckInterval)
		n.disk.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Path: ".log", Errno: syscall.EIO})

		r := n.newRepairer()
		wantRequest := func(when string, want bool) {
			t.Helper()
			runFor(t, time.Minute, r.Run)
			if reason := n.rebuilds.Reason(c.id); (reason != nil) != want {
				t.Fatalf("%s: reason to rebuild = %v:\n%s", when, reason, &n.lines)
			}
		}
		wantRequest("without a leader", false)

		n.learnLeader(2, 3)
		wantRequest("with an intact leader", true)

		n.leaders.SetFaults(2, leadertable.Faults{group: leadertable.Corrupt})
		wantRequest("once the leader is corrupt too", false)
	})
}
