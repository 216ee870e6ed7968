package main

import (
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
)

const (
	franzClients, franzBuffered, franzBatch = 2, 64, 16 << 10
	// The child processes have small batches and values.
	childBatchRecords, childBatchBytes, childPayload = 20, 4096, 40
	// Each client writes clientBurst records every clientInterval.
	clientBurst    = 4
	clientInterval = 20 * time.Millisecond
	// clientTimeout is how long a client waits for a response before it reconnects.
	clientTimeout = 2 * time.Second
	// metadataInterval is short enough that kcat and the Java client learn of a new leader while
	// batches are still in flight to the old one.
	metadataInterval = 250 * time.Millisecond
	// maxUnacked limits the backlog of sarama and Java. On a busy machine it could otherwise grow until
	// CheckProgress takes a record that the client has not sent yet for one that the cluster does not
	// acknowledge.
	maxUnacked = 1000
)

// prepareClients finds or builds the client libraries.
func (c *chaosTest) prepareClients(ctx context.Context) error {
	for i, name := range slices.Concat(slices.Repeat([]string{clients.Franz}, franzClients), c.cfg.clients) {
		client, err := clients.Prepare(ctx, name, c.Dir)
		if err != nil {
			return err
		}
		c.clients = append(c.clients, &clients.Producer{Client: client, Harness: c.Harness, Name: int32(clientName + i)})
	}
	return nil
}

func (c *chaosTest) clientOptions(buffered int) verify.ClientOptions {
	return verify.ClientOptions{
		Brokers: c.nodes.Addrs(), BatchBytes: franzBatch, Buffered: buffered,
		RequestTimeout: clientTimeout, TimeoutOverhead: time.Second, Backoff: retryBackoff,
	}
}

// configureClient has franz-go produce to both topics, kcat to the first, and the others to the second.
func (c *chaosTest) configureClient(p *clients.Producer) {
	o := c.clientOptions(franzBuffered)
	o.ID = p.Title
	p.Partitions = c.Partitions[:len(c.probes)]
	if p.Title == clients.Franz {
		p.Options.ClientOptions = c.security.secure(o)
		return
	}

	o.BatchBytes = childBatchBytes
	p.Options = clients.Options{ClientOptions: o, BatchRecords: childBatchRecords, MetadataInterval: metadataInterval, Login: c.security.login(appUser)}
	if p.Title == "kcat" {
		p.Partitions = p.Partitions[:c.cfg.partitions]
	} else {
		p.Partitions = p.Partitions[c.cfg.partitions:]
	}
}

// runClient produces until stop is closed and every record is acknowledged. Against Apache Kafka, a
// client that has failed starts over.
func (c *chaosTest) runClient(ctx context.Context, stop <-chan struct{}, p *clients.Producer) {
	c.configureClient(p)
	rng := c.Rand(int(p.Name))
	pace := func(ctx context.Context, send func(partition, size int)) {
		chaos.Every(ctx, stop, clientInterval, func() {
			for range clientBurst {
				switch partition := rng.IntN(len(p.Partitions)); {
				case p.Title == clients.Franz:
					send(partition, rng.IntN(maxPayload))
				case p.Title == "kcat", p.Backlog() < maxUnacked:
					send(partition, childPayload)
				}
			}
		})
	}

	for !p.Run(ctx, pace) && c.cfg.kafka && chaos.Rest(ctx, stop, retryBackoff) {
	}
}
