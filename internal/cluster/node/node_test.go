package node_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }

func TestSingleNodeKeepsStateAcrossRestarts(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	n := nodetest.Open(t, fs, 1)
	cluster := n.ClusterID()
	if len(cluster) != 22 || n.NodeID() != 1 {
		t.Fatalf("cluster %q node %d", cluster, n.NodeID())
	}
	topic := nodetest.Create(t, n, "payments", 3)
	first, err := n.ProducerIDFor(t.Context(), security.Anonymous)
	if err != nil {
		t.Fatal(err)
	}
	if first>>32 < 1 || first>>32 > metadata.FirstProducerIDBlockMax {
		t.Fatalf("first producer id %x", first)
	}
	for i := range batch.Sequence(7) {
		if a := nodetest.Produce(t, n, topic, first, i); a.Err != nil || a.Base != batch.Offset(i) {
			t.Fatalf("batch %d: %+v", i, a)
		}
	}
	nodetest.Close(t, n)

	for restart := range batch.ProducerID(3) {
		n = nodetest.Open(t, fs, 1)
		if n.ClusterID() != cluster {
			t.Fatal("cluster ID changed after a restart")
		}
		again, ok := n.Topics().ByName("payments")
		if !ok || again.ID != topic.ID || len(again.Partitions) != 3 {
			t.Fatalf("topic after a restart: %+v", again)
		}
		for i := batch.Sequence(2); i < 7; i++ {
			if a := nodetest.Produce(t, n, again, first, i); a.Err != nil || a.Base != batch.Offset(i) {
				t.Fatalf("retry of batch %d after restart %d: %+v", i, restart, a)
			}
		}
		id, err := n.ProducerIDFor(t.Context(), security.Anonymous)
		if err != nil || id>>32 != first>>32+restart+1 {
			t.Fatalf("producer id %x after restart %d, %v; the first was %x", id, restart, err, first)
		}
		nodetest.Close(t, n)
	}
}

func TestCreateTopicRejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	nodetest.Create(t, n, "there", 1)
	for _, c := range []struct {
		name        string
		partitions  int32
		replication int16
		want        error
	}{
		{"there", 1, 1, metadata.ErrTopicExists},
		{"a b", 1, 1, metadata.ErrInvalidName},
		{"__consumer_offsets", 50, 1, metadata.ErrInvalidName},
		{"zero", 0, 1, metadata.ErrInvalidPartitions},
		{"many", metadata.PartitionsPerTopicMax + 1, 1, metadata.ErrInvalidPartitions},
		{"three", 1, 3, metadata.ErrInvalidReplication},
	} {
		for _, validateOnly := range []bool{false, true} {
			if _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: c.name, Partitions: c.partitions, Replication: c.replication}, validateOnly); !errors.Is(err, c.want) {
				t.Errorf("create %s: %v, want %v", c.name, err, c.want)
			}
		}
	}
	if _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "dry", Partitions: 2, Replication: -1}, true); err != nil {
		t.Error(err)
	}
	if len(n.Topics().All()) != 1 {
		t.Errorf("topics = %v, want one", n.Topics().All())
	}
}

func TestConcurrentCreatesSucceedOnce(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	var created atomic.Int32
	var all sync.WaitGroup
	for range 32 {
		all.Go(func() {
			switch _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "one", Partitions: 4, Replication: 1}, false); {
			case err == nil:
				created.Add(1)
			case !errors.Is(err, metadata.ErrTopicExists):
				t.Error(err)
			}
		})
	}
	all.Wait()
	if created.Load() != 1 {
		t.Fatalf("CreateTopic succeeded %d times, want once", created.Load())
	}
}

func TestSecondProcessFailsWithErrInUse(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	n := nodetest.Open(t, fs, 1)
	defer nodetest.Close(t, n)
	var changes atomic.Int32
	watched := errfs.Wrap(fs, nodetest.OnOp(func(op errfs.Op) {
		switch op.Kind {
		case errfs.OpMkdirAll, errfs.OpLock, errfs.OpOpen:
		default:
			changes.Add(1)
		}
	}))
	if _, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, watched, 1), nodetest.Config); !errors.Is(err, datadir.ErrInUse) {
		t.Fatalf("second Open = %v, want ErrInUse", err)
	}
	if changes.Load() != 0 {
		t.Fatal("the second process touched the directory")
	}
}

func TestLostStateFileIsCorruption(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	nodetest.Close(t, nodetest.Open(t, fs, 1))
	names, err := fs.List(nodetest.Config.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, "state-") {
			if err := fs.Remove(nodetest.Config.Dir + "/" + name); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 1), nodetest.Config); !errors.Is(err, datadir.ErrCorrupt) {
		t.Fatalf("Open without a state file = %v, want ErrCorrupt", err)
	}
}

func TestOpenWithCanceledContext(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := nodetest.TryOpen(ctx, nodetest.Env(t, memfs.New(), 1), nodetest.Config); !errors.Is(err, context.Canceled) {
		t.Fatalf("Open = %v, want context.Canceled", err)
	}
}
