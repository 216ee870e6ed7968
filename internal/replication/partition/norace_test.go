//go:build !race

package partition

import (
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// faultStride is the distance between the disk operations that fail in turn.
const faultStride = 1

// These long tests step all replicas from one goroutine, so the race detector would find nothing.

func TestMovesSurviveFaults(t *testing.T) { sweepMoves(t, 11) }

func TestRandomMovesSurviveFaults(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { wander(t, seed) })
	}
}

// With min.insync.replicas above the majority and a follower down, acks=1 keeps working.
func TestAcks1ReleasesMailboxWhileFollowerIsDown(t *testing.T) {
	c := newCluster(t, 102, func(c *cluster) { c.minInSync = 3; c.lagMax = 2 * time.Second })
	l := c.leader()
	c.until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	_, dead := c.others(l)
	dead.kill(true)
	for i := range 2 * raftgroup.MaxHeldBytes / 100_000 {
		p := l.submit(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 100_000)), 1)
		c.run()
		if !p.ended() || p.ack.Err != nil {
			t.Fatalf("%d: %v %+v", i, p.ended(), p.ack)
		}
	}
	if l.p.loop.TestHooks().HeldBytes() > 0 {
		t.Errorf("all batches are acknowledged and applied (high watermark %d, ISR %v), but %d bytes are held; Submit would block until the follower returns",
			l.p.Status().HighWatermark, l.p.Status().InSync, l.p.loop.TestHooks().HeldBytes())
	}
}
