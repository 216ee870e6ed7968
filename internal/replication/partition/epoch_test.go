//go:build !race

// These tests step all replicas from one goroutine, so the race detector would find nothing.

package partition

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// epochCache models Kafka's leader epoch cache (KIP-101): the start offset of each epoch that has
// records.
type epochCache []epochStart

type epochStart struct {
	epoch int32
	start batch.Offset
}

// begin records a new leader, and drops epochs without records.
func (c *epochCache) begin(epoch int32, at batch.Offset) {
	*c = slices.DeleteFunc(*c, func(e epochStart) bool { return e.start >= at })
	*c = append(*c, epochStart{epoch, at})
}

// trim records the deletion of the records before an offset.
func (c *epochCache) trim(to batch.Offset) {
	first := epochStart{epoch: -1}
	*c = slices.DeleteFunc(*c, func(e epochStart) bool {
		gone := e.start <= to
		if gone {
			first = epochStart{e.epoch, to}
		}
		return gone
	})
	if first.epoch >= 0 {
		*c = slices.Insert(*c, 0, first)
	}
}

func (c epochCache) end(epoch int32, logEnd batch.Offset) (last int32, end batch.Offset) {
	switch epoch {
	case -1:
		return -1, -1
	case c[len(c)-1].epoch:
		return epoch, logEnd
	}
	higher := slices.IndexFunc(c, func(e epochStart) bool { return e.epoch > epoch })
	switch higher {
	case -1:
		return -1, -1
	case 0:
		return epoch, c[0].start
	}
	return c[higher-1].epoch, c[higher].start
}

// Across failovers, truncations and deletions, EpochEnd agrees with Kafka's leader epoch cache.
func TestEpochEndMatchesKafka(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	for seed := range testsize.Pick[uint64](1, 4) {
		c := newCluster(t, seed, nil)
		var cache epochCache
		l := c.leader()
		next := 0
		for range 25 {
			switch c.Rand.IntN(6) {
			case 0: // failover with truncation
				old := l
				old.Isolate(true)
				for range c.Rand.IntN(3) {
					old.submit(batchOf(-1, -1, -1, 1, []byte("lost")), 1)
				}
				c.Run()
				c.leader(old.ID)
				old.Isolate(false)
				c.Advance(time.Second)
				l = c.leader()
			case 1:
				a, _ := c.others(l)
				l.p.TransferLeadership(a.ReplicaID())
				c.Advance(time.Second)
				l = c.leader()
			case 2:
				to := batch.Offset(c.Rand.IntN(next + 1))
				l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(to, reasonDeleteRecords) })
				c.Advance(time.Second)
				c.Skip(replicatest.CatchUpTimeout)
				l = c.leader()
				maintain(l.p, raftgroup.TaskRetention)
				c.Run()
			}
			now := l.p.Status()
			if term := int32(now.Term); len(cache) == 0 || cache[len(cache)-1].epoch != term {
				cache.begin(term, now.HighWatermark)
			}
			cache.trim(now.LogStart)
			for range c.Rand.IntN(6) {
				l.stored(sequence(next))
				next++
			}
			end := l.p.Status().HighWatermark
			for epoch := int32(-1); epoch <= int32(now.Term)+2; epoch++ {
				last, offset, err := l.p.EpochEnd(epoch)
				must(t, err)
				if wantLast, want := cache.end(epoch, end); last != wantLast || offset != want {
					t.Fatalf("seed %d: EpochEnd(%d) = offset %d, epoch %d; want offset %d, epoch %d; cache %v", seed, epoch, offset, last, want, wantLast, cache)
				}
			}
		}
	}
}

// A batch fenced to one term is stored in no other, even if the same replica leads again.
func TestSubmissionIsFencedByTerm(t *testing.T) {
	c := newCluster(t, 9, nil)
	old := c.leader()
	term := old.p.Status().Term
	within := func(term batch.Term) Ack {
		p := old.submitWithin(term, batchOf(-1, -1, -1, 1, []byte("x")), -1)
		c.Until("a response", p.ended)
		return p.ack
	}
	if a := within(term); a.Err != nil || a.Base != 0 {
		t.Fatalf("in its term: response = %+v, want offset 0", a)
	}
	next, _ := c.others(old)
	old.p.TransferLeadership(next.ReplicaID())
	c.Until("the transferee to lead", func() bool { return next.p.Status().Ready })
	next.stored(sequence(0))
	next.p.TransferLeadership(old.ReplicaID())
	c.Until("the old leader to lead again", func() bool { return old.p.Status().Ready })
	if a := within(term); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("in a later term: response = %+v, want ErrNotLeader", a)
	}
	if a := within(old.p.Status().Term); a.Err != nil || a.Base != 2 {
		t.Fatalf("fenced to the new term: response = %+v, want offset 2", a)
	}
}
