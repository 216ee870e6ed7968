package partition

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// epochCache is what a Kafka broker keeps to answer OffsetForLeaderEpoch (KIP-101): the leader epochs that have records, and where
// each begins.
type epochCache []epochStart

type epochStart struct {
	epoch int32
	start batch.Offset
}

// begin notes a new leader; of an epoch without records nothing stays.
func (c *epochCache) begin(epoch int32, at batch.Offset) {
	*c = slices.DeleteFunc(*c, func(e epochStart) bool { return e.start >= at })
	*c = append(*c, epochStart{epoch, at})
}

// trim notes that the records before an offset are deleted.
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

// TestEpochEnd: whatever happens to leaders, to what they have not committed and to old records, an epoch ends where it ends in
// Kafka's cache.
func TestEpochEnd(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	for seed := range uint64(4) {
		c := newCluster(t, seed, nil)
		var cache epochCache
		l := c.leader()
		next := 0
		for range 25 {
			switch c.rng.IntN(6) {
			case 0: // a leader of which something is cut off
				old := l
				c.isolate(old, true)
				for range c.rng.IntN(3) {
					old.submit(batchOf(-1, -1, -1, 1, []byte("lost")), 1)
				}
				c.run()
				l = c.leader(old.n)
				c.isolate(old, false)
				c.pass(time.Second)
				l = c.leader()
			case 1:
				a, _ := c.others(l)
				l.p.TransferLeadership(replicaOf(a.n))
				c.pass(time.Second)
				l = c.leader()
			case 2:
				to := batch.Offset(c.rng.IntN(next + 1))
				l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(to) })
				c.pass(raftgroup.TestCatchUpTimeout)
				l = c.leader()
				housekeep(l.p, raftgroup.TaskRetention)
				c.run()
			}
			now := l.p.Status()
			if term := int32(now.Term); len(cache) == 0 || cache[len(cache)-1].epoch != term {
				cache.begin(term, now.HighWatermark)
			}
			cache.trim(now.LogStart)
			for range c.rng.IntN(6) {
				l.stored(sequence(next))
				next++
			}
			end := l.p.Status().HighWatermark
			for epoch := int32(-1); epoch <= int32(now.Term)+2; epoch++ {
				last, offset, err := l.p.EpochEnd(epoch)
				must(t, err)
				if wantLast, want := cache.end(epoch, end); last != wantLast || offset != want {
					t.Fatalf("seed %d: epoch %d ends at %d, behind epoch %d; in Kafka at %d, behind epoch %d: %v", seed, epoch, offset, last, want, wantLast, cache)
				}
			}
		}
	}
}

// A batch for one term is stored in no other, also when the same replica leads again.
func TestSubmissionOfOneTerm(t *testing.T) {
	c := newCluster(t, 9, nil)
	old := c.leader()
	term := old.p.Status().Term
	within := func(term batch.Term) Ack {
		p := old.submitWithin(term, batchOf(-1, -1, -1, 1, []byte("x")), -1)
		c.until("an answer", p.ended)
		return p.ack
	}
	if a := within(term); a.Err != nil || a.Base != 0 {
		t.Fatalf("in its term: %+v", a)
	}
	next, _ := c.others(old)
	old.p.TransferLeadership(replicaOf(next.n))
	c.until("the other one leads", func() bool { return next.p.Status().Ready })
	next.stored(sequence(0))
	next.p.TransferLeadership(replicaOf(old.n))
	c.until("the first one leads again", func() bool { return old.p.Status().Ready })
	if a := within(term); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
		t.Fatalf("in a later term: %+v", a)
	}
	if a := within(old.p.Status().Term); a.Err != nil || a.Base != 2 {
		t.Fatalf("in the new term: %+v", a)
	}
}
