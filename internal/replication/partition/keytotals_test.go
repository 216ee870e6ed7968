package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// "x/a=1" also has the header id=x.

func (n *clusterNode) wantTotals(want keyrules.Counts) {
	n.c.T.Helper()
	if got := n.p.Status().KeyTotals; got != want {
		n.c.T.Fatalf("node %d: totals = %+v, want %+v", n.ID, got, want)
	}
}

func TestEveryReplicaCountsEachAcceptedRecordOnce(t *testing.T) {
	for _, partitions := range []int32{0, 3} {
		c, l := keysCluster(t, func(s *Settings) { s.Keys.By, s.Keys.Partitions = keyrules.ByHeader, partitions })
		for range 2 { // the second time as retries
			must(t, l.produce(recordsOf(7, 0, "a/k=1 b/k=1")).Err)
			must(t, l.produce(recordsOf(7, 2, "k=1 k=1 k=1")).Err)
			must(t, l.produce(recordsOf(7, 5, "a/k=1 b/k=2 c/k=1 c/k=1 k=1")).Err)
			must(t, l.produce(recordsOf(7, 10, "a/k=1 b/k=1 c/k=1 c/k=2")).Err)
		}
		c.changeKeys(func(s *keyrules.Settings) { s.Conflict = keyrules.ConflictReject }, c.nodes[:]...)
		if err := l.send("d/k=1 a/k=1 a/k=2").Err; !errors.Is(err, keydedup.ErrKeyConflict) {
			t.Fatalf("error = %v, want a conflict", err)
		}
		c.changeKeys(func(s *keyrules.Settings) { s.By = keyrules.ByNone }, c.nodes[:]...)
		c.Skip(2 * time.Minute)
		must(t, l.send("k=1").Err)
		c.wantDiverged()
		for _, n := range c.nodes {
			n.wantTotals(keyrules.Counts{Stored: 3, Duplicate: 5, Conflicting: 2, Unchecked: 4})
		}
	}
}

// With dedup.scope=topic, a partition can get only duplicates of records that another one has.
func TestEmptyPartitionRecognizesRetriesOfDuplicates(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.Partitions = 3 })
	for _, n := range c.nodes {
		n.findings = map[int32]map[string]keyround.Finding{0: {"x": {State: keyround.Stored, Offset: 7}}}
	}
	wantAck(t, l.produce(recordsOf(7, 0, "x=1")), keydedup.NoOffset, 1)
	wantAck(t, l.produce(recordsOf(7, 0, "x=1")), keydedup.NoOffset, 0)
	next, _ := c.others(l)
	l.TransferTo(next.Node)
	for first := batch.Sequence(1); first < 7; first++ {
		wantAck(t, next.produce(recordsOf(7, first, "x=1")), keydedup.NoOffset, 1)
	}
	wantAck(t, next.produce(recordsOf(7, 0, "x=1")), keydedup.NoOffset, 0) // it has left the window

	// The segment has no records, so it is deleted at once, and only the snapshot knows the
	// producer.
	c.Advance(time.Second)
	l.p.loop.Post(func(time.Time) { l.p.sm.raft.RequestRoll() })
	c.Advance(time.Second)
	if first, applied := l.p.sm.raft.Log().Segments().FirstIndex(), l.p.sm.raft.Applied(); first <= applied {
		t.Fatalf("the log still has the entries %d to %d", first, applied)
	}
	l.Kill(false)
	l.Start()
	next.TransferTo(l.Node)
	wantAck(t, l.produce(recordsOf(7, 6, "x=1")), keydedup.NoOffset, 0)
	wantAck(t, l.produce(recordsOf(7, 7, "a=1")), 0, 0)
	l.wantTotals(keyrules.Counts{Stored: 1, Conflicting: 7})
}

// The follower gets the snapshot that a trim has derived by a replay.
func TestTotalsSurviveTrim(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) {
		compacted(s)
		s.Keys.By = keyrules.ByHeader
	})
	absent, _ := c.others(l)
	absent.Isolate(true)
	for _, records := range []string{"a/k=1 b/k=1", "a/k=1 b/k=2", "a/k=1 c/k=1"} {
		must(t, l.send(records).Err)
	}
	l.cleanWithinSegment("k=2", "x=1 y=1 z=1")
	must(t, l.erase())
	if first := l.Log.Segments().FirstOffset(); first != 5 {
		t.Fatalf("segments start at offset %d, want 5", first)
	}
	absent.Isolate(false)
	l.TransferTo(absent.Node)
	absent.wantTotals(keyrules.Counts{Stored: 3, Duplicate: 2, Conflicting: 1, Unchecked: 4})
}
