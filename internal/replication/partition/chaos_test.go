package partition

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// chaos injects faults into a cluster while its producers send one batch at a time and retry it
// until it succeeds.
type chaos struct {
	*cluster
	next   []batch.Sequence // per producer
	stored map[batch.Offset]string
	asked  []*chaosRequest
}

type chaosRequest struct {
	*pending
	id       int
	sequence batch.Sequence
	to       *clusterNode
}

// turn injects a random fault and advances the producers.
func (c *chaos) turn() {
	n := c.nodes[c.Rand.IntN(3)]
	switch k := c.Rand.IntN(100); {
	case k < 4:
		n.Isolate(true)
	case k < 6:
		o := c.nodes[c.Rand.IntN(3)]
		c.Cut[[2]int{n.ID, o.ID}] = true
	case k < 16:
		clear(c.Cut)
	case k < 18:
		n.Frozen = true
	case k < 28:
		for _, n := range c.nodes {
			n.Frozen = false
		}
	case k < 30 && !n.Stopped:
		n.Kill(c.Rand.IntN(2) == 0)
		for _, q := range c.asked {
			if q.to == n && !q.ended() {
				q.dead = true
			}
		}
	case k < 45:
		for _, n := range c.nodes {
			if n.Stopped {
				n.Start()
			}
		}
	case k < 49 && !n.Stopped:
		n.p.TransferLeadership(steptest.ReplicaOf(c.Rand.IntN(3) + 1))
	case k < 52 && !n.Stopped:
		n.p.loop.Post(func(time.Time) { n.p.sm.raft.RequestRoll() })
	case k < 54 && !n.Stopped:
		start := n.p.Status().HighWatermark - 5
		n.p.loop.Post(func(time.Time) { n.p.sm.proposeLogStart(start, reasonDeleteRecords) })
		maintain(n.p, raftgroup.TaskRetention)
	case k < 56 && !n.Stopped:
		n.p.ReportNodeDown(uint32(c.Rand.IntN(3) + 1))
	}
	c.produce()
	for range c.Rand.IntN(4) {
		c.Deliver()
		for _, n := range c.nodes {
			if !n.Stopped && c.Rand.IntN(2) == 0 {
				n.Step()
			}
			if !n.Stopped && !n.Frozen && c.Rand.IntN(2) == 0 {
				n.Flushers.Step()
			}
		}
	}
	c.Advance(time.Duration(c.Rand.IntN(20)) * 10 * time.Millisecond)
	c.checkResponses()
}

// produce has a random subset of the producers send or resend their current batch.
func (c *chaos) produce() {
	for id := range c.next {
		to := c.nodes[c.Rand.IntN(3)]
		if to.Stopped || c.Rand.IntN(2) == 0 {
			continue
		}
		acks := int16(-1)
		if c.Rand.IntN(4) == 0 {
			acks = 1
		}
		p := to.submit(c.batch(id, c.next[id]), acks)
		c.asked = append(c.asked, &chaosRequest{pending: p, id: id, sequence: c.next[id], to: to})
	}
}

func (c *chaos) batch(id int, first batch.Sequence) []byte {
	return batchOf(batch.ProducerID(id+1), 0, first, 1, []byte(fmt.Sprintf("%d of %d %0*d", first, id, 50*(id+1), 0)))
}

// checkResponses checks the responses that have arrived. A batch is retried until it succeeds.
func (c *chaos) checkResponses() {
	waiting := c.asked[:0]
	for _, q := range c.asked {
		if !q.ended() {
			if !q.dead {
				waiting = append(waiting, q)
			}
			continue
		}
		c.checkResponse(q)
	}
	c.asked = waiting
}

func (c *chaos) checkResponse(q *chaosRequest) {
	key := fmt.Sprint(q.id, " ", q.sequence)
	switch err := q.ack.Err; {
	case err == nil:
		if had, known := c.stored[q.ack.Base]; known && had != key {
			c.T.Fatalf("offset %d was acknowledged for %q and then for %q", q.ack.Base, had, key)
		}
		c.stored[q.ack.Base] = key
		if q.sequence == c.next[q.id] {
			c.next[q.id]++
		}
	case errors.Is(err, ErrRejected):
		// Correct for an old retry that has left the window.
		if q.ack.Decision.Reason == dedupe.SequenceGap || q.sequence >= c.next[q.id] {
			c.T.Fatalf("%q was rejected with %+v, next sequence is %d", key, q.ack.Decision, c.next[q.id])
		}
	case !errors.Is(err, raftgroup.ErrNotLeader) && !errors.Is(err, raftgroup.ErrLeadershipLost) && !errors.Is(err, ErrNotEnoughReplicas):
		c.T.Fatalf("%q: unexpected error %v", key, err)
	}
}

// Under any faults, every acknowledged batch is stored once at its offset, and no producer is told
// of a gap that does not exist.
func TestRandomFaultsLoseAndDuplicateNothing(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	for seed := range testsize.Pick[uint64](3, 20) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := &chaos{stored: map[batch.Offset]string{}, next: make([]batch.Sequence, 4)}
			c.cluster = newCluster(t, seed, func(c *cluster) {
				c.minInSync = 1 + int(seed%3)
				c.Loss = int(seed%4) * 5
				c.Late = time.Duration(seed%3) * 60 * time.Millisecond
				c.lagMax = 3 * time.Second
			})
			for range 150 {
				c.turn()
			}
			c.settle()
			c.check()
			if testing.Verbose() {
				t.Log(len(c.stored), c.leader().p.Status().Term, c.next)
			}
		})
	}
}

// check reads one replica's log: every acknowledged batch is at its offset, and none is there
// twice.
func (c *chaos) check() {
	seen := map[string]batch.Offset{}
	log := c.nodes[0].Log.Segments()
	for i := log.FirstIndex(); i <= log.LastIndex(); i++ {
		e, err := log.Entry(i)
		must(c.T, err)
		h, ok := batch.ParseHeader(e.Data)
		if e.Kind != 0 && !ok || len(e.Data) < batch.HeaderSize || h.ProducerID < 1 || h.ProducerID > 4 {
			continue
		}
		key := fmt.Sprint(int(h.ProducerID)-1, " ", h.BaseSequence)
		if at, twice := seen[key]; twice {
			c.T.Fatalf("%q is stored at %d and at %d", key, at, h.BaseOffset)
		}
		seen[key] = h.BaseOffset
	}
	for offset, key := range c.stored {
		if at, found := seen[key]; found && at != offset {
			c.T.Fatalf("%q is stored at %d, but was acknowledged with %d", key, at, offset)
		} else if !found && offset >= log.FirstOffset() {
			c.T.Fatalf("%q was acknowledged with offset %d, but is not stored", key, offset)
		}
	}
}
