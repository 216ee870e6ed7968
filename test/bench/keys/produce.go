package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/test/internal/targets"
)

const (
	recordBytes = 1024
	// inFlight limits the unacknowledged records of each client. It is the default of nats.go.
	inFlight = 4000

	throughputMin = 0.6
	diskReadsMax  = 0.005
)

// A publisher sends records of recordBytes, each with a new idempotency key, flat out until a deadline.
// It returns their number once all are acknowledged.
type publisher func(ctx context.Context, deadline time.Time) (records int, err error)

// subject is a server under load.
type subject struct {
	name    string
	pid     int
	publish publisher

	rates, cpu []float64 // of each round: records per second, and microseconds per record
	peakRSS    int64
}

// newPayload returns the value of all records.
func newPayload() []byte {
	b := make([]byte, recordBytes)
	for i := range b {
		b[i] = 'A' + byte(rand.UintN(26))
	}
	return b
}

// appendKey appends an idempotency key of the length of a UUID.
func appendKey(dst []byte, n uint64) []byte {
	dst = append(dst, "payment-0000-0000-00"...)
	for shift := 60; shift >= 0; shift -= 4 {
		dst = append(dst, "0123456789abcdef"[n>>shift&15])
	}
	return dst
}

// kafkaPublisher produces with acks=all and idempotence. It reuses its records, because the client
// shares the CPUs with the broker.
func kafkaPublisher(client *kgo.Client, topic string) publisher {
	payload, next := newPayload(), uint64(0)
	free := make(chan *kgo.Record, inFlight)
	for range inFlight {
		free <- &kgo.Record{Headers: []kgo.RecordHeader{{Key: keyHeader}}}
	}
	return func(ctx context.Context, deadline time.Time) (records int, err error) {
		var failed error // promises run one at a time, and before Flush returns
		done := func(r *kgo.Record, err error) {
			failed = cmp.Or(failed, err)
			free <- r
		}
		for now := time.Now(); now.Before(deadline) && ctx.Err() == nil; now = time.Now() {
			r := <-free
			r.Headers[0].Value = appendKey(r.Headers[0].Value[:0], next)
			*r = kgo.Record{Topic: topic, Value: payload, Headers: r.Headers, Timestamp: now}
			client.Produce(ctx, r, done)
			records, next = records+1, next+1
		}
		if err := cmp.Or(client.Flush(ctx), ctx.Err()); err != nil {
			return records, err
		}
		return records, failed
	}
}

// measure runs one round. The CPU time includes the flushes and merges that it leaves behind, and the
// next round starts without them.
func (s *subject) measure(ctx context.Context, n *node, duration time.Duration) error {
	before, err := bench.SampleProcess(s.pid)
	if err != nil {
		return err
	}
	sampling, stop := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for ; sampling.Err() == nil; time.Sleep(5 * pollInterval) {
			if now, err := bench.SampleProcess(s.pid); err == nil {
				s.peakRSS = max(s.peakRSS, now.RSSBytes)
			}
		}
	})
	defer sampler.Wait()
	defer stop()
	start := time.Now()
	records, err := s.publish(ctx, start.Add(duration))
	elapsed := time.Since(start)
	if err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	if _, err := n.atRest(ctx); err != nil {
		return err
	}
	syscall.Sync() // NATS leaves dirty pages, whose writeback would slow down the next round
	after, err := bench.SampleProcess(s.pid)
	s.rates = append(s.rates, float64(records)/elapsed.Seconds())
	s.cpu = append(s.cpu, 1e6*(after.CPU-before.CPU).Seconds()/float64(records))
	return err
}

// produce measures all subjects in turn, so that they share the machine's changes of speed.
func (b *benchmark) produce(ctx context.Context, n *node) (err error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Addrs()...), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(int32(b.batchBytes)), kgo.RecordDeliveryTimeout(targets.WaitTimeout))
	if err != nil {
		return err
	}
	defer client.Close()
	keyed := &subject{name: "with keys", pid: n.Node(0).PID(), publish: kafkaPublisher(client, n.keyed.Name)}
	plain := &subject{name: "without keys", pid: keyed.pid, publish: kafkaPublisher(client, n.plain.Name)}
	subjects := []*subject{keyed, plain}
	if b.has("nats") {
		for _, variant := range natsVariants {
			server, err := startNATS(ctx, b.nats, b.dir, variant.setting)
			if err != nil {
				return fmt.Errorf("start %s: %w", variant.name, err)
			}
			defer server.close()
			subjects = append(subjects, &subject{name: variant.name, pid: server.cmd.Process.Pid, publish: server.publish})
		}
	}
	for _, s := range subjects {
		if err := s.measure(ctx, n, b.duration/4); err != nil {
			return err
		}
		s.rates, s.cpu = nil, nil // a warm-up
	}
	before, err := n.lookups(ctx)
	for round := 0; round < b.rounds && err == nil; round++ {
		for i := 0; i < len(subjects) && err == nil; i++ {
			err = subjects[(i+round)%len(subjects)].measure(ctx, n, b.duration)
		}
	}
	if err != nil {
		return err
	}
	after, err := n.lookups(ctx)
	if err != nil {
		return err
	}
	b.reportProduce(subjects, lookups{after.keys - before.keys, after.read - before.read})
	if b.profiles != "" {
		return b.profile(ctx, n, keyed)
	}
	return nil
}

func (b *benchmark) reportProduce(subjects []*subject, l lookups) {
	for _, s := range subjects {
		b.notef("%s: %.0f records/s, the median of %.0f; %.1f µs of the server's CPU time per record, at most %d MiB",
			s.name, targets.Median(s.rates), s.rates, targets.Median(s.cpu), s.peakRSS/mib)
	}
	keyed := subjects[0]
	ratio := func(other *subject) float64 { return targets.Median(keyed.rates) / targets.Median(other.rates) }
	b.report.Add(ratio(subjects[1]) >= throughputMin, "throughput with keys", "60 %", "%.0f %% of that without", 100*ratio(subjects[1]))
	b.report.Add(l.read/l.keys <= diskReadsMax, "new keys that need a disk read", "0.5 %", "%.3f %% of %.0f", 100*l.read/l.keys, l.keys)
	b.report.Add(keyed.peakRSS <= memoryMax, "memory while producing", "300 MiB", "at most %d MiB", keyed.peakRSS/mib)
	for _, nats := range subjects[2:] {
		b.report.Add(ratio(nats) > 1, "against "+nats.name, "ahead", "%.2f times its throughput", ratio(nats))
	}
}

func (b *benchmark) profile(ctx context.Context, n *node, s *subject) error {
	seconds := int(math.Ceil(b.duration.Seconds()))
	saved := make(chan error, 1)
	go func() {
		saved <- errors.Join(
			n.saveProfile(ctx, fmt.Sprint("profile?seconds=", seconds), filepath.Join(b.profiles, "cpu.pprof")),
			n.saveProfile(ctx, "heap", filepath.Join(b.profiles, "heap.pprof")))
	}()
	_, err := s.publish(ctx, time.Now().Add(time.Duration(seconds)*time.Second))
	return errors.Join(err, <-saved)
}
