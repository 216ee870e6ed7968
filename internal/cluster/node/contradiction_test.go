//go:build integration

package node_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Node 2 is put back to an older state while node 1, which alone has the later records, is down. It
// elects node 3, which has missed them. Node 1 keeps them however it has ended and however often it
// restarts, and the command that it names brings them back.
func TestIntactNodeKeepsRecordsThatARestoredOneOutvoted(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*nodetest.Cluster, int32){"stopped": (*nodetest.Cluster).Stop, "killed": (*nodetest.Cluster).Kill} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
				nodetest.Advance(time.Second)
				m.Stop(3)
				nodetest.Advance(5 * time.Second)
				older := m.CopyOf(2)
				for range 5 {
					m.Write()
				}
				nodetest.Advance(peers.SaveInterval + 3*time.Second)
				end(m.Cluster, 1)
				m.Stop(2)

				m.SetDisk(2, older)
				behind := m.LaunchFounder(3)
				fatal := m.MustStartAt(2, m.Address(2))
				m.Set(3, behind.WantNode(3))
				m.Leader(m.Topic(), 0)
				m.Restart(1)
				wantRejected(t, awaitFatal(t, fatal), identityrules.ErrRestored, "empty this one")
				m.Stop(2)
				for range 2 {
					var offline error
					nodetest.Eventually(t, "the intact replica goes offline", func() bool {
						p, _ := m.Node(1).Partition(m.ID.Topic, 0)
						offline = p.Status().Offline
						return offline != nil
					})
					nodetest.WantErrorText(t, offline, raftgroup.ErrContradicted, "oncemq cluster recover")
					m.Kill(1)
					m.Restart(1)
				}

				m.StopAll()
				m.MustRecoverMetadata(1, 2, 3)
				m.Restart(1)
				m.RecoverOn(1, "payments forced on 1 from 6", 2, 3)
				m.ReturnEmpty(2, 3)
				m.Write()
			})
		})
	}
}
