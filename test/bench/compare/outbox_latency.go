//go:build linux

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// commitInterval is the mean time between two rows of the latency's load.
const commitInterval = 10 * time.Millisecond

// latency measures the time from a row's commit until the relay has its acknowledgment.
func (b *outboxBench) latency(ctx context.Context, v values) error {
	return b.withCluster(ctx, replicas, func(e endpoint) error {
		client, err := kgo.NewClient(append(adminclient.Options(), kgo.SeedBrokers(e.addrs...), kgo.MetadataMinAge(adminclient.RetryInterval))...)
		if err != nil {
			return err
		}
		defer client.Close()
		admin := adminclient.New(client, adminclient.Timeouts{Request: waitTimeout, Leader: waitTimeout})
		brokers := outbox.Brokers{Admin: admin, Addresses: e.addrs, Now: time.Now}

		measured := int(b.cfg.duration / commitInterval)
		warmup := measured / 4
		return b.alternate(ctx, v, contender{relay, func() (sample, error) {
			return b.withPaymentsTopic(ctx, e, warmup+measured, func(db *database) (sample, error) {
				return db.timeRows(ctx, brokers, warmup, measured)
			})
		}})
	})
}

// timeRows commits rows while a relay runs, and returns the latency of those after the warm-up.
func (db *database) timeRows(ctx context.Context, cluster outbox.Cluster, warmup, measured int) (sample, error) {
	timed := &timedCluster{Cluster: cluster}
	var commits []time.Time
	err := db.withRelay(ctx, timed, func(ctx context.Context) (err error) {
		if _, err := db.commitAndRelay(ctx, 0, warmup); err != nil {
			return err
		}
		commits, err = db.commitAndRelay(ctx, warmup, measured)
		return err
	})
	if err != nil {
		return nil, err
	}

	var latencies []time.Duration
	for i, committed := range commits {
		acknowledged, ok := timed.acknowledged.Load(paymentID(warmup + i))
		if !ok {
			return nil, fmt.Errorf("payment %d was not acknowledged", warmup+i)
		}
		latencies = append(latencies, acknowledged.(time.Time).Sub(committed))
	}
	return percentiles(latencies), nil
}

// commitAndRelay commits payments one by one, and returns the times once all are relayed. The
// intervals are random, because fixed ones would keep their phase against the polls.
func (db *database) commitAndRelay(ctx context.Context, first, count int) (commits []time.Time, _ error) {
	due := time.Now()
	for n := first; n < first+count; n++ {
		due = due.Add(time.Duration(rand.ExpFloat64() * float64(commitInterval)))
		if err := pause(ctx, time.Until(due)); err != nil {
			return nil, err
		}

		if _, err := db.Exec(ctx, withPayments(insertOutbox), n, n, topicName); err != nil {
			return nil, fmt.Errorf("insert a payment: %w", err)
		}
		commits = append(commits, time.Now())
	}
	return commits, db.awaitRelayed(ctx, first+count)
}

// timedCluster notes when the relay gets each row's first acknowledgment.
type timedCluster struct {
	outbox.Cluster
	acknowledged sync.Map // a time.Time for each idempotency key
}

func (c *timedCluster) NewSender(topic outbox.Target) (outbox.Sender, error) {
	sender, err := c.Cluster.NewSender(topic)
	return timedSender{Sender: sender, cluster: c}, err
}

type timedSender struct {
	outbox.Sender
	cluster *timedCluster
}

func (s timedSender) Send(ctx context.Context, rows []store.Row, until time.Time) []outbox.Delivery {
	deliveries := s.Sender.Send(ctx, rows, until)

	now := time.Now()
	for i, delivery := range deliveries {
		if delivery.Err == nil {
			s.cluster.acknowledged.LoadOrStore(rows[i].IdempotencyKey, now)
		}
	}
	return deliveries
}
