package node

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func (c *testCluster) fork(i int, name string) (offline.ForkPlan, error) {
	return offline.Fork(offlineEnv(c.fs[i], c.boots[i]), config.Dir, name, func(offline.ForkPlan) error { return nil })
}

// Forked copies are a cluster of their own beside the original. They have its records, admit new
// disks, and show their own ID to clients and backups.
func TestForkRunsBesideTheOriginal(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		original := m.nodes[0].ClusterID()
		if _, err := m.fork(0, "drill"); !errors.Is(err, datadir.ErrInUse) {
			t.Errorf("Fork of a running node = %v, want ErrInUse", err)
		}
		m.stopAll()
		drill := *m
		drill.testCluster = m.copyTo("drill")
		defer drill.stopAll()
		m.startAll()
		var forked string
		for _, i := range []int{0, 1, 2, 0} {
			plan, err := drill.fork(i, "drill")
			if err != nil || plan.To == original || forked != "" && plan.To != forked {
				t.Fatalf("Fork of node %d = %+v, %v, want the same new cluster for all", i+1, plan, err)
			}
			forked = plan.To
		}
		m.stop(1) // a copy that was not forked could take its place
		drill.configure = func(cfg *Config) { cfg.ClusterID, cfg.Join = forked, cfg.Founders }
		drill.startAll()
		drill.write()
		drill.stop(2)
		drill.returnEmpty(2)
		drill.stop(0)
		drill.write()
		advance(10 * time.Second)
		m.restart(1)
		m.write()

		n := drill.nodes[2]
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
		if _, err := n.findLog(t.Context(), adminapi.LogID{Cluster: id, Topic: m.id.Topic}); err != nil {
			t.Errorf("a backup cannot read the fork: %v", err)
		}
		if found, err := offline.Inspect(offlineEnv(drill.fs[0], 0), config.Dir); err != nil || found.Cluster != forked || len(found.Problems) > 0 {
			t.Errorf("Inspect = %+v, %v, want cluster %s without problems", found, err, forked)
		}
	})
}

// One forked copy is enough for a recovery, although the other nodes of the original are running.
func TestForkOfOneDirectoryIsRecovered(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.stopAll()
		drill := *m
		drill.testCluster = m.copyTo("drill")
		defer drill.stopAll()
		m.startAll()
		recoverBesideTLS := func() error {
			e := offlineEnv(drill.copyOf(0), drill.boots[0])
			e.Dial = func(context.Context, string) (net.Conn, error) { return nil, transport.ErrTLSRequired }
			_, err := offline.RecoverMetadata(t.Context(), e, config.Dir, []int32{2, 3}, func(offline.MetadataRecovery) error { return nil })
			return err
		}
		if err := recoverBesideTLS(); !errors.Is(err, metadata.ErrCannotRecover) {
			t.Errorf("recovery of an unforked copy beside nodes with TLS = %v, want ErrCannotRecover", err)
		}
		if _, err := drill.fork(0, "drill"); err != nil {
			t.Fatal(err)
		}
		mustSucceed(t, recoverBesideTLS())
		drill.fs[0] = drill.fs[0].(*memfs.FS).CrashClone(0, nil) // the fork is durable
		drill.mustRecoverMetadata(0, 2, 3)
		drill.restart(0)
		drill.recoverOn(0, "payments forced on 1 from 1", 2, 3)
		drill.write()
		advance(10 * time.Second)
		m.write()

		// A client that learned the address of an original would go on with that cluster.
		if brokers := drill.nodes[0].Brokers(); len(brokers) != 1 || brokers[0].ID != 1 {
			t.Errorf("brokers of the fork = %+v, want only node 1", brokers)
		}
		status, err := adminOf(drill.nodes[0]).Status(t.Context(), adminapi.StatusArguments{})
		mustSucceed(t, err)
		if nodes := status.Nodes; nodes[0].Address == "" || nodes[1].Address != "" {
			t.Errorf("nodes of the fork = %+v, want a client address only for node 1", nodes)
		}
		second := drill.launch(memfs.New(), Config{PeerAddress: drill.founders[1], Join: drill.founders[:1], NodeID: 2})
		second.wantNode(2)
		second.stop()
		if brokers := drill.nodes[0].Brokers(); len(brokers) != 2 || brokers[1].ID != 2 {
			t.Errorf("brokers after node 2 has run in the fork = %+v, want nodes 1 and 2", brokers)
		}
	})
}

// Each Metadata request asks whether the cluster is a fork, which must not wait for a slow disk.
func TestClusterIDIsKnownWhileIdentityIsWritten(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 1, atVersion1)
		defer c.stopAll()
		c.stop(0)
		var armed atomic.Bool
		writing, release := make(chan struct{}), make(chan struct{})
		c.fs[0] = errfs.Wrap(c.fs[0], onOp(func(op errfs.Op) {
			if op.Kind == errfs.OpWrite && strings.Contains(op.Path, "identity") && armed.Swap(false) {
				close(writing)
				<-release
			}
		}))
		c.mustRestart(0)
		armed.Store(true)
		var all sync.WaitGroup
		defer all.Wait()
		defer close(release)
		all.Go(func() {
			if err := c.nodes[0].finalizeIdentity(metadata.VersionMax); err != nil {
				t.Error(err)
			}
		})
		<-writing
		var known atomic.Bool
		all.Go(func() { known.Store(c.nodes[0].ClusterID() != "" && len(c.nodes[0].Brokers()) == 1) })
		eventually(t, "the cluster ID and the brokers", known.Load)
	})
}
