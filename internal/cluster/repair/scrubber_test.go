package repair

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadertable"
)

// scrubFor runs a new Scrubber, as after a restart, that is due every hour.
func (n *fakeNode) scrubFor(d time.Duration) ScrubStats {
	s := NewScrubber(ScrubberConfig{
		Reader: n.reader, FS: n.cfg.FS, Dir: "/data", Rate: 1 << 30, Interval: time.Hour, Now: time.Now,
		Logger: n.lines.Logger(),
	})
	runFor(n.cluster.t, d, s.Run)
	return s.Stats()
}

func TestScrubberKeepsItsIntervalAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		n := c.nodes[1]
		first := n.scrubFor(scrubCheckInterval)
		if first.ScrubCompleted == 0 || first.ScrubbedBytes == 0 || first.ScrubFindings != 0 {
			t.Fatalf("first run: %+v, want a pass without findings", first)
		}

		n.corrupt(1)
		if got := n.scrubFor(50 * time.Minute); got != first {
			t.Fatalf("before the next pass is due: %+v, want %+v", got, first)
		}
		if got := n.scrubFor(11 * time.Minute); got.ScrubFindings != 1 || n.faults.Of(group, c.id) != leadertable.Corrupt {
			t.Fatalf("after the next pass: %+v, want a corrupt replica", got)
		}
	})
}

func TestCorruptScrubPositionStartsANewPass(t *testing.T) {
	position := scrubPosition{started: 1, completed: 2, group: 3, first: runsBase + 4}
	encoded := [scrubPositionBytes]byte(position.encode())
	if got := parseScrubPosition(encoded); got != position {
		t.Fatalf("parsed %+v, want %+v", got, position)
	}

	for i := range encoded {
		changed := encoded
		changed[i] ^= 1
		if got := parseScrubPosition(changed); got != (scrubPosition{}) {
			t.Errorf("with byte %d changed: parsed %+v", i, got)
		}
	}
}
