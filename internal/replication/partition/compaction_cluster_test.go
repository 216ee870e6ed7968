package partition

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2. A
// key without a value is a tombstone. In what a consumer reads, "3:a=1" is the record at offset 3.

// compactedCluster returns a cluster with cleanup.policy=compact, and its leader.
func compactedCluster(t *testing.T) (*cluster, *clusterNode) {
	c := newCluster(t, 1, nil)
	for _, n := range c.nodes {
		n.useCompaction()
	}
	return c, c.leader()
}

func (n *clusterNode) useCompaction() {
	settings := testSettings()
	compacted(settings)
	n.p.ApplyConfig(func() *Settings { return settings })
}

// decide runs a compaction check and lets the followers apply its result.
func (n *clusterNode) decide() sections.Compaction {
	n.p.ApplyCompaction(math.MaxInt64, 0)
	n.c.Advance(500 * time.Millisecond)
	return n.p.Status().Compaction
}

// order has the leader store batches and raise the target past them. The given nodes then clean.
func (n *clusterNode) order(batches []string, cleaners ...*clusterNode) {
	n.c.T.Helper()
	for _, records := range batches {
		n.stored(keyed(-1, 0, n.c.Clock.Now(), records))
	}
	n.p.loop.Post(func(time.Time) { n.p.sm.raft.RequestRoll() })
	n.c.Run()
	n.decide()
	n.c.clean(cleaners...)
}

func (c *cluster) clean(nodes ...*clusterNode) {
	c.T.Helper()
	for _, n := range nodes {
		cleanFully(c.T, n.p)
	}
	c.Run()
}

// expireTombstones has the leader set the mark and raise the floor to it.
func (n *clusterNode) expireTombstones() {
	n.c.T.Helper()
	mark := n.decide().Mark
	n.c.Advance(testDeleteRetention)
	if c := n.decide(); c.Floor == mark {
		n.c.T.Fatalf("floor rose without the time for stale replicas: %+v", c)
	}
	n.c.Advance(testDeleteRetention)
	if c := n.decide(); c.Floor != mark {
		n.c.T.Fatalf("compaction = %+v, want the floor at %d", c, mark)
	}
}

type changeCounter struct{ changes int }

func (c *changeCounter) Changed() { c.changes++ }

func TestFollowersRollAtTargetAndCleanAlike(t *testing.T) {
	c, l := compactedCluster(t)
	original := keyed(7, 0, c.Clock.Now(), "a=1 b=1")
	l.stored(original)
	l.order([]string{"a=2", "b=2"}, c.nodes...)
	c.Advance(2 * time.Second)
	for _, n := range c.nodes {
		wantRecords(t, n.p, "2:a=2 3:b=2")
		if first := n.Log.Segments().FirstOffset(); first != 4 {
			t.Errorf("node %d keeps segments from offset %d, want 4", n.ID, first)
		}
	}
	l.Kill(true)
	if a := c.leader().produce(original); a.Err != nil || a.Base != 0 || a.Decision.Outcome != dedupe.Duplicate {
		t.Errorf("retry after a failover = %+v, want a duplicate at offset 0", a)
	}
}

// A leader that has not cleaned must not serve a value whose tombstone other replicas have dropped.
func TestSlowCleanerWithholdsBelowFloor(t *testing.T) {
	c, l := compactedCluster(t)
	slow, other := c.others(l)
	l.order([]string{"a=1 b=1", "a", "c=1"}, l, other)
	l.expireTombstones()
	l.order([]string{"c", "d=1"}, l, other)
	if got := l.decide(); got.Floor != 4 || got.Mark != 6 {
		t.Fatalf("compaction = %+v, want floor 4 and mark 6", got)
	}
	if _, _, err := consume(slow.p, 0); !errors.Is(err, raftgroup.ErrNotLeader) || slow.p.Cleaning().ReadersWait {
		t.Fatalf("read from the slow follower: %v, %+v", err, slow.p.Cleaning())
	}

	l.TransferTo(slow.Node)
	if got := slow.p.Status().Compaction; got.Mark != 4 || !slow.p.Cleaning().ReadersWait {
		t.Fatalf("new leader has %+v and %+v, want the mark at the floor and waiting readers", got, slow.p.Cleaning())
	}
	a, err := slow.p.Available(0, 1000)
	if got, _, readErr := consume(slow.p, 3); got != "" || a != (Availability{}) || err != nil || readErr != nil {
		t.Errorf("below the mark: read %q, %v; available %+v, %v", got, readErr, a, err)
	}
	if _, err := slow.p.FindTime(0, 6, 0); !errors.Is(err, raftgroup.ErrNotLeader) {
		t.Errorf("lookup by time below the mark: %v", err)
	}
	if got, _, err := consume(slow.p, 4); got != "4:c 5:d=1" {
		t.Errorf("from the mark: %q, %v", got, err)
	}

	var watcher changeCounter
	slow.p.Watch(&watcher)
	c.clean(slow)
	if watcher.changes != 1 || slow.p.Cleaning().ReadersWait {
		t.Errorf("after the pass: %d notifications, %+v", watcher.changes, slow.p.Cleaning())
	}
	wantRecords(t, slow.p, "1:b=1 4:c 5:d=1")
}

// A leader whose passes fail would withhold the offsets below the floor for good.
func TestLeaderThatCannotCleanUpToFloorTransfersLeadership(t *testing.T) {
	for _, failure := range []error{vfs.ErrDiskFull, errors.New("too many open files")} {
		c, l := compactedCluster(t)
		slow, other := c.others(l)
		failPass := func() {
			if _, err := slow.p.Clean(t.Context(), passOptions(func() error { return failure })); !errors.Is(err, failure) {
				t.Fatalf("Clean = %v, want %v", err, failure)
			}
			c.Advance(5 * time.Second)
		}
		l.order([]string{"a=1 b=1", "a", "c=1"}, l, other)
		l.TransferTo(slow.Node)
		if failPass(); c.leader() != slow {
			t.Fatal("a leader that serves every offset has transferred leadership")
		}
		slow.TransferTo(l.Node)
		l.expireTombstones()
		l.p.TransferLeadership(slow.ReplicaID())
		if c.Advance(5 * time.Second); c.leader() == slow {
			t.Fatal("a replica that cannot clean up to the floor has accepted leadership")
		}

		slow.p.loop.Post(func(time.Time) { slow.p.sm.passFailed = false }) // as after a restart
		c.leader().TransferTo(slow.Node)
		if failPass(); c.leader() == slow {
			t.Fatalf("after %v the leader keeps leading with %+v", failure, slow.p.Cleaning())
		}
		c.leader().stored(keyed(-1, 0, c.Clock.Now(), "d=1"))
		c.clean(slow)
		c.leader().TransferTo(slow.Node)
		wantRecords(t, slow.p, "1:b=1 3:c=1 4:d=1")
	}
}

func TestSlowCleanerLowersMarkAndServes(t *testing.T) {
	c, l := compactedCluster(t)
	slow, _ := c.others(l)
	l.order([]string{"a=1", "a", "b=1"}, l)
	l.decide()
	l.TransferTo(slow.Node)
	c.Advance(3 * testDeleteRetention)
	if got := slow.decide(); got != (sections.Compaction{Target: 3}) {
		t.Errorf("compaction = %+v, want neither mark nor floor", got)
	}
	wantRecords(t, slow.p, "0:a=1 1:a 2:b=1")
}

func TestAbsentReplicaMissesNoTombstone(t *testing.T) {
	for _, bySnapshot := range []bool{false, true} {
		c, l := compactedCluster(t)
		absent, other := c.others(l)
		l.order([]string{"a=1 b=1"}, c.nodes...)
		l.order([]string{"c=1"})
		absent.Isolate(true)
		l.order([]string{"a", "c=2"}, l, other)
		l.expireTombstones()
		c.clean(l, other)
		if bySnapshot {
			c.Clock.Advance(11 * time.Minute) // the leader stops keeping segments for it
			c.Advance(2 * time.Second)
		}
		// The replica returns during a pass toward its old target.
		_, err := absent.p.Clean(t.Context(), passOptions(func() error {
			absent.Isolate(false)
			c.Until("the replica to catch up", func() bool { return absent.p.Status().Compaction.Floor == 5 })
			return nil
		}))
		if installed := absent.p.sm.installs.Load() > 0; installed != bySnapshot || errors.Is(err, ErrInterrupted) != bySnapshot {
			t.Fatalf("snapshot installed: %t, want %t; pass ended with %v", installed, bySnapshot, err)
		}
		c.leader().TransferTo(absent.Node)
		c.clean(absent)
		wantRecords(t, absent.p, "1:b=1 4:c=2")
	}
}

// Without the policy compact, a replica still cleans what it withholds, and nothing above that.
func TestWithdrawnCompactionEndsAtTheMark(t *testing.T) {
	c, l := compactedCluster(t)
	slow, other := c.others(l)
	l.order([]string{"a=1 b=1", "a", "c=1"}, l, other)
	l.expireTombstones()
	l.order([]string{"b=2", "c=2"})
	for _, n := range c.nodes {
		n.p.ApplyConfig(testSettings)
	}
	c.clean(c.nodes...)
	l.TransferTo(slow.Node)
	for _, n := range c.nodes {
		wantRecords(t, n.p, "1:b=1 2:a 3:c=1 4:b=2 5:c=2")
	}
}
