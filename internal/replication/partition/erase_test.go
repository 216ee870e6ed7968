package partition

import (
	"errors"
	"testing"
	"time"
)

// cleanWithinSegment has the leader store two batches in one segment and clean only the first, as
// after a pass that has filled its map.
func (n *clusterNode) cleanWithinSegment(first, second string) {
	n.c.t.Helper()
	n.stored(keyed(-1, 0, n.c.clock.Now(), first))
	next := n.p.Status().Compaction
	next.Target = n.p.Status().HighWatermark
	n.stored(keyed(-1, 0, n.c.clock.Now(), second))
	n.p.loop.Post(func(time.Time) { n.p.sm.proposeCompaction(next) })
	n.c.advance(500 * time.Millisecond)
	n.c.clean(n)
}

func (n *clusterNode) erase() error { return n.p.Erase(func(int) error { return nil }) }

func TestErasingWaitsForAMove(t *testing.T) {
	p := newPrefixMove(t, 1)
	p.begin(1)
	p.l.cleanWithinSegment("k0=new", "k1=new")
	if err := p.l.erase(); !errors.Is(err, ErrInterrupted) {
		t.Errorf("Erase during the move = %v, want %v", err, ErrInterrupted)
	}
	p.reconcileUntil("the promotion", p.reached)
	p.advance(2 * time.Second)
	must(t, p.l.erase())
	if first := p.l.log.Segments().FirstOffset(); first != transferKeys+1 || p.snapshots != 1 {
		t.Errorf("segments start at offset %d after %d snapshots, want %d and 1", first, p.snapshots, transferKeys+1)
	}
}

func TestFollowerWithinTrimmedEntriesGetsSnapshot(t *testing.T) {
	c, l := compactedCluster(t)
	absent, _ := c.others(l)
	original := keyed(7, 0, c.clock.Now(), "a=1 b=1")
	c.isolate(absent, true)
	l.stored(original)
	l.cleanWithinSegment("a=2", "c=1")
	must(t, l.erase())
	c.isolate(absent, false)
	l.transferTo(absent)
	if installs := absent.p.sm.installs.Load(); installs != 1 {
		t.Errorf("installed %d snapshots, want 1", installs)
	}
	wantRecords(t, absent.p, "1:b=1 2:a=2 3:c=1")
	if a := absent.produce(original); a.Err != nil || a.Base != 0 {
		t.Errorf("retry of a trimmed batch = %+v, want offset 0", a)
	}
}
