//go:build integration

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const codeNone = 0

// A topic created or deleted through one node becomes visible on all nodes, and no node reports an
// acknowledged topic as unknown. The one-second propagation limit assumes idle machines, so it
// applies to the median.
func TestTopicChangesReachAllNodes(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const (
		changes     = 12
		knownWithin = time.Second
	)
	var created, deleted []time.Duration
	for i := range changes {
		through := i % c.Nodes()
		name := freshName()
		topic, err := dialNode(t, c, through).CreateReplicatedTopic(name, 3, 3, nil)
		if err != nil {
			t.Fatal(err)
		}
		created = append(created, awaitMetadata(t, c, fmt.Sprintf("%s, created at node %d", name, through+1), name, func(a *kmsg.MetadataResponse) bool {
			found := a.Topics[0]
			switch {
			case found.ErrorCode == codeUnknownTopic:
				t.Errorf("%s was created, but a node reports it as unknown", name)
			case found.ErrorCode == codeNone && found.TopicID != topic.ID:
				t.Errorf("%s has ID %x, but a node reports %x", name, topic.ID, found.TopicID)
			}
			led := func(p kmsg.MetadataResponseTopicPartition) bool { return p.ErrorCode == codeNone && p.Leader >= 0 }
			return found.ErrorCode == codeNone && len(found.Partitions) == 3 && !slices.ContainsFunc(found.Partitions,
				func(p kmsg.MetadataResponseTopicPartition) bool { return !led(p) })
		}))
		if err := dialNode(t, c, (through+1)%c.Nodes()).DeleteTopic(name); err != nil {
			t.Fatal(err)
		}
		deleted = append(deleted, awaitMetadata(t, c, name+", deleted", name, func(a *kmsg.MetadataResponse) bool {
			return a.Topics[0].ErrorCode == codeUnknownTopic
		}))
	}
	for what, all := range map[string][]time.Duration{"created": created, "deleted": deleted} {
		slices.Sort(all)
		t.Logf("topic %s: propagation times %v", what, all)
		if median := all[len(all)/2]; median > knownWithin {
			tooSlow(t, "topic %s: median propagation time = %v of %v, want at most %v", what, median, all, knownWithin)
		}
	}
}

// awaitMetadata polls every node until its metadata for a topic satisfies wanted, and returns the
// elapsed time.
func awaitMetadata(t *testing.T, c *brokerproc.Cluster, what, name string, wanted func(*kmsg.MetadataResponse) bool) time.Duration {
	t.Helper()
	began := time.Now()
	for node := range c.Nodes() {
		conn := dialNode(t, c, node)
		eventually(t, func() (bool, string) {
			a, err := conn.Metadata(name)
			if err != nil || len(a.Topics) != 1 {
				t.Fatalf("node %d: %+v, %v", node+1, a, err)
			}
			return wanted(a), fmt.Sprintf("node %d: metadata of %s = %+v", node+1, what, a.Topics[0])
		})
	}
	return time.Since(began)
}

// "topic describe" sees a topic right after "topic create", whichever nodes they use.
func TestDescribeAfterCreate(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	for i := range c.Nodes() {
		name := freshName()
		if code, out := runToEnd(t, "topic", "create", name, "-b", c.Addr(i)); code != 0 {
			t.Fatalf("create: code %d\n%s", code, out)
		}
		for j := range c.Nodes() {
			if code, out := runToEnd(t, "topic", "describe", name, "-b", c.Addr(j)); code != 0 || strings.Contains(out, "none") {
				t.Errorf("created through node %d, described through %d: code %d\n%s", i, j, code, out)
			}
		}
	}
}

// Regression test for a second batch that reached a new partition first, losing the first (Apache
// Kafka KAFKA-15591). Clients on all nodes auto-create the same topics. Each topic is created once
// and holds every record once, in order.
func TestConcurrentAutoCreationKeepsRecordOrder(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const rounds, records = 12, 6
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	failed := make(chan error, c.Nodes()*rounds*records)
	var names []string
	for range rounds {
		names = append(names, freshName())
	}
	var clients sync.WaitGroup
	for node := range c.Nodes() {
		client := newFranz(t, c.Node(node), kgo.AllowAutoTopicCreation(), kgo.StopProducerOnDataLossDetected(), kgo.ProducerLinger(0),
			// one record per batch
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(1024),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(20*time.Millisecond))
		clients.Go(func() {
			for _, name := range names {
				for i := range records {
					value := fmt.Appendf(nil, "node %d record %d %s", node, i, strings.Repeat(".", 700))
					client.Produce(ctx, &kgo.Record{Topic: name, Value: value}, func(r *kgo.Record, err error) {
						if err != nil {
							failed <- fmt.Errorf("%s, record %d of node %d: %w", name, i, node+1, err)
						}
					})
				}
			}
			if err := client.Flush(ctx); err != nil {
				failed <- err
			}
		})
	}
	clients.Wait()
	for len(failed) > 0 {
		t.Error(<-failed)
	}
	for _, name := range names {
		topic := rawclient.Topic{Name: name}
		log, _, err := dialNode(t, c, leaderOf(t, c, topic)).ReadLog(rawclient.FetchVersion, topic, 0)
		if err != nil {
			t.Fatal(err)
		}
		next := make([]int, c.Nodes())
		for _, b := range log {
			for _, record := range b.Records {
				var node, i int
				if _, err := fmt.Sscanf(string(record), "node %d record %d", &node, &i); err != nil || i != next[node] {
					t.Fatalf("%s: got %.30q at offset %d, %v, want record %d of that node", name, record, b.BaseOffset, err, next[node])
				}
				next[node]++
			}
		}
		if slices.ContainsFunc(next, func(n int) bool { return n != records }) {
			t.Errorf("%s: records per node = %v, want %d each", name, next, records)
		}
	}
}
