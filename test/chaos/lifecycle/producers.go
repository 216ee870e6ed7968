package main

import (
	"cmp"
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
)

// The producers' names in the histories.
const (
	preloaderName = iota
	franzName
	kcatName
)

const (
	recordBytes        = 100
	preloadRecordBytes = 4 << 10
	batchBytes         = 64 << 10
	// retryBackoff is the least that franz-go allows between metadata requests.
	retryBackoff = 10 * time.Millisecond
)

// seeds returns what clients know of the cluster when they start: only the founders.
func (c *lifecycle) seeds() []string { return c.nodes.Addrs()[:founders] }

func (c *lifecycle) clientOptions(buffered int) verify.ClientOptions {
	return verify.ClientOptions{
		Brokers: c.seeds(), BatchBytes: batchBytes, Buffered: buffered,
		RequestTimeout: requestTimeout, TimeoutOverhead: time.Second, Backoff: retryBackoff, MaxBackoff: 10 * retryBackoff,
	}
}

func (c *lifecycle) newProducer(client clients.Client, name int32, buffered int) *clients.Producer {
	o := clients.Options{ClientOptions: c.clientOptions(buffered), BatchRecords: 20}
	o.ID = client.Title
	return &clients.Producer{Client: client, Options: o, Harness: c.Harness, Name: name, Partitions: c.Partitions}
}

// preload gives the moves something to copy.
func (c *lifecycle) preload(ctx context.Context) error {
	c.newProducer(clients.Client{Title: clients.Franz}, preloaderName, 256).Run(ctx, func(_ context.Context, send func(partition, size int)) {
		for i := range c.cfg.preloadMiB << 20 / preloadRecordBytes {
			send(i%partitions, preloadRecordBytes)
		}
	})
	return cmp.Or(ctx.Err(), c.Err())
}

// newLoad returns the producers, and what watches the moves.
func (c *lifecycle) newLoad(ctx context.Context) (*chaos.Load, error) {
	load := new(chaos.Load)
	load.Add(c.watchMoves)
	if c.keys != nil {
		load.AddSender(c.keys.run)
	}

	// The buffer outlasts any step, so a stalled partition does not hide its latency by slowing the
	// producer.
	franz := c.newProducer(clients.Client{Title: clients.Franz}, franzName, c.cfg.rate*int(stepTimeout.Seconds()))
	franz.OnAck = func(partition int32) { c.latencies.acknowledged(partition, time.Now()) }
	load.AddSender(c.atRate(franz, recordBytes))
	if !c.cfg.kcat {
		return load, nil
	}

	kcat, err := clients.Prepare(ctx, "kcat", c.Dir)
	load.AddSender(c.atRate(c.newProducer(kcat, kcatName, 0), recordBytes/2))
	return load, err
}

// atRate returns a sender that produces at --rate, to the partitions in turn.
func (c *lifecycle) atRate(p *clients.Producer, size int) chaos.Sender {
	return func(ctx context.Context, stop <-chan struct{}) {
		p.Run(ctx, func(ctx context.Context, send func(partition, size int)) {
			partition := 0
			chaos.Every(ctx, stop, time.Second/time.Duration(c.cfg.rate), func() {
				if p.OnAck != nil {
					c.latencies.sent(int32(partition), time.Now())
				}
				send(partition, size)
				partition = (partition + 1) % partitions
			})
		})
	}
}
