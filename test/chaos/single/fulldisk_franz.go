package main

import (
	"context"
	"math/rand/v2"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/tools/verify"
)

const (
	franzBuffered = 64
	franzBatch    = 64 << 10
)

// franz produces to all partitions with franz-go. A full disk must only delay it.
type franz struct {
	c        *chaosTest
	rng      *rand.Rand
	producer *verify.Producer
	stored   atomic.Int64 // records
	quota    quota
}

func newFranz(c *chaosTest, name int32) (f *franz, err error) {
	f = &franz{c: c, rng: rand.New(rand.NewPCG(c.cfg.seed, 1+uint64(name)))}
	f.producer, err = verify.NewProducer(name, verify.ClientOptions{
		Brokers: []string{c.Addr()}, BatchBytes: franzBatch, Buffered: franzBuffered,
		RequestTimeout: produceTimeout, TimeoutOverhead: responseTimeout - produceTimeout, Backoff: backoff,
	}, func(t verify.Target, err error) {
		if err != nil {
			c.Violate("franz-go failed a record for %v: %v", t, err)
			return
		}
		f.stored.Add(1)
	})
	return f, err
}

// run produces until ctx is done.
func (f *franz) run(ctx context.Context) {
	defer f.producer.Close()
	for ctx.Err() == nil {
		if f.quota.take(1) == 0 {
			f.c.Backoff(ctx)
			continue
		}
		p := f.c.Partitions[f.rng.IntN(len(f.c.Partitions))]
		f.producer.Send(ctx, p.Target(), f.rng.IntN(maxPacedPayload))
	}
}
