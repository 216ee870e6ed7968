package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// produceTimeout is how long the broker may wait before it responds with REQUEST_TIMED_OUT.
	produceTimeout = 3 * time.Second
	// maxInFlight leaves room in the deduplication window for an acknowledged batch to verify.
	maxInFlight     = rawproducer.Window - 1
	maxPacedPayload = 8 << 10 // bytes
)

var pacedConfig = rawproducer.Config{
	MaxPayload:     maxPacedPayload,
	ProduceTimeout: produceTimeout,
	Rejected:       []int16{harness.CodeStorage, harness.CodeNotLeader},
	Indeterminate:  []int16{harness.CodeTimedOut},
	StrictPipeline: true,
}

// pacedProducer is a raw producer for one partition that has a quota. It creates new batches
// only when all earlier ones are acknowledged.
type pacedProducer struct {
	raw       *rawproducer.Producer
	c         *chaosTest
	name      int32
	partition *harness.Partition
	rng       *rand.Rand
	quota     quota

	stored atomic.Int64 // batches
	// consecutive counts the rejections since the last success. A timeout counts as fullAfter.
	consecutive atomic.Int64
}

func newPacedProducer(c *chaosTest, name int32) *pacedProducer {
	p := &pacedProducer{
		c: c, name: name, partition: c.Partitions[int(name)%len(c.Partitions)],
		rng: c.Rand(1 + int(name)),
	}
	p.raw = c.pool.New(name, p.rng, p.partition)
	p.raw.OnResponse = p.count
	return p
}

func (p *pacedProducer) count(_ rawproducer.Attempt, code int16) {
	switch code {
	case 0:
		p.stored.Add(1)
		p.consecutive.Store(0)
	case harness.CodeTimedOut:
		p.consecutive.Add(fullAfter)
	default:
		p.consecutive.Add(1)
	}
}

// run produces until ctx is done.
func (p *pacedProducer) run(ctx context.Context) {
	p.c.Reconnect(ctx, p.c.dial(), func(conn *rawclient.Client) error { return p.connection(ctx, conn) })
}

// connection produces until conn fails.
func (p *pacedProducer) connection(ctx context.Context, conn *rawclient.Client) error {
	if !p.raw.HasID() {
		id, epoch, err := p.c.pool.InitProducerID(conn)
		if err != nil {
			return err
		}
		p.raw.Begin(id, epoch)
	}
	for ctx.Err() == nil {
		if !p.fill() {
			p.c.Backoff(ctx)
		} else if err := p.raw.SendUnacked(conn); errors.Is(err, rawproducer.ErrRetry) {
			p.c.Backoff(ctx)
		} else if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// fill creates new batches if none is unacknowledged. It reports whether there is any to send.
func (p *pacedProducer) fill() bool {
	if len(p.raw.Unacked()) > 0 {
		return true
	}
	n := p.quota.take(1 + p.rng.Int64N(maxInFlight))
	for range n {
		p.raw.Next(0)
	}
	return n > 0
}

// quota limits the batches or records that a producer creates.
type quota struct {
	mu            sync.Mutex
	created, upTo int64
}

// allow sets the remaining quota to n.
func (q *quota) allow(n int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.upTo = q.created + n
}

// take consumes up to n of the quota and returns the amount taken.
func (q *quota) take(n int64) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	n = max(min(n, q.upTo-q.created), 0)
	q.created += n
	return n
}

// used reports whether the quota is exhausted and everything created is stored.
func (q *quota) used(stored int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.created == q.upTo && stored == q.created
}

func (q *quota) String() string {
	q.mu.Lock()
	defer q.mu.Unlock()
	return fmt.Sprintf("%d created, %d allowed", q.created, q.upTo)
}
