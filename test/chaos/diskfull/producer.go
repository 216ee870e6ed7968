package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// retryBackoff is the wait after a rejection or a failed connection.
	retryBackoff = 10 * time.Millisecond
	// produceTimeout is how long the broker may wait before it responds with REQUEST_TIMED_OUT.
	produceTimeout = 3 * time.Second
	// responseTimeout limits the wait for any response.
	responseTimeout = 15 * time.Second
	// maxInFlight leaves room in the deduplication window for an acknowledged batch to verify.
	maxInFlight = rawproducer.Window - 1
	maxPayload  = 8 << 10 // bytes
)

var producerConfig = rawproducer.Config{
	MaxPayload:     maxPayload,
	ProduceTimeout: produceTimeout,
	Rejected:       []int16{harness.CodeStorage, harness.CodeNotLeader},
	Indeterminate:  []int16{harness.CodeTimedOut},
	StrictPipeline: true,
}

// producer is a raw producer for one partition that is paced by a quota. It creates new batches
// only when all earlier ones are acknowledged.
type producer struct {
	raw       *rawproducer.Producer
	c         *chaosTest
	name      int32
	partition *harness.Partition
	rng       *rand.Rand
	quota     quota

	stored     atomic.Int64 // batches
	rejections atomic.Int64
	// consecutive counts the rejections since the last success. A timeout counts as fullAfter.
	consecutive atomic.Int64
}

func newProducer(c *chaosTest, name int32) *producer {
	p := &producer{
		c: c, name: name, partition: c.Partitions[int(name)%len(c.Partitions)],
		rng: rand.New(rand.NewPCG(c.cfg.seed, 1+uint64(name))),
	}
	p.raw = c.pool.New(name, p.rng, p.partition)
	p.raw.OnResponse = p.count
	return p
}

func (p *producer) count(_ rawproducer.Attempt, code int16) {
	switch code {
	case 0:
		p.stored.Add(1)
		p.consecutive.Store(0)
	case harness.CodeTimedOut:
		p.rejections.Add(1)
		p.consecutive.Add(fullAfter)
	default:
		p.rejections.Add(1)
		p.consecutive.Add(1)
	}
}

// run produces until ctx is done.
func (p *producer) run(ctx context.Context) { p.c.Reconnect(ctx, p.connection) }

// connection produces until conn fails.
func (p *producer) connection(ctx context.Context, conn *rawclient.Client) error {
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
func (p *producer) fill() bool {
	if len(p.raw.Unacked()) > 0 {
		return true
	}
	n := p.quota.take(1 + p.rng.Int64N(maxInFlight))
	for range n {
		p.raw.Next(0)
	}
	return n > 0
}

// confirm verifies on a separate connection that acknowledged batches are still deduplicated.
func (p *producer) confirm(ctx context.Context) error {
	conn, closeConn, err := p.c.Dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	return p.raw.VerifyAcked(conn)
}
