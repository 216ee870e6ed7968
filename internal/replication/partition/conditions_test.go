package partition

import (
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

func TestHandoverFollowsFailingKeyRuns(t *testing.T) {
	flushes, lookups := failRuns{errfs.OpCreate, syscall.EMFILE}, failRuns{errfs.OpOpen, syscall.EMFILE}
	for _, row := range []struct {
		name           string
		fault          failRuns
		nodes, changes int
	}{
		{"the leader's flushes", flushes, 1, 1},
		{"the leader's lookups", lookups, 1, 1},
		{"all flushes", flushes, 3, 0},
		{"all lookups", lookups, 3, 2}, // a replica must lead to find out
	} {
		t.Run(row.name, func(t *testing.T) {
			var faults [3]failRuns
			c := newCluster(t, 24, func(c *cluster) {
				c.configure = byKey
				c.Wrap = func(node int, fs vfs.FS) vfs.FS { return errfs.Wrap(fs, &faults[node-1]) }
			})
			wantAck(t, c.leader().send(numbered(0, 10)), 0, 0)
			c.Advance(time.Second)
			before := c.leader().p.Status().Term

			for i := range row.nodes {
				faults[i] = row.fault
			}
			var last Ack
			for i := 10; i < 400; i += 10 {
				last = c.leader().send("k0=v " + numbered(i, i+10))
				c.Advance(time.Second)
			}

			changes := int(c.leader().p.Status().Term - before)
			if changes != row.changes || (last.Err == nil) != (row.nodes == 1) {
				t.Errorf("%d leader changes, want %d; the last batch got the error %v", changes, row.changes, last.Err)
			}
			clear(faults[:])
		})
	}
}

// A replica that has resigned declines leader balancing, but not a leader that rejects work.
func TestHandoverReachesAReplicaThatBacksOff(t *testing.T) {
	c := newCluster(t, 301, nil)
	old := c.leader()
	old.stored(sequence(0))
	c.Advance(time.Second)
	old.Frozen = true
	old.submit(sequence(1), -1)

	l := c.leader(old.ID)
	old.Frozen = false
	for range 20 { // its disk proves to be fast again
		must(t, l.produce(recordsOf(-1, 0, "a=1")).Err)
		c.Advance(300 * time.Millisecond)
	}

	for _, n := range c.nodes {
		if n != old {
			n.cap = 1
		}
	}
	if a := l.produce(recordsOf(99, 0, "a=1")); a.Err == nil {
		t.Fatal("the leader accepted a producer above its limit")
	}

	c.Advance(5 * time.Second)
	if !old.p.Status().Ready {
		t.Error("the only replica with room for the producer does not lead")
	}
}
