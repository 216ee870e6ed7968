package partition

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// In what a consumer reads, "3:a=1" is the record at offset 3.

// cleanWithinSegment has the leader store two batches in one segment and clean only the first, as
// after a pass that has filled its map.
func (n *clusterNode) cleanWithinSegment(first, second string) {
	n.c.T.Helper()
	n.stored(keyed(-1, 0, n.c.Clock.Now(), first))
	next := n.p.Status().Compaction
	next.Target = n.p.Status().HighWatermark
	n.stored(keyed(-1, 0, n.c.Clock.Now(), second))
	n.p.loop.Post(func(time.Time) { n.p.sm.proposeCompaction(next) })
	n.c.Advance(500 * time.Millisecond)
	n.c.clean(n)
}

func (n *clusterNode) erase() error { return n.p.Erase(func(int) error { return nil }) }

func TestFollowerWithinTrimmedEntriesGetsSnapshot(t *testing.T) {
	c, l := compactedCluster(t)
	absent, _ := c.others(l)
	original := keyed(7, 0, c.Clock.Now(), "a=1 b=1")
	absent.Isolate(true)
	l.stored(original)
	l.cleanWithinSegment("a=2", "c=1")
	must(t, l.erase())
	absent.Isolate(false)
	l.TransferTo(absent.Node)
	if installs := absent.p.sm.installs.Load(); installs != 1 {
		t.Errorf("installed %d snapshots, want 1", installs)
	}
	wantRecords(t, absent.p, "1:b=1 2:a=2 3:c=1")
	if a := absent.produce(original); a.Err != nil || a.Base != 0 {
		t.Errorf("retry of a trimmed batch = %+v, want offset 0", a)
	}
}

// A follower installs a snapshot with files at each step of its own trim.
func TestInstallOvertakesFollowersTrim(t *testing.T) {
	for at := 0; ; at++ {
		c, l := compactedCluster(t)
		f, _ := c.others(l)
		l.cleanWithinSegment("a=1", "b=1")
		c.clean(f)
		f.Isolate(true)
		l.cleanWithinSegment("a=2", "c=1")
		c.Clock.Advance(11 * time.Minute) // the leader stops keeping segments
		c.Advance(2 * time.Second)
		must(t, l.erase())
		steps := 0
		err := f.p.Erase(func(int) error {
			if steps++; steps == at+1 {
				f.Isolate(false)
				c.Until("the install", func() bool { return f.p.sm.installs.Load() == 1 })
			}
			return nil
		})
		if steps <= at && at >= 3 {
			break
		}
		if !errors.Is(err, ErrInterrupted) {
			t.Fatalf("step %d: Erase = %v, want %v", at, err, ErrInterrupted)
		}
		names, err := f.FS.List("data/groups/7")
		if all := strings.Join(names, " "); err != nil || strings.Contains(all, ".tmp") || strings.Contains(all, ".trim") {
			t.Errorf("step %d: files = %s, %v, want none of the trim", at, all, err)
		}
		f.CutPower()
		f.Start()
		l.TransferTo(f.Node)
		wantRecords(t, f.p, "1:b=1 2:a=2 3:c=1")
	}
}

// A fetch has located its batches when their segment is replaced.
func TestReadOutlastsTrim(t *testing.T) {
	_, l := compactedCluster(t)
	l.cleanWithinSegment("a=1", "b=1")
	log := l.Log.Segments()
	ranges, err := log.Locate(1, 2, 1<<20, true, nil)
	must(t, err)
	want, err := log.Read(nil, ranges)
	must(t, errors.Join(err, l.erase()))
	if got, err := log.Read(nil, ranges); err != nil || !bytes.Equal(got, want) {
		t.Errorf("Read = %q, %v, want %q", got, err, want)
	}
	if _, err := ranges[0].ReadChunk(want, 0, len(want)); err == nil {
		t.Error("an unverified read of the replaced segment succeeded")
	}
}
