package node_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// workload is a cluster of three nodes with faulty disks and links, and one topic.
type workload struct {
	*nodetest.Cluster
	disks [3]errfs.Faults
	topic *metadata.Topic
	// acked counts the acknowledged batches of each partition.
	acked     []atomic.Int64
	stopped   atomic.Bool
	producers sync.WaitGroup
}

// runWorkload runs test in virtual time. Partition i starts with its leader on node i%3+1, which is
// also the preferred one, and the balancer runs every 5 s.
func runWorkload(t *testing.T, partitions int, settings map[string]string, test func(*testing.T, *workload)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &workload{acked: make([]atomic.Int64, partitions)}
		w.Cluster = nodetest.NewCluster(t, 3)
		w.CollectLogs()
		w.Configure = func(cfg *node.Config) { cfg.Settings.LeaderBalanceInterval = 5 * time.Second }
		for _, id := range w.IDs() {
			w.SetDisk(id, errfs.Wrap(w.Disk(id), w.faultsOf(id)))
		}
		w.StartAll()
		defer func() {
			w.stopped.Store(true)
			w.heal()
			w.producers.Wait()
			w.StopAll()
		}()
		topic := node.NewTopic{Name: "load", Settings: settings}
		for i := range int32(partitions) {
			topic.Assignment = append(topic.Assignment, []int32{i%3 + 1, (i+1)%3 + 1, (i+2)%3 + 1})
		}
		w.topic = w.Create(1, topic)
		awaitInSync(w.Cluster, partitions+1)
		w.awaitBalance()
		test(t, w)
	})
}

// faultsOf returns the faults of a node's disk.
func (w *workload) faultsOf(id int32) *errfs.Faults { return &w.disks[id-1] }

// awaitBalance waits until every partition is led by its preferred replica.
func (w *workload) awaitBalance() {
	w.T.Helper()
	nodetest.Eventually(w.T, "the preferred leaders", func() bool {
		for i := range w.acked {
			if w.leaderOf(i) != nodetest.NthNode(i, 3) {
				return false
			}
		}
		return true
	})
}

// leaderOf returns the node that serves a partition in the highest term, or 0.
func (w *workload) leaderOf(partition int) int32 {
	leader, term := int32(0), int64(0)
	for _, id := range w.IDs() {
		n := w.Node(id)
		if n == nil {
			continue
		}
		if p, ok := n.Partition(w.topic.ID, int32(partition)); ok && p.Leadership().Ready && int64(p.Leadership().Term) > term {
			leader, term = id, int64(p.Leadership().Term)
		}
	}
	return leader
}

// produce sends batches of size bytes to every partition, one at a time with a pause between them,
// until the test ends. A batch without a response is retried when another node leads.
func (w *workload) produce(size int, pause time.Duration) {
	id, text := nodetest.ProducerID(w.T, w.Node(1)), strings.Repeat("x", size)
	for i := range w.acked {
		w.producers.Go(func() {
			for ; !w.stopped.Load(); time.Sleep(pause) {
				if w.produceOne(i, id, text) {
					w.acked[i].Add(1)
				}
			}
		})
	}
}

func (w *workload) produceOne(partition int, id batch.ProducerID, text string) (acked bool) {
	leader := w.leaderOf(partition)
	if leader < 1 {
		return false
	}
	p, _ := w.Node(leader).Partition(w.topic.ID, int32(partition))
	d := make(nodetest.Acks, 1)
	next := w.acked[partition].Load()
	s := nodetest.SubmissionOf(w.T, id, batch.Sequence(next), d, text)
	if s.Acks = -1; p.Submit(s) != nil {
		return false
	}
	for !w.stopped.Load() && w.leaderOf(partition) == leader {
		select {
		case a := <-d:
			if a.Err == nil && a.Base != batch.Offset(next) {
				w.T.Errorf("partition %d: batch %d acknowledged at offset %d", partition, next, a.Base)
			}
			return a.Err == nil
		case <-time.After(500 * time.Millisecond):
		}
	}
	return false
}

// awaitProgress fails the test unless every partition acknowledges a new batch within limit.
func (w *workload) awaitProgress(limit time.Duration) {
	w.T.Helper()
	nodetest.Advance(time.Millisecond)
	var before []int64
	for i := range w.acked {
		before = append(before, w.acked[i].Load())
	}
	deadline := time.Now().Add(limit)
	for i := range w.acked {
		for ; w.acked[i].Load() == before[i]; nodetest.Advance(100 * time.Millisecond) {
			if time.Now().After(deadline) {
				w.T.Fatalf("partition %d acknowledged nothing for %v; its leader is node %d", i, limit, w.leaderOf(i))
			}
		}
	}
}

// electionsDuring lets d pass and returns how many elections of partitions were won meanwhile.
func (w *workload) electionsDuring(d time.Duration) int64 {
	before := w.elections()
	nodetest.Advance(d)
	return w.elections() - before
}

func (w *workload) elections() (sum int64) {
	for _, n := range w.All() {
		sum += n.Leaders().ElectionsWon()
	}
	return sum
}

// changeMetadata fails the test unless a node creates a topic with a large command within limit.
func (w *workload) changeMetadata(id int32, limit time.Duration) {
	w.T.Helper()
	ctx, cancel := context.WithTimeout(w.T.Context(), limit)
	defer cancel()
	topic := node.NewTopic{Name: strings.Repeat("n", 240), Assignment: slices.Repeat([][]int32{{id}}, 70)}
	if _, err := w.Node(id).CreateTopic(ctx, topic, false); err != nil {
		w.T.Fatalf("create a topic on node %d: %v", id, err)
	}
}

// setPaths gives a fault to link directions, each as the node IDs of its sender and receiver.
func (w *workload) setPaths(path memnet.Fault, links ...[2]int32) {
	var named []memnet.Link
	for _, link := range links {
		named = append(named, memnet.Link{w.Address(link[0]), w.Address(link[1])})
	}
	w.Net.SetFault(path, named...)
}

// heal removes all faults. Stalled connections stay stalled.
func (w *workload) heal() {
	w.setPaths(memnet.Fault{})
	for i := range w.disks {
		w.disks[i].Set()
	}
}
