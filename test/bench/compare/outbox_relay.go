//go:build linux

package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// withPaymentsTopic calls f with a new outbox and a new topic, to which f must relay a number of
// payments. It checks that in both, and then deletes them.
func (b *outboxBench) withPaymentsTopic(ctx context.Context, e endpoint, count int, f func(*database) (sample, error)) (sample, error) {
	if _, err := e.createTopic(ctx, topicName, paymentPartitions, settings.RecommendedKeys()); err != nil {
		return nil, err
	}

	got, err := b.sampleOutbox(ctx, count, f)
	if err == nil {
		err = e.verifyPayments(ctx, topicName, "idempotency-key", count)
	}
	return got, errors.Join(err, e.removeTopic(ctx, topicName))
}

// sampleOutbox calls f with a new outbox, which must then have a number of sent rows.
func (b *outboxBench) sampleOutbox(ctx context.Context, count int, f func(*database) (sample, error)) (got sample, err error) {
	err = b.withOutbox(ctx, func(db *database) (err error) {
		if got, err = f(db); err != nil {
			return err
		}
		return db.verifySent(ctx, count)
	})
	return got, err
}

// drain measures `oncemq outbox run` from its start until it has relayed a backlog.
func (b *outboxBench) drain(ctx context.Context, e endpoint, count int) (sample, error) {
	return b.withPaymentsTopic(ctx, e, count, func(db *database) (_ sample, err error) {
		if err := insertPayments(ctx, db.Conn, insertOutbox, topicName, count); err != nil {
			return nil, err
		}

		began := time.Now()
		p, err := apachekafka.StartProcess(filepath.Join(b.dir, "relay.log"), b.cfg.binary, "outbox", "run",
			"--db", db.url, "-b", strings.Join(e.addrs, ","))
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, p.Kill()) }()

		brokersUsed, err := e.cpuDuring(func() error {
			return awaitWhileRunning(ctx, p, "the relay", pollInterval, func() (bool, error) { return db.isRelayed(ctx, count) })
		})
		if err != nil {
			return nil, err
		}
		elapsed := time.Since(began)

		rows := float64(count)
		relayUsed, cpuErr := cpuTime([]int{p.PID()})
		_, peak, memoryErr := brokerproc.ProcessMemory(p.PID())
		return sample{
			rowRate: rows / elapsed.Seconds(), resident: mebibytes(peak),
			relayCPU: micros(relayUsed) / rows, brokerCPU: micros(brokersUsed) / rows,
		}, errors.Join(cpuErr, memoryErr)
	})
}

// drainWithoutBroker measures a relay whose rows are acknowledged at once.
func (db *database) drainWithoutBroker(ctx context.Context, count int) (sample, error) {
	if err := insertPayments(ctx, db.Conn, insertOutbox, topicName, count); err != nil {
		return nil, err
	}

	var elapsed time.Duration
	began := time.Now()
	err := db.withRelay(ctx, instantCluster{}, func(ctx context.Context) error {
		err := db.awaitRelayed(ctx, count)
		elapsed = time.Since(began)
		return err
	})
	return sample{rowRate: float64(count) / elapsed.Seconds()}, err
}

// withRelay calls f while a relay with the default settings runs in this process. The context of f
// ends if the relay fails.
func (db *database) withRelay(ctx context.Context, cluster outbox.Cluster, f func(context.Context) error) error {
	s, closeStore, err := db.openStore()
	if err != nil {
		return err
	}
	defer closeStore()

	r := outbox.NewRelay(outbox.Config{
		Store:        s,
		Cluster:      cluster,
		Name:         "bench",
		PollInterval: outbox.DefaultPollInterval,
		Logger:       slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Now:          time.Now,
	})

	ctx, stop := context.WithCancel(ctx)
	stopped := make(chan error, 1)
	go func() {
		stopped <- r.Run(ctx)
		stop()
	}()

	err = f(ctx)
	stop()
	return errors.Join(err, <-stopped)
}

// instantCluster has every topic, and is its own outbox.Sender, which acknowledges each row at
// once.
type instantCluster struct{}

func (instantCluster) Inspect(_ context.Context, name string) (outbox.Topic, error) {
	return outbox.Topic{Target: outbox.Target{Name: name, ClusterID: "none", ID: [16]byte{1}, BytesMax: mib}, Window: 24 * time.Hour}, nil
}

func (instantCluster) FindKeys(_ context.Context, _ string, queries []adminclient.KeyQuery) ([]int64, error) {
	return make([]int64, len(queries)), nil
}

func (instantCluster) ForgottenKey(context.Context, outbox.Topic, time.Time) (string, error) {
	return "", nil
}

func (instantCluster) Promotion(context.Context, string) (*adminclient.Promotion, error) {
	return nil, nil
}

func (c instantCluster) NewSender(outbox.Target) (outbox.Sender, error) { return c, nil }

func (instantCluster) Send(_ context.Context, rows []store.Row, _ time.Time) []outbox.Delivery {
	return make([]outbox.Delivery, len(rows))
}

func (instantCluster) Close() {}
