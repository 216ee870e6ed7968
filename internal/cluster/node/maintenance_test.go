//go:build integration

package node_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// The node's producer limit holds across partitions. The least recently used producers are evicted,
// but none below the minimum age. While all are too young, new producers get a retriable error.
func TestNodeEvictsIdlestProducersAtLimit(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		const limit, minAge = 40, 10 * time.Minute
		cfg := nodetest.Config
		cfg.Settings.ProducersPerNode = limit
		cfg.Settings.ProducerExpiration, cfg.Settings.ProducerEvictionMinAge = 100*time.Hour, minAge
		fs := memfs.New()
		n := nodetest.OpenWith(t, fs, cfg)
		topics := []*metadata.Topic{nodetest.Create(t, n, "a", 1), nodetest.Create(t, n, "b", 1)}
		steady, first := nodetest.ProducerID(t, n), nodetest.ProducerID(t, n)
		if a := nodetest.Produce(t, n, topics[0], steady, 0); a.Err != nil {
			t.Fatal(a.Err)
		}
		// One new producer a minute, on alternating topics, nears the limit after half an hour.
		for i := range batch.ProducerID(200) {
			if a := nodetest.Produce(t, n, topics[i%2], first+i, 0); a.Err != nil {
				t.Fatalf("producer %d: %v", i, a.Err)
			}
			if a := nodetest.Produce(t, n, topics[0], steady, 1+batch.Sequence(i)); a.Err != nil {
				t.Fatalf("the steady producer, batch %d: %v", i, a.Err)
			}
			nodetest.Advance(time.Minute)
			if have := n.Parts().Producers.Count(); have > limit*95/100 || i > limit && have < limit*80/100 {
				t.Fatalf("producers = %d after %d minutes, want 80 to 95 percent of the limit", have, i)
			}
		}
		for i := range batch.ProducerID(20) { // not evicted, so a gap is detected
			id := first + 199 - i
			if a := nodetest.Produce(t, n, topics[id%2^first%2], id, 7); !errors.Is(a.Err, partition.ErrRejected) {
				t.Fatalf("recent producer %d was evicted: %+v", i, a)
			}
		}
		if a := nodetest.Produce(t, n, topics[0], first, 7); a.Err != nil {
			t.Fatalf("oldest producer was not evicted: %+v", a)
		}
		testProducerLimit(t, n, topics, first+200)
		held := n.Parts().Producers.Count()
		nodetest.DeleteTopic(t, n, "b")
		if left := n.Parts().Producers.Count(); left >= held || left < 2 {
			t.Errorf("%d producers before the deletion of a topic, %d after", held, left)
		}
		left := n.Parts().Producers.Count()
		nodetest.Close(t, n)
		if n.Parts().Producers.Count() != 0 {
			t.Errorf("producers after Close = %d, want 0", n.Parts().Producers.Count())
		}
		n = nodetest.OpenWith(t, fs, cfg)
		if again := n.Parts().Producers.Count(); again != left {
			t.Errorf("%d producers before the restart, %d after", left, again)
		}
		nodetest.Close(t, n)
	})
}

// testProducerLimit exceeds the node's limit before any producer is old enough to evict.
func testProducerLimit(t *testing.T, n *nodetest.Node, topics []*metadata.Topic, next batch.ProducerID) {
	rejected := 0
	for i := range batch.ProducerID(n.Config.Settings.ProducersPerNode) {
		switch a := nodetest.Produce(t, n, topics[i%2], next+i, 0); {
		case errors.Is(a.Err, partition.ErrTooManyProducers):
			rejected++
		case a.Err != nil:
			t.Fatal(a.Err)
		}
		nodetest.Advance(time.Second)
		if have := n.Parts().Producers.Count(); have > int64(n.Config.Settings.ProducersPerNode) {
			t.Fatalf("producers = %d, above the limit", have)
		}
	}
	if rejected == 0 {
		t.Fatal("no producer was rejected")
	}
	nodetest.Advance(2 * n.Config.Settings.ProducerEvictionMinAge)
	if a := nodetest.Produce(t, n, topics[0], next+batch.ProducerID(n.Config.Settings.ProducersPerNode), 0); a.Err != nil {
		t.Fatalf("new producer after the minimum eviction age: %v", a.Err)
	}
}

// A topic that has taken all producers of a node leaves another one a sixteenth more.
func TestFullNodeAdmitsTheProducersOfASmallTopic(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		const limit = 32
		c := nodetest.NewCluster(t, 1)
		c.CollectLogs()
		c.Configure = func(cfg *node.Config) { cfg.Settings.ProducersPerNode = limit }
		c.StartAll()
		defer c.StopAll()

		n := c.Node(1)
		next := nodetest.ProducerID(t, n)
		for _, step := range []struct {
			topic    string
			admitted int
		}{{"greedy", limit}, {"payments", 2}, {"late", 0}} {
			topic := nodetest.Create(t, n, step.topic, 1)
			for i := range step.admitted + 1 {
				next++
				a := nodetest.Produce(t, n, topic, next, 0)
				if errors.Is(a.Err, partition.ErrTooManyProducers) != (i == step.admitted) {
					t.Fatalf("producer %d of %s: error = %v, want %d admitted", i, step.topic, a.Err, step.admitted)
				}
			}
		}

		synctest.Wait()
		if c.Log(1).Count("largest_holder=greedy held=32") != 1 {
			t.Errorf("want one line with the largest holder; log:\n%s", c.Log(1).String())
		}
	})
}

func TestExpiryAndRetentionRunWhileIdle(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		cfg := nodetest.SmallSegments()
		cfg.Settings.ProducerExpiryInterval, cfg.Settings.RetentionInterval = 10*time.Minute, 30*time.Minute
		cfg.Settings.ProducerExpiration, cfg.Settings.Retention = time.Hour, 5*time.Hour
		fs := memfs.New()
		n := nodetest.OpenWith(t, fs, cfg)
		id, topic := nodetest.ProducerID(t, n), nodetest.Create(t, n, "payments", 1)
		for i := range batch.Sequence(30) {
			if a := nodetest.Produce(t, n, topic, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		p, _ := n.Partition(topic.ID, 0)
		nodetest.Advance(59 * time.Minute)
		if got := p.Status().Producers; got != 1 {
			t.Errorf("producers before expiry = %d, want 1", got)
		}
		nodetest.Advance(30 * time.Minute)
		if got := p.Status().Producers; got != 0 {
			t.Errorf("producers after expiry = %d, want 0", got)
		}
		segments := len(nodetest.FilesOf(t, fs, 1, ".log"))
		if p.Status().LogStart != 0 || segments < 3 {
			t.Errorf("log start %d, %d segments before retention", p.Status().LogStart, segments)
		}
		nodetest.Advance(5 * time.Hour)
		if got := nodetest.FilesOf(t, fs, 1, ".log"); p.Status().LogStart != 30 || len(got) != 1 {
			t.Errorf("log start %d, segments %v after retention", p.Status().LogStart, got)
		}
		nodetest.Close(t, n)
	})
}
