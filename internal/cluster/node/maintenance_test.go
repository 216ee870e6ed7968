package node

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The node's producer limit holds across partitions. The least recently used producers are evicted,
// but none below the minimum age. While all are too young, new producers get a retriable error.
func TestNodeEvictsIdlestProducersAtLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, minAge = 40, 10 * time.Minute
		cfg := config
		cfg.Settings.ProducersPerNode = limit
		cfg.Settings.ProducerExpiration, cfg.Settings.ProducerEvictionMinAge = 100*time.Hour, minAge
		fs := memfs.New()
		n := openWith(t, fs, cfg)
		topics := []*metadata.Topic{create(t, n, "a", 1), create(t, n, "b", 1)}
		steady, first := producerID(t, n), producerID(t, n)
		if a := produce(t, n, topics[0], steady, 0); a.Err != nil {
			t.Fatal(a.Err)
		}
		// One new producer a minute, on alternating topics, nears the limit after half an hour.
		for i := range batch.ProducerID(200) {
			if a := produce(t, n, topics[i%2], first+i, 0); a.Err != nil {
				t.Fatalf("producer %d: %v", i, a.Err)
			}
			if a := produce(t, n, topics[0], steady, 1+batch.Sequence(i)); a.Err != nil {
				t.Fatalf("the steady producer, batch %d: %v", i, a.Err)
			}
			advance(time.Minute)
			if have := n.producers.Load(); have > limit*95/100 || i > limit && have < limit*80/100 {
				t.Fatalf("producers = %d after %d minutes, want 80 to 95 percent of the limit", have, i)
			}
		}
		for i := range batch.ProducerID(20) { // not evicted, so a gap is detected
			id := first + 199 - i
			if a := produce(t, n, topics[id%2^first%2], id, 7); !errors.Is(a.Err, partition.ErrRejected) {
				t.Fatalf("recent producer %d was evicted: %+v", i, a)
			}
		}
		if a := produce(t, n, topics[0], first, 7); a.Err != nil {
			t.Fatalf("oldest producer was not evicted: %+v", a)
		}
		testProducerLimit(t, n, topics, first+200)
		held := n.producers.Load()
		deleteTopic(t, n, "b")
		if left := n.producers.Load(); left >= held || left < 2 {
			t.Errorf("%d producers before the deletion of a topic, %d after", held, left)
		}
		left := n.producers.Load()
		closeNode(t, n)
		if n.producers.Load() != 0 {
			t.Errorf("producers after Close = %d, want 0", n.producers.Load())
		}
		n = openWith(t, fs, cfg)
		if again := n.producers.Load(); again != left {
			t.Errorf("%d producers before the restart, %d after", left, again)
		}
		closeNode(t, n)
	})
}

// testProducerLimit exceeds the node's limit before any producer is old enough to evict.
func testProducerLimit(t *testing.T, n *Node, topics []*metadata.Topic, next batch.ProducerID) {
	rejected := 0
	for i := range batch.ProducerID(n.cfg.Settings.ProducersPerNode) {
		switch a := produce(t, n, topics[i%2], next+i, 0); {
		case errors.Is(a.Err, partition.ErrTooManyProducers):
			rejected++
		case a.Err != nil:
			t.Fatal(a.Err)
		}
		advance(time.Second)
		if have := n.producers.Load(); have > int64(n.cfg.Settings.ProducersPerNode) {
			t.Fatalf("producers = %d, above the limit", have)
		}
	}
	if rejected == 0 {
		t.Fatal("no producer was rejected")
	}
	advance(2 * n.cfg.Settings.ProducerEvictionMinAge)
	if a := produce(t, n, topics[0], next+batch.ProducerID(n.cfg.Settings.ProducersPerNode), 0); a.Err != nil {
		t.Fatalf("new producer after the minimum eviction age: %v", a.Err)
	}
}

func TestExpiryAndRetentionRunWhileIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := smallSegments()
		cfg.Settings.ProducerExpiryInterval, cfg.Settings.RetentionInterval = 10*time.Minute, 30*time.Minute
		cfg.Settings.ProducerExpiration, cfg.Settings.Retention = time.Hour, 5*time.Hour
		fs := memfs.New()
		n := openWith(t, fs, cfg)
		id, topic := producerID(t, n), create(t, n, "payments", 1)
		for i := range batch.Sequence(30) {
			if a := produce(t, n, topic, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		p, _ := n.Partition(topic.ID, 0)
		advance(59 * time.Minute)
		if got := p.Status().Producers; got != 1 {
			t.Errorf("producers before expiry = %d, want 1", got)
		}
		advance(30 * time.Minute)
		if got := p.Status().Producers; got != 0 {
			t.Errorf("producers after expiry = %d, want 0", got)
		}
		segments := len(filesOf(t, fs, 1, ".log"))
		if p.Status().LogStart != 0 || segments < 3 {
			t.Errorf("log start %d, %d segments before retention", p.Status().LogStart, segments)
		}
		advance(5 * time.Hour)
		if got := filesOf(t, fs, 1, ".log"); p.Status().LogStart != 30 || len(got) != 1 {
			t.Errorf("log start %d, segments %v after retention", p.Status().LogStart, got)
		}
		closeNode(t, n)
	})
}

// An offline partition cannot evict, so it must not set the idle threshold for the others.
func TestOfflinePartitionIsNoEvictionCandidate(t *testing.T) {
	t.Parallel()
	n := open(t, memfs.New(), 1)
	defer closeNode(t, n)
	create(t, n, "a", 2)
	topic := create(t, n, "b", 1)
	if got := len(n.evictionCandidates()); got != 3 {
		t.Errorf("candidates = %d, want 3", got)
	}
	b, _ := n.placer.Find(topic.ID, 0)
	defer b.Replace(b.Replica())
	b.Replace(partition.OpenOffline(1, errors.New("input/output error")))
	if got := len(n.evictionCandidates()); got != 2 {
		t.Errorf("candidates with one partition offline = %d, want 2", got)
	}
}

// idlest selects only partitions that have producers old enough to evict.
func TestIdlest(t *testing.T) {
	t.Parallel()
	c := []evictionCandidate{{nil, 10 * time.Hour, 5}, {nil, 9 * time.Hour, 1}, {nil, 8 * time.Hour, 1}, {nil, 0, 7}, {nil, 10 * time.Hour, 0}}
	got, idle := idlest(slices.Clone(c), time.Hour)
	if want := 10 * time.Hour / 8 * 7; idle != want || !slices.Equal(got, c[:2]) {
		t.Errorf("idlest = %v, %v", got, idle)
	}
	if got, _ := idlest(slices.Clone(c), 11*time.Hour); len(got) > 0 {
		t.Errorf("idlest = %v, want none below the minimum age", got)
	}
}
