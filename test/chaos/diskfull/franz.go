package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/verify/history"
)

const (
	franzBuffered = 64
	franzBatch    = 64 << 10
)

// franz produces to all partitions with franz-go. A full disk must only delay it.
type franz struct {
	c      *chaosTest
	name   int32 // in the history
	rng    *rand.Rand
	client *kgo.Client
	number int64        // of the next value
	stored atomic.Int64 // records
	quota  quota
}

// newFranz creates the client. StopProducerOnDataLossDetected turns a wrong rejection into an
// error; by default franz-go would reset its sequence numbers and resend. Without AlwaysRetryEOF,
// franz-go takes a close before the first response to mean that TLS is required, and fails.
func newFranz(c *chaosTest, name int32) (*franz, error) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(c.Addr()),
		kgo.DefaultProduceTopic(c.Partitions[0].Topic.Name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(franzBatch),
		kgo.ProducerLinger(0),
		kgo.MaxBufferedRecords(franzBuffered),
		kgo.StopProducerOnDataLossDetected(),
		kgo.AlwaysRetryEOF(),
		kgo.ProduceRequestTimeout(produceTimeout),
		kgo.RequestTimeoutOverhead(responseTimeout-produceTimeout),
		kgo.RetryTimeout(time.Hour),
		kgo.RequestRetries(1_000_000),
		kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.MetadataMinAge(retryBackoff),
	)
	if err != nil {
		return nil, fmt.Errorf("create franz-go client: %w", err)
	}
	return &franz{c: c, name: name, rng: rand.New(rand.NewPCG(c.cfg.seed, 1+uint64(name))), client: client}, nil
}

// run produces until ctx is done.
func (f *franz) run(ctx context.Context) {
	defer f.client.Close()
	for ctx.Err() == nil {
		if f.quota.take(1) == 0 {
			f.c.Backoff(ctx)
			continue
		}
		p := f.c.Partitions[f.rng.IntN(len(f.c.Partitions))]
		value := history.AppendPayload(nil, history.Value{Producer: f.name, Number: f.number}, f.rng.IntN(maxPayload))
		id := p.History.Invoke(f.name, f.number, 1)
		f.number++
		// Produce blocks while franzBuffered records are unacknowledged.
		f.client.Produce(ctx, &kgo.Record{Value: value, Partition: p.Index}, func(r *kgo.Record, err error) {
			switch {
			case err == nil:
				p.History.Stored(id, batch.Offset(r.Offset))
				f.stored.Add(1)
			case ctx.Err() == nil:
				f.c.Violate("franz-go failed a record for %v: %v", p, err)
			}
		})
	}
}
