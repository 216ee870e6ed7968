//go:build linux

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
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

// publisherInFlight limits the unacknowledged records of each client. It is the default of nats.go.
const publisherInFlight = 4000

// A publisher sends records of recordBytes, each with a new idempotency key, flat out until a deadline.
// It returns their number once all are acknowledged.
type publisher func(ctx context.Context, deadline time.Time) (records int, err error)

// keyedServer is a server under the load of a publisher.
type keyedServer struct {
	name    string
	pid     int
	publish publisher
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
	free := make(chan *kgo.Record, publisherInFlight)
	for range publisherInFlight {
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
func (k keyedServer) measure(ctx context.Context, n *keyedNode, duration time.Duration) (sample, error) {
	sampling, stop := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	var peak int64
	sampler.Go(func() {
		for ; sampling.Err() == nil; _ = pause(sampling, scrapeInterval) {
			if now, err := bench.SampleProcess(k.pid); err == nil {
				peak = max(peak, now.RSSBytes)
			}
		}
	})
	var records int
	var elapsed time.Duration
	used, err := endpoint{pids: []int{k.pid}}.cpuDuring(func() (err error) {
		start := time.Now()
		if records, err = k.publish(ctx, start.Add(duration)); err != nil {
			return err
		}
		elapsed = time.Since(start)
		_, err = n.atRest(ctx)
		return err
	})
	stop()
	sampler.Wait()
	return sample{recordRate: float64(records) / elapsed.Seconds(), cpuPerRecord: micros(used) / float64(records), peakResident: mebibytes(peak)}, err
}

// produce measures all servers in turn, so that they share the machine's changes of speed.
func (b *keysSuite) produce(s *session, ctx context.Context, v values, n *keyedNode) error {
	client, err := n.endpoint().newClient(kgo.ProducerBatchMaxBytes(int32(b.batchBytes)), kgo.RecordDeliveryTimeout(awaitTimeout))
	if err != nil {
		return err
	}
	defer client.Close()
	keyed := keyedServer{name: oncemq, pid: n.Node(0).PID(), publish: kafkaPublisher(client, n.keyed.Name)}
	plain := keyedServer{name: withoutKeys, pid: keyed.pid, publish: kafkaPublisher(client, n.plain.Name)}
	servers := []keyedServer{keyed, plain}
	if b.nats != "none" {
		for _, variant := range natsVariants {
			server, err := startNATS(ctx, b.nats, s.dir, variant.setting)
			if err != nil {
				return fmt.Errorf("start %s: %w", variant.name, err)
			}
			defer server.close()
			servers = append(servers, keyedServer{name: variant.name, pid: server.cmd.Process.Pid, publish: server.publish})
		}
	}
	var contenders []contender
	for _, server := range servers {
		warmup, err := server.measure(ctx, n, s.cfg.duration/4)
		if err != nil {
			return fmt.Errorf("%s: %w", server.name, err)
		}
		v.add(server.name, sample{peakResident: warmup[peakResident]})
		contenders = append(contenders, contender{server.name, func() (sample, error) { return server.measure(ctx, n, s.cfg.duration) }})
	}
	before, err := n.lookups(ctx)
	if err != nil {
		return err
	}
	if err := s.alternate(ctx, v, contenders...); err != nil {
		return err
	}
	after, err := n.lookups(ctx)
	if err != nil {
		return err
	}
	s.record(v, oncemq, sample{diskReads: 100 * (after.read - before.read) / (after.keys - before.keys)})
	if b.profiles != "" {
		return b.profile(ctx, n, keyed.publish, s.cfg.duration)
	}
	return nil
}

func (b *keysSuite) profile(ctx context.Context, n *keyedNode, publish publisher, duration time.Duration) error {
	seconds := int(math.Ceil(duration.Seconds()))
	saved := make(chan error, 1)
	go func() {
		saved <- errors.Join(
			n.saveProfile(ctx, 0, fmt.Sprint("profile?seconds=", seconds), filepath.Join(b.profiles, "cpu.pprof")),
			n.saveProfile(ctx, 0, "heap", filepath.Join(b.profiles, "heap.pprof")))
	}()
	_, err := publish(ctx, time.Now().Add(time.Duration(seconds)*time.Second))
	return errors.Join(err, <-saved)
}
