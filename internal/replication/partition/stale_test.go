package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// A leader with stale metadata rejects batches with a retriable error, also those that follow them
// once the metadata is current again, and stores all of them when they are retried in order.
func TestStaleMetadataRejectsBatches(t *testing.T) {
	c := newCluster(t, 311, nil)
	l := c.leader()
	l.stored(sequence(0))
	l.stale.Store(true)
	if a := l.produce(sequence(1)); !errors.Is(a.Err, errStaleMetadata) {
		t.Fatalf("with stale metadata: %+v", a)
	}
	l.stale.Store(false)
	if a := l.produce(sequence(2)); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("the batch after the rejected one: %+v", a)
	}
	l.stored(sequence(1))
	l.stored(sequence(2))
}

// Leadership moves to the only replica whose metadata is current, and stays there.
func TestStaleLeaderTransfersLeadership(t *testing.T) {
	c := newCluster(t, 312, nil)
	old := c.leader()
	old.stored(sequence(0))
	current := old.ID%3 + 1
	for _, n := range c.nodes {
		n.stale.Store(n.ID != current)
	}
	c.Advance(10 * time.Second)
	term := c.leader().p.Status().Term
	c.Advance(30 * time.Second)
	if l := c.leader(); l.ID != current || l.p.Status().Term != term {
		t.Errorf("node %d leads in term %d, want node %d in term %d", l.ID, l.p.Status().Term, current, term)
	}
}

// Stale metadata on all nodes delays no election.
func TestStaleReplicasElect(t *testing.T) {
	c := newCluster(t, 313, nil)
	old := c.leader()
	old.stored(sequence(0))
	for _, n := range c.nodes {
		n.stale.Store(true)
	}
	c.Lose = func(p steptest.Packet) bool { return p.From == old.ID }
	before := c.Clock.Now()
	c.leader(old.ID)
	if took := c.Clock.Now().Sub(before); took > 2500*time.Millisecond {
		t.Errorf("failover took %v, want at most 2.5s", took)
	}
	for _, n := range c.nodes {
		n.stale.Store(false)
	}
}
