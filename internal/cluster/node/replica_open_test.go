package node_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A node that was down deletes the replica that it has lost meanwhile, and creates none that was
// only wanted for a while.
func TestReturningNodeFollowsMissedMoves(t *testing.T) {
	t.Parallel()
	for _, last := range [][]int32{{1, 2}, {1, 2, 3}} {
		t.Run(fmt.Sprint(last), func(t *testing.T) {
			nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
				awaitPlaced(m, 1, 2, 3)
				m.Stop(3)
				m.MoveTo(1, 2)
				awaitPlaced(m, 1, 2)
				m.MoveTo(1, 2, 3)
				padMetadata(t, m.Node(1))
				m.MoveTo(1, 2)
				awaitPlaced(m, 1, 2)
				m.MoveTo(last...)
				created := 0
				m.SetDisk(3, errfs.Wrap(m.Disk(3), nodetest.OnOp(func(op errfs.Op) {
					if op.Kind == errfs.OpMkdirAll && strings.Contains(op.Path, datadir.GroupName(m.Group)) {
						created++
					}
				})))
				m.Restart(3)
				awaitPlaced(m, last...)
				if m.Stop(3); created != len(last)-2 {
					t.Errorf("%d directories were created, want %d", created, len(last)-2)
				}
			})
		})
	}
}

// A rebuild waits for a majority of the others, and keeps the old files until the new replica
// votes.
func TestRebuildSetsReplicaAside(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Stop(3)
		var setAside atomic.Bool
		creating := make(chan struct{})
		m.SetDisk(3, errfs.Wrap(m.Disk(3), nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpRename && strings.HasSuffix(op.Path, datadir.GroupName(m.Group)) {
				setAside.Store(true)
			} else if op.Kind == errfs.OpCreate && strings.Contains(op.Path, datadir.GroupName(m.Group)) && setAside.Load() {
				<-creating
			}
		})))
		m.Restart(3)
		awaitPlaced(m, 1, 2, 3)
		n, old := m.Node(3), m.Node(3).Parts().LocalReplicas.ReplicaID(m.ID)
		m.Stop(2)
		nodetest.Advance(time.Second)
		n.RequestRebuild(m.ID, errors.New("test"))
		if nodetest.Advance(10 * time.Second); !m.Placement().Settled() || n.Parts().LocalReplicas.ReplicaID(m.ID) != old {
			t.Fatal("the replica was given up while another one was down")
		}
		m.Restart(2)
		nodetest.Eventually(t, "the directory is set aside", func() bool {
			return len(m.Dirs(3)) == 2 && n.Stats().ReplicasRebuilt == 1
		})
		if nodetest.Advance(10 * time.Second); len(m.Dirs(3)) != 2 || m.Placement().Settled() {
			t.Errorf("directories %v while the new replica cannot vote, want the old one too", m.Dirs(3))
		}
		close(creating)
		awaitPlaced(m, 1, 2, 3)
		if stats := n.Stats(); stats.ReplicasRebuilt != 1 || n.MissingRedundancy() != "" {
			t.Errorf("rebuilt = %d, missing redundancy %q, want 1 and none", stats.ReplicasRebuilt, n.MissingRedundancy())
		}
	})
}

// awaitPlaced is AwaitSettled, and also checks each node's replica ID and its count of replicas.
func awaitPlaced(m *nodetest.MovingPartition, nodes ...int32) {
	m.T.Helper()
	m.AwaitSettled(nodes...)

	placement := m.Placement()
	for _, n := range m.All() {
		if n == nil {
			continue
		}

		id, _ := placement.On(n.NodeID())
		available := n.PartitionsMax(n.NodeID()) - min(int(id), 1)
		nodetest.Eventually(m.T, fmt.Sprintf("node %d has placed replica %x", n.NodeID(), id), func() bool {
			return n.Parts().LocalReplicas.ReplicaID(m.ID) == id && n.Parts().Limit.Available() == available
		})
	}
}
