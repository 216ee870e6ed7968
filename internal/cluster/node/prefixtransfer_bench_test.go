package node_test

import (
	"crypto/rand"
	"fmt"
	"math"
	"net"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// openOnLoopback opens a node on the real disk and network, without a catch-up throttle.
func openOnLoopback(b *testing.B, join ...string) *nodetest.Node {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	cfg := nodetest.Config
	cfg.Dir, cfg.PeerListener, cfg.PeerAddress, cfg.Join = b.TempDir(), listener, listener.Addr().String(), join
	if len(join) == 0 {
		cfg.Founders = []string{cfg.PeerAddress}
	}
	cfg.Settings.CatchUpRate, cfg.Settings.CleanerBackoff = math.MaxInt64, 100*time.Millisecond
	n, err := nodetest.TryOpen(b.Context(), nodetest.Env(b, vfs.OS(), 1), cfg)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { nodetest.Close(b, n) })
	return n
}

// BenchmarkPrefixTransfer adds a replica to a partition with a prefix of 256 MiB. It measures from
// the replica's creation until it has installed the snapshot. heap-MiB is the peak growth of the
// heap that both nodes share, garbage included.
func BenchmarkPrefixTransfer(b *testing.B) {
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // TestMain raises it, which would inflate heap-MiB
	const batches, perBatch, valueBytes = 512, 512, 1 << 10
	leader := openOnLoopback(b)
	follower := openOnLoopback(b, leader.Config.PeerAddress)
	topic, err := leader.CreateTopic(b.Context(), node.NewTopic{
		Name: "state", Partitions: -1, Replication: -1, Assignment: [][]int32{{1}},
		Settings: map[string]string{"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"},
	}, false)
	if err != nil {
		b.Fatal(err)
	}
	value, acks := make([]byte, valueBytes), make(nodetest.Acks, 1)
	rand.Read(value)
	for i := range batches {
		data := make([]byte, batch.HeaderSize)
		for k := range int32(perBatch) {
			data = record.Append(data, k, fmt.Append(nil, i, k), value)
		}
		nodetest.Submit(b, leader, topic, &partition.Submission{Batch: data, Header: batch.PutHeader(data, perBatch, time.Now().UnixMilli()), Done: acks})
		if a := <-acks; a.Err != nil {
			b.Fatal(a.Err)
		}
	}
	compacted := func(n *nodetest.Node) bool {
		p, open := n.Partition(topic.ID, 0)
		return open && p.Segments().FirstOffset() == batches*perBatch && p.Cleaning().CleanPoint == batches*perBatch
	}
	nodetest.Eventually(b, "the compaction", func() bool { return compacted(leader) })
	moveTo := func(nodes ...int32) {
		nodetest.Reassign(b, leader, topic, nodes...)
		nodetest.Eventually(b, "the replicas", func() bool {
			_, open := follower.Partition(topic.ID, 0)
			return open == (len(nodes) == 2)
		})
	}
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	heap := func() float64 {
		metrics.Read(sample)
		return float64(sample[0].Value.Uint64()) / (1 << 20)
	}
	var took time.Duration
	var growth float64
	for b.Loop() {
		runtime.GC()
		runtime.GC() // and the pools' victim caches
		before := heap()
		moveTo(1, 2)
		took += nodetest.Eventually(b, "the transfer", func() bool {
			growth = max(growth, heap()-before)
			return compacted(follower)
		})
		moveTo(1)
	}
	b.ReportMetric(float64(b.N)*batches*perBatch*valueBytes/(1<<20)/took.Seconds(), "MiB/s")
	b.ReportMetric(growth, "heap-MiB")
}
