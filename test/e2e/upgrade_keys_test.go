//go:build soak

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// accounts is the number of record keys.
const accounts = 50

// verifyKeys are the flags of a short run of verify, and noneChecked is its result at cluster
// version 2.
const verifyKeys, noneChecked = "--idempotency-keys --duration 1ms", "7 of 7 checks across partitions did not run"

// A cluster of release 0.2.0 is upgraded, rolled back and upgraded again, node by node. Meanwhile a
// producer resends payments to a topic with idempotency keys, and to one that is also compacted. In
// every mix each node leads some partitions, and the replicas of both releases must decide the same.
// The cluster is then finalized and the topics get topic scope, after which every payment is sent
// again to every partition.
func TestRollbackAndUpgradeFromSecondReleaseWithKeys(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, brokerproc.SecondRelease)
	c := startClusterWith(t, brokerproc.ClusterConfig{Binary: released, Nodes: 3, Set: []string{
		"log.segment.entries=64", "log.cleaner.backoff.ms=100", "log.retention.check.interval.ms=200", "leader.imbalance.check.interval.seconds=1",
	}})
	var topics []rawclient.Topic
	for name, policy := range map[string]string{"payments": "delete", "balances": "compact"} {
		topic, err := dial(t, c.Node(0)).CreateReplicatedTopic(name, 3, 3, map[string]string{
			"dedup.by": "header", "cleanup.policy": policy, "min.cleanable.dirty.ratio": "0",
		})
		noError(t, err)
		topics = append(topics, topic)
	}

	startVerify(t, c.Addr(0), verifyKeys).finish(0, noneChecked)

	var sent atomic.Int64
	var load sync.WaitGroup
	t.Cleanup(load.Wait) // after the client is closed
	client := newFranz(t, c.Node(0), kgo.ProducerLinger(0), kgo.MetadataMinAge(100*time.Millisecond))
	running, stop := context.WithCancel(t.Context())
	defer stop()
	load.Go(func() {
		for ; running.Err() == nil; sent.Add(1) {
			n := sent.Load()
			if err := client.ProduceSync(t.Context(), slices.Concat(payment(n), payment(n/2))...).FirstErr(); err != nil && t.Context().Err() == nil {
				t.Errorf("payment %d: %v", n, err)
			}
		}
	})
	for _, binary := range []string{oncemq(t), released, oncemq(t)} {
		for node := range c.Nodes() {
			awaitLoadOnEveryNode(t, c, topics, &sent)
			restartWith(t, c, node, binary)
			awaitNodes(t, c)
			mustRejectTopicScope(t, c.Node(node), binary != released)
		}
	}
	awaitLoadOnEveryNode(t, c, topics, &sent)
	switchToTopicScope(t, c, topics)
	resendEverywhere(t, c, sent.Load())
	awaitLoadOnEveryNode(t, c, topics, &sent)
	stop()
	load.Wait()

	for topic, first := range map[string]int64{"payments": 0, "balances": sent.Load() - accounts} {
		stored := map[string]int{}
		for line := range strings.Lines(mustRun(t, c.Node(0), "", "consume", topic, "-e")) {
			stored[strings.TrimSpace(line)]++
		}
		for n := range sent.Load() {
			if count := stored[fmt.Sprint(n)]; count > 1 || count == 0 && n >= first {
				t.Fatalf("%s has payment %d of %d %d times, want once", topic, n, sent.Load(), count)
			}
		}
	}
	noError(t, c.Terminate(t.Context()))
	for node := range c.Nodes() {
		awaitFile(t, c.Config(node).Data, "*.prefix")
		wantExitAndOutput(t, 0, "key runs below offset", "check-data", c.Config(node).Data)
	}
}

// mustRejectTopicScope requires that a node rejects the settings of cluster version 3. An upgraded
// node must say what to do.
func mustRejectTopicScope(t *testing.T, b *brokerproc.Broker, upgraded bool) {
	t.Helper()
	conn := dial(t, b)
	defer conn.Close()
	for _, setting := range []string{"dedup.scope=topic", "dedup.conflict=dead-letter", "dedup.header.match=ignore-case"} {
		_, err := conn.CreateReplicatedTopic(freshName(), 1, 1, keyConfigs(setting))
		if codeOf(err) != kerr.InvalidConfig.Code || upgraded && !strings.Contains(err.Error(), "oncemq cluster finalize") {
			t.Fatalf("create a topic with %s: %v, want INVALID_CONFIG", setting, err)
		}
	}
}

// switchToTopicScope finalizes an upgraded cluster, which only then takes --idempotency-keys.
func switchToTopicScope(t *testing.T, c *brokerproc.Cluster, topics []rawclient.Topic) {
	t.Helper()
	startVerify(t, c.Addr(0), verifyKeys).finish(0, noneChecked, "NOT CHECKED: .*oncemq cluster finalize")
	wantExitAndOutput(t, exitFailure, "oncemq cluster finalize", "topic", "alter", "payments", "--idempotency-keys", "-b", c.Addr(0))
	mustRun(t, c.Node(0), "", "cluster", "finalize", "--yes")
	for _, topic := range topics {
		mustRun(t, c.Node(0), "", "topic", "alter", topic.Name, "--idempotency-keys")
	}
	startVerify(t, c.Addr(0), verifyKeys).finish(0, "PASSED: every acknowledged")
}

// resendEverywhere sends the payments below end to all partitions, under another spelling of the
// header. Payment 0, which the release has stored, comes with another amount.
func resendEverywhere(t *testing.T, c *brokerproc.Cluster, end int64) {
	t.Helper()
	client := newFranz(t, c.Node(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for partition := range int32(3) {
		var records []*kgo.Record
		for n := range end {
			records = append(records, payment(n)...)
		}
		for _, r := range records {
			r.Partition, r.Headers[0].Key = partition, "Idempotency-Key"
		}
		records[0].Value = []byte("other-amount")
		noError(t, client.ProduceSync(t.Context(), records...).FirstErr())
	}
	if out := mustRun(t, c.Node(0), "", "key", "conflicts", "payments", "--json"); strings.Count(out, "\n") != 1 || !strings.Contains(out, "other-amount") {
		t.Errorf("conflicts = %s, want that of payment 0", out)
	}
}

// payment returns the records of payment n, one for each topic.
func payment(n int64) (records []*kgo.Record) {
	for _, topic := range []string{"payments", "balances"} {
		records = append(records, &kgo.Record{
			Topic: topic, Key: fmt.Append(nil, n%accounts), Value: fmt.Append(nil, n),
			Headers: []kgo.RecordHeader{{Key: "idempotency-key", Value: fmt.Append(nil, n)}},
		})
	}
	return records
}

// awaitLoadOnEveryNode waits until the preferred replicas lead, and the logs have then grown by
// several segments without any replica leaving the ISR.
func awaitLoadOnEveryNode(t *testing.T, c *brokerproc.Cluster, topics []rawclient.Topic, sent *atomic.Int64) {
	t.Helper()
	for _, topic := range topics {
		awaitFullISR(t, c, topic)
		eventually(t, func() (bool, string) {
			resp, preferred := metadataOf(c, 0, topic.Name), 0
			for i := 0; resp != nil && i < len(resp.Topics[0].Partitions); i++ {
				if p := resp.Topics[0].Partitions[i]; p.Leader == p.Replicas[0] {
					preferred++
				}
			}
			return preferred == c.Nodes(), "the preferred replicas do not lead " + topic.Name
		})
	}
	goal := sent.Load() + 600
	eventually(t, func() (bool, string) { return sent.Load() >= goal, "the producer makes no progress" })
	for _, topic := range topics {
		awaitFullISR(t, c, topic)
	}
	for node := range c.Nodes() {
		if out := c.Node(node).Output(); strings.Contains(out, "level=ERROR") {
			t.Fatalf("node %d has logged an error:\n%s", node+1, out)
		}
	}
}
