//go:build integration

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/stats"
)

// Regression test for redpanda-data/redpanda issue 9718. A follower behind a throttled link with
// 250 ms of delay does not slow down acks=all, even with min.insync.replicas=2. Healthy and slow
// rounds alternate so that their latencies are comparable.
func TestSlowFollowerDoesNotDelayProduce(t *testing.T) {
	t.Parallel()
	c := startLinkedCluster(t)
	const (
		late          = 250 * time.Millisecond
		rounds, count = 4, 50
	)
	for _, minInSync := range []string{"1", "2"} {
		topic := replicatedTopic(t, c, map[string]string{"min.insync.replicas": minInSync})
		p := newClusterProducer(t, c, topic)
		conn := dialNode(t, c, leaderOf(t, c, topic))
		slow := followerOf(t, c, topic)
		var took [2][]time.Duration // healthy, slow
		for range rounds {
			for i, condition := range []brokerproc.Condition{{}, {Delay: late, BytesPerSecond: 1 << 20}} {
				c.Links.Slow(slow, condition)
				for range count {
					began := time.Now()
					p.store(t, conn)
					took[i] = append(took[i], time.Since(began))
				}
			}
		}
		c.Links.Heal(slow)
		median, tail := stats.Median(took[1]), stats.Percentile(took[1], 99.5)
		healthyMedian, healthyTail := stats.Median(took[0]), stats.Percentile(took[0], 99.5)
		t.Logf("min.insync.replicas=%s: median %v, p99.5 %v; with a slow follower %v, %v", minInSync, healthyMedian, healthyTail, median, tail)
		if median > 2*healthyMedian+late/50 || tail > max(2*healthyTail, late/2) {
			tooSlow(t, "min.insync.replicas=%s: produce latency = %v (p99.5 %v) with a slow follower, %v (p99.5 %v) without",
				minInSync, median, tail, healthyMedian, healthyTail)
		}
		awaitFullISR(t, c, topic)
		p.mustHold(t)
	}
}

// Regression test for a returning node that stalled the cluster while catching up, and for a
// leadership transfer to a lagging replica that made the partition unwritable
// (redpanda-data/redpanda issues 9718, 30815 and 2592). While a replica catches up over slow links,
// the others keep their leader and at least half their throughput. A preferred leader election for
// the lagging replica is either rejected or completes promptly.
func TestLaggingFollowerCatchesUpUnderLoad(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Links: true, Set: []string{"replica.lag.time.max.ms=1000"}})
	topic := replicatedTopic(t, c, nil)
	lagging := preferred(t, c, topic)
	l := newLoad(t, c, topic, 1)
	l.client(0, "steady", (*loadClient).steady)
	l.client(0, "consumer", (*loadClient).consume)
	if err := c.Node(lagging).Kill(); err != nil {
		t.Fatal(err)
	}
	leader := leaderOf(t, c, topic, lagging)
	const bytes, batchBytes = 6 << 20, 300 << 10
	<-l.client(0, "bulk", func(k *loadClient) { k.produce(bytes/batchBytes, batchBytes, 0) })
	awaitISRSize(t, c, topic, leader, 2)
	catchUpUnderLoad(t, l, topic, lagging, leader)
	l.stopAndVerify()
}

// catchUpUnderLoad restarts the lagging node behind throttled links, then makes it the leader.
func catchUpUnderLoad(t *testing.T, l *load, topic rawclient.Topic, lagging, leader int) {
	t.Helper()
	const (
		unwritable = 5 * time.Second
		slow       = 4 << 20
	)
	_, term := leaderAndTerm(t, l.c, topic, leader)
	rate := l.measure()
	for range 3 {
		l.awaitProgress("follower down")
	}
	alone := rate()

	l.c.Links.Slow(lagging, brokerproc.Condition{BytesPerSecond: slow})
	if err := l.c.Start(lagging); err != nil {
		t.Fatal(err)
	}
	l.measure() // reset the longest gap
	awaitNodes(t, l.c)
	began := time.Now()
	elected := dialNode(t, l.c, leader).ElectPreferredLeader(topic, 0)
	took := time.Since(began)
	l.awaitProgress("after electing a lagging follower")
	awaitISRSize(t, l.c, topic, leader, 3)
	caughtUp := time.Since(began)
	for range 2 {
		l.awaitProgress("follower caught up")
	}
	with := rate()
	if _, now := leaderAndTerm(t, l.c, topic, leader); now > term+1 {
		t.Errorf("term went from %d to %d during catch-up, want at most one election (election result: %v)", term, now, elected)
	}
	l.c.Links.Heal(lagging)
	t.Logf("%.0f responses/s with the follower down, %.0f during a catch-up of %v; election result: %v; longest gap %v",
		alone, with, caughtUp.Round(time.Millisecond), elected, l.longestGap().Round(time.Millisecond))
	if gap := l.longestGap(); gap > unwritable || took > unwritable {
		tooSlow(t, "electing a lagging follower took %v (%v) and stalled writes for %v", took, elected, gap)
	}
	if with < alone/2 {
		tooSlow(t, "%.0f responses/s during catch-up, want at least half of %.0f", with, alone)
	}

	l.measure() // reset the longest gap
	l.elect()
	if now := leaderOf(t, l.c, topic, leader); now != lagging {
		t.Errorf("leader = node %d, want preferred node %d", now+1, lagging+1)
	}
	l.awaitProgress("preferred leader elected")
	if gap := l.longestGap(); gap > unwritable {
		tooSlow(t, "leadership transfer stalled writes for %v", gap)
	}
}

// preferred returns the preferred leader of partition 0.
func preferred(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic) int {
	t.Helper()
	var resp *kmsg.MetadataResponse
	eventually(t, func() (bool, string) {
		resp = metadataOf(c, 0, topic.Name)
		return resp != nil, "no metadata"
	})
	return nodeOf(c, resp, resp.Topics[0].Partitions[0].Replicas[0])
}

// awaitISRSize waits until a node reports the given ISR size for partition 0.
func awaitISRSize(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, node, replicas int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		resp := metadataOf(c, node, topic.Name)
		if resp == nil {
			return false, "no metadata"
		}
		p := resp.Topics[0].Partitions[0]
		return len(p.ISR) == replicas, fmt.Sprintf("ISR = %v, want %d replicas", p.ISR, replicas)
	})
}
