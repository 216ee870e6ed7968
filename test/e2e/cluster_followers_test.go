package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// A slow follower drags nobody down (redpanda-data/redpanda issue 9718): while all that is sent to it arrives a quarter of a
// second late, and slowly, what is stored with acks=all takes as long as before, also where two replicas must have it. The
// times are compared with those of the same minute, in turns.
func slowFollower(t *testing.T, c *brokerproc.Cluster) {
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
					begun := time.Now()
					p.store(t, conn)
					took[i] = append(took[i], time.Since(begun))
				}
			}
		}
		c.Links.Heal(slow)
		median, p99 := quantile(took[1], 50), quantile(took[1], 99)
		healthyMedian, healthyP99 := quantile(took[0], 50), quantile(took[0], 99)
		t.Logf("min.insync.replicas=%s: median %v, p99 %v; with a slow follower %v, %v", minInSync, healthyMedian, healthyP99, median, p99)
		if median > 2*healthyMedian+late/50 || p99 > max(2*healthyP99, late/2) {
			t.Errorf("min.insync.replicas=%s: with a slow follower a batch takes %v (p99 %v), without %v (p99 %v)",
				minInSync, median, p99, healthyMedian, healthyP99)
		}
		awaitWhole(t, c, topic)
		p.mustHold(t)
	}
}

// quantile is the smallest duration that so many in a hundred do not exceed.
func quantile(all []time.Duration, percent int) time.Duration {
	sorted := slices.Sorted(slices.Values(all))
	return sorted[min(len(sorted)-1, len(sorted)*percent/100)]
}

// A node that came back after ten minutes brought a cluster to a standstill while it caught up, and a leadership that was
// handed to a replica far behind left the partition unwritable (redpanda-data/redpanda issues 9718, 30815 and 2592). Right
// is: while a replica catches up over slow ways, the others go on at half of their pace at least and under the same leader; and
// whoever asks that it lead while it is far behind is refused, or it leads soon.
func TestFollowerFarBehind(t *testing.T) {
	c := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 3, Links: true, Set: []string{"replica.lag.time.max.ms=1000"}})
	topic := replicatedTopic(t, c, nil)
	behind := preferred(t, c, topic)
	l := newLoad(t, c, topic, 1)
	l.client(0, "steady", (*loadClient).steady)
	l.client(0, "consumer", (*loadClient).consume)
	if err := c.Node(behind).Kill(); err != nil {
		t.Fatal(err)
	}
	leader := leaderOf(t, c, topic, behind)
	const bytes, batchBytes = 6 << 20, 300 << 10
	<-l.client(0, "bulk", func(k *loadClient) { k.produce(bytes/batchBytes, batchBytes, 0) })
	inSync(t, c, topic, leader, 2)
	farBehind(t, l, topic, behind, leader)
	l.end()
}

// farBehind has a node come back, over slow ways at first.
func farBehind(t *testing.T, l *load, topic rawclient.Topic, behind, leader int) {
	t.Helper()
	const (
		unwritable = 5 * time.Second
		slow       = 4 << 20
	)
	_, term := leaderAndTerm(t, l.c, topic, leader)
	rate := l.measure()
	for range 3 {
		l.awaitProgress("a follower is away")
	}
	alone := rate()

	l.c.Links.Slow(behind, brokerproc.Condition{BytesPerSecond: slow})
	if err := l.c.Start(behind); err != nil {
		t.Fatal(err)
	}
	l.measure() // the longest gap is counted from here
	awaitNodes(t, l.c)
	begun := time.Now()
	elected := dialNode(t, l.c, leader).ElectPreferredLeader(topic, 0)
	took := time.Since(begun)
	l.awaitProgress("a follower that is far behind was to lead")
	inSync(t, l.c, topic, leader, 3)
	caughtUp := time.Since(begun)
	for range 2 {
		l.awaitProgress("a follower has caught up")
	}
	with := rate()
	if _, now := leaderAndTerm(t, l.c, topic, leader); now > term+1 {
		t.Errorf("the term was %d, and is %d when a follower has caught up (elected meanwhile: %v)", term, now, elected)
	}
	l.c.Links.Heal(behind)
	t.Logf("%.0f answers a second while a follower was away, %.0f while it came back in %v; elected meanwhile: %v; longest gap %v",
		alone, with, caughtUp.Round(time.Millisecond), elected, l.longestGap().Round(time.Millisecond))
	if gap := l.longestGap(); gap > unwritable || took > unwritable {
		t.Errorf("asked for a leader that is far behind: answered after %v (%v), and for %v nothing was stored", took, elected, gap)
	}
	if with < alone/2 {
		t.Errorf("%.0f answers a second while a follower came back, and %.0f while it was away", with, alone)
	}

	l.measure() // the longest gap is counted from here
	l.elect()
	if now := leaderOf(t, l.c, topic, leader); now != behind {
		t.Errorf("node %d leads, and the preferred one is node %d", now+1, behind+1)
	}
	l.awaitProgress("it leads")
	if gap := l.longestGap(); gap > unwritable {
		t.Errorf("nothing was stored for %v while a leadership was handed over", gap)
	}
}

// preferred is the node of the first replica of a topic's partition 0.
func preferred(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic) int {
	t.Helper()
	answer := metadataOf(c, 0, topic.Name)
	if answer == nil {
		t.Fatal("no metadata")
	}
	return nodeOf(c, answer, answer.Topics[0].Partitions[0].Replicas[0])
}

// leaderAndTerm is who leads partition 0, and since which term, by what a node says.
func leaderAndTerm(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, node int) (leader int, term int32) {
	t.Helper()
	var p kmsg.MetadataResponseTopicPartition
	eventually(t, func() (bool, string) {
		answer := metadataOf(c, node, topic.Name)
		if answer == nil {
			return false, "no metadata"
		}
		p = answer.Topics[0].Partitions[0]
		leader = nodeOf(c, answer, p.Leader)
		return leader >= 0, "no leader"
	})
	return leader, p.LeaderEpoch
}

// inSync waits until a node says that so many replicas of partition 0 are in sync.
func inSync(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, node, replicas int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		answer := metadataOf(c, node, topic.Name)
		if answer == nil {
			return false, "no metadata"
		}
		p := answer.Topics[0].Partitions[0]
		return len(p.ISR) == replicas, fmt.Sprintf("in sync are %v, want %d", p.ISR, replicas)
	})
}
