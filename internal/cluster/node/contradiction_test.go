package node

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Node 2 is put back to an older state while node 1, which alone has the later records, is down. It
// elects node 3, which has missed them. Node 1 keeps them however it has ended and however often it
// restarts, and the command that it names brings them back.
func TestIntactNodeKeepsRecordsThatARestoredOneOutvoted(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*testCluster, int){"stopped": (*testCluster).stop, "killed": (*testCluster).kill} {
		t.Run(name, func(t *testing.T) {
			withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
				advance(time.Second)
				m.stop(2)
				advance(5 * time.Second)
				older := m.copyOf(1)
				for range 5 {
					m.write()
				}
				advance(peers.SaveInterval + 3*time.Second)
				end(m.testCluster, 0)
				m.stop(1)

				m.fs[1] = older
				behind := m.launchFounder(2)
				fatal := m.mustStartAt(1, m.founders[1])
				m.set(2, behind.wantNode(3))
				m.leader(m.topic(), 0)
				m.restart(0)
				wantRejected(t, awaitFatal(t, fatal), standing.ErrRestored, "empty this one")
				m.stop(1)
				for range 2 {
					var offline error
					eventually(t, "the intact replica goes offline", func() bool {
						p, _ := m.nodes[0].Partition(m.id.Topic, 0)
						offline = p.Status().Offline
						return offline != nil
					})
					wantErrorText(t, offline, raftgroup.ErrContradicted, "oncemq cluster recover")
					m.kill(0)
					m.restart(0)
				}

				m.stopAll()
				m.mustRecoverMetadata(0, 2, 3)
				m.restart(0)
				m.recoverOn(0, "payments forced on 1 from 6", 2, 3)
				m.returnEmpty(1, 2)
				m.write()
			})
		})
	}
}
