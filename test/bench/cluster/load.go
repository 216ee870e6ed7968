package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// buffered is the number of unacknowledged batches per producer and partition.
	buffered = 4
	// requestTimeout is how long a producer waits for a response before it reconnects.
	requestTimeout = 2 * time.Second
	// retryBackoff is the producers' retry backoff.
	retryBackoff = 10 * time.Millisecond
)

// load is the set of producers.
type load struct {
	topic      string
	partitions int
	batch      int
	value      []byte
	producers  []*kgo.Client // for throughput
	single     *kgo.Client   // for latency, at a fixed rate
	written    written
	made       atomic.Int64 // records
}

// written is a franz-go hook that counts produced batches.
type written struct {
	batches, bytes atomic.Int64
}

// OnProduceBatchWritten implements kgo.HookProduceBatchWritten.
func (w *written) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.ProduceBatchMetrics) {
	w.batches.Add(1)
	w.bytes.Add(int64(m.UncompressedBytes))
}

var _ kgo.HookProduceBatchWritten = (*written)(nil)

func newLoad(cfg config, addrs []string, value []byte) (*load, error) {
	l := &load{topic: topicName, partitions: cfg.partitions, batch: cfg.batch, value: value}
	for i := range cfg.producers + 1 {
		capacity := buffered * cfg.partitions * max(cfg.batch/cfg.record, 1)
		if i == 0 { // the latency producer must never block on its buffer
			capacity = int(requestTimeout.Seconds())*cfg.rate + capacity
		}
		client, err := kgo.NewClient(
			kgo.SeedBrokers(addrs...),
			kgo.DefaultProduceTopic(topicName),
			kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.ProducerBatchCompression(kgo.NoCompression()),
			kgo.ProducerBatchMaxBytes(int32(cfg.batch)),
			kgo.ProducerLinger(0),
			kgo.MaxBufferedRecords(capacity),
			kgo.StopProducerOnDataLossDetected(),
			kgo.AlwaysRetryEOF(),
			kgo.ProduceRequestTimeout(requestTimeout),
			kgo.RequestTimeoutOverhead(time.Second),
			kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
			kgo.MetadataMinAge(retryBackoff),
			kgo.Dialer((&net.Dialer{Timeout: requestTimeout}).DialContext),
			kgo.WithHooks(&l.written),
		)
		if err != nil {
			l.close()
			return nil, fmt.Errorf("create franz-go client: %w", err)
		}
		l.producers = append(l.producers, client)
	}
	l.single, l.producers = l.producers[0], l.producers[1:]
	return l, nil
}

func (l *load) close() {
	for _, client := range append(l.producers, l.single) {
		if client != nil {
			client.Close()
		}
	}
}

func (l *load) record(partition int) *kgo.Record {
	l.made.Add(1)
	return &kgo.Record{Partition: int32(partition), Value: l.value}
}

// prime has each client write to each partition, so that it knows the leaders and has open
// connections.
func (l *load) prime(ctx context.Context) error {
	for _, client := range append(slices.Clone(l.producers), l.single) {
		var records []*kgo.Record
		for partition := range l.partitions {
			records = append(records, l.record(partition))
		}
		if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return fmt.Errorf("write to each partition: %w", err)
		}
	}
	return nil
}

// firstError keeps the first error from several goroutines.
type firstError struct{ atomic.Pointer[error] }

func (f *firstError) note(err error) {
	if err != nil {
		f.CompareAndSwap(nil, &err)
	}
}

func (f *firstError) get() error {
	if err := f.Load(); err != nil {
		return *err
	}
	return nil
}

// measureThroughput produces at full speed for warmUp and then for duration, and stores the results
// of the latter in into.
func (l *load) measureThroughput(ctx context.Context, warmUp, duration time.Duration, used func() (usage, error), into *measured) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running sync.WaitGroup
	var acknowledged atomic.Int64
	var failed firstError
	stop := make(chan struct{})
	for _, client := range l.producers {
		running.Go(func() {
			l.produceUntil(ctx, client, stop, func(err error) {
				failed.note(err)
				acknowledged.Add(int64(len(l.value)))
			})
			failed.note(client.Flush(ctx))
		})
	}
	defer func() {
		close(stop)
		running.Wait()
		err = errors.Join(err, failed.get())
	}()
	if err := sleep(ctx, warmUp); err != nil {
		return err
	}
	start, got := time.Now(), acknowledged.Load()
	batches, bytes := l.written.batches.Load(), l.written.bytes.Load()
	before, err := used()
	if err != nil {
		return err
	}
	if err := sleep(ctx, duration); err != nil {
		return err
	}
	took := time.Since(start).Seconds()
	into.rate = float64(acknowledged.Load()-got) / took
	into.mean = float64(l.written.bytes.Load()-bytes) / float64(max(l.written.batches.Load()-batches, 1))
	after, err := used()
	into.brokers, into.producers = (after.brokers-before.brokers).Seconds()/took, (after.producers-before.producers).Seconds()/took
	return err
}

// produceUntil writes to the partitions in turn until stop is closed. It blocks while the client's
// buffer is full.
func (l *load) produceUntil(ctx context.Context, client *kgo.Client, stop <-chan struct{}, done func(error)) {
	// Write a batch's worth of records at a time, so that each partition has full batches ready.
	row := max(l.batch/len(l.value), 1)
	for turn := 0; ; turn++ {
		select {
		case <-stop:
			return
		default:
		}
		for range row {
			client.Produce(ctx, l.record(turn%l.partitions), func(_ *kgo.Record, err error) { done(err) })
		}
	}
}

// measureLatency produces rate single records per second for warmUp and then for duration, without
// waiting for responses. For the latter it returns, sorted, each record's time from send to
// acknowledgment and its delay behind schedule.
func (l *load) measureLatency(ctx context.Context, rate int, warmUp, duration time.Duration) (latencies, lateness []time.Duration, err error) {
	var failed firstError
	var mu sync.Mutex // guards latencies
	startedAt := time.Now()
	every := time.Second / time.Duration(rate)
	for i := 0; time.Since(startedAt) < warmUp+duration; i++ {
		due := startedAt.Add(time.Duration(i) * every)
		if err := sleep(ctx, time.Until(due)); err != nil {
			return nil, nil, err
		}
		sent := time.Now()
		if due.Sub(startedAt) >= warmUp {
			lateness = append(lateness, sent.Sub(due))
		}
		l.single.Produce(ctx, l.record(i%l.partitions), func(_ *kgo.Record, err error) {
			failed.note(err)
			if took := time.Since(sent); due.Sub(startedAt) >= warmUp {
				mu.Lock()
				latencies = append(latencies, took)
				mu.Unlock()
			}
		})
	}
	failed.note(l.single.Flush(ctx))
	mu.Lock()
	defer mu.Unlock()
	slices.Sort(latencies)
	slices.Sort(lateness)
	return latencies, lateness, failed.get()
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait: %w", ctx.Err())
	}
}
