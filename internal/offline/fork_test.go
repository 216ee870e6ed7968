//go:build integration

package offline_test

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func forkNode(c *nodetest.Cluster, id int32, name string) (offline.ForkPlan, error) {
	return offline.Fork(nodetest.OfflineEnv(c.Disk(id), c.Boot(id)), nodetest.Config.Dir, name, func(offline.ForkPlan) error {
		return nil
	})
}

// Forked copies are a cluster of their own beside the original. They have its records, admit new
// disks, and show their own ID to clients and backups.
func TestForkRunsBesideTheOriginal(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		original := m.Node(1).ClusterID()
		if _, err := forkNode(m.Cluster, 1, "drill"); !errors.Is(err, datadir.ErrInUse) {
			t.Errorf("Fork of a running node = %v, want ErrInUse", err)
		}
		m.StopAll()
		drill := *m
		drill.Cluster = m.CopyTo("drill")
		defer drill.StopAll()
		m.StartAll()
		var forked string
		for _, nodeID := range []int32{1, 2, 3, 1} {
			plan, err := forkNode(drill.Cluster, nodeID, "drill")
			if err != nil || plan.To == original || forked != "" && plan.To != forked {
				t.Fatalf("Fork of node %d = %+v, %v, want the same new cluster for all", nodeID, plan, err)
			}
			forked = plan.To
		}
		m.Stop(2) // a copy that was not forked could take its place
		drill.Configure = func(cfg *node.Config) { cfg.ClusterID, cfg.Join = forked, cfg.Founders }
		drill.StartAll()
		drill.Write()
		drill.Stop(3)
		drill.ReturnEmpty(3)
		drill.Stop(1)
		drill.Write()
		nodetest.Advance(10 * time.Second)
		m.Restart(2)
		m.Write()

		n := drill.Node(3)
		chunk, err := n.ReadMetadata(t.Context(), adminapi.ReadMetadataArguments{})
		if err != nil {
			t.Fatal(err)
		}
		state, err := metadata.Parse(chunk.Data)
		if err != nil {
			t.Fatal(err)
		}
		id, _ := state.View().Cluster()
		if n.ClusterID() != forked || bootstrap.FormatClusterID(id) != forked {
			t.Errorf("cluster ID = %s, and %s for a backup, want %s", n.ClusterID(), bootstrap.FormatClusterID(id), forked)
		}
		log := adminapi.LogID{Cluster: id, Topic: m.ID.Topic}
		if r, err := n.DescribeLog(t.Context(), adminapi.DescribeLogArguments{LogID: log}); err != nil || r.Deleted {
			t.Errorf("a backup cannot read the fork: %+v, %v", r, err)
		}
		if found, err := offline.Inspect(nodetest.OfflineEnv(drill.Disk(1), 0), nodetest.Config.Dir); err != nil || found.Cluster != forked || len(found.Problems) > 0 {
			t.Errorf("Inspect = %+v, %v, want cluster %s without problems", found, err, forked)
		}
	})
}

// One forked copy is enough for a recovery, although the other nodes of the original are running.
func TestForkOfOneDirectoryIsRecovered(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.StopAll()
		drill := *m
		drill.Cluster = m.CopyTo("drill")
		defer drill.StopAll()
		m.StartAll()
		recoverBesideTLS := func() error {
			e := nodetest.OfflineEnv(drill.CopyOf(1), drill.Boot(1))
			e.Dial = func(context.Context, string) (net.Conn, error) { return nil, transport.ErrTLSRequired }
			_, err := offline.RecoverMetadata(t.Context(), e, nodetest.Config.Dir, []int32{2, 3}, func(offline.MetadataRecovery) error {
				return nil
			})
			return err
		}
		if err := recoverBesideTLS(); !errors.Is(err, metadata.ErrCannotRecover) {
			t.Errorf("recovery of an unforked copy beside nodes with TLS = %v, want ErrCannotRecover", err)
		}
		if _, err := forkNode(drill.Cluster, 1, "drill"); err != nil {
			t.Fatal(err)
		}
		nodetest.MustSucceed(t, recoverBesideTLS())
		drill.SetDisk(1, drill.Disk(1).(*memfs.FS).CrashClone(0, nil)) // the fork is durable
		drill.MustRecoverMetadata(1, 2, 3)
		drill.Restart(1)
		drill.RecoverOn(1, "payments forced on 1 from 1", 2, 3)
		drill.Write()
		nodetest.Advance(10 * time.Second)
		m.Write()

		// A client that learned the address of an original would go on with that cluster.
		if brokers := drill.Node(1).Brokers(); len(brokers) != 1 || brokers[0].ID != 1 {
			t.Errorf("brokers of the fork = %+v, want only node 1", brokers)
		}
		status, err := drill.Node(1).Admin.Status(t.Context(), adminapi.StatusArguments{})
		nodetest.MustSucceed(t, err)
		if nodes := status.Nodes; nodes[0].Address == "" || nodes[1].Address != "" {
			t.Errorf("nodes of the fork = %+v, want a client address only for node 1", nodes)
		}
		second := drill.Launch(memfs.New(), node.Config{PeerAddress: drill.Address(2), Join: drill.Addresses(1), NodeID: 2})
		second.WantNode(2)
		second.Stop()
		if brokers := drill.Node(1).Brokers(); len(brokers) != 2 || brokers[1].ID != 2 {
			t.Errorf("brokers after node 2 has run in the fork = %+v, want nodes 1 and 2", brokers)
		}
	})
}
