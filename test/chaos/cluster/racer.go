package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	racersPerTopic, racerBuffered = 3, 256
	// A racer sends the due keys after a random pause of up to maxRacerPause, so that its batches
	// overlap those of the others in part.
	maxRacerPause = 100 * time.Millisecond
	// A racer is killed after at most maxRacerLife, and loses up to maxForgotten acknowledgments.
	maxRacerLife, maxForgotten = 6 * time.Second, 200
	// One record in oldKeyOneIn is followed by a random acknowledged key, which is mostly in a run.
	oldKeyOneIn  = 8
	racerPayload = 40
)

// lastKey ends each keyedTopic.
var lastKey = history.Value{Producer: 1}

var racerCodecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
}

// race is a topic to which racers send the same idempotency keys.
type race struct {
	c        *chaosTest
	name     string
	interval time.Duration // after which a new key becomes due
	options  []kgo.Opt     // of the racers' clients
	// newRecord returns a record with the key, and the function to call once it is acknowledged.
	newRecord func(key history.Value, rng *rand.Rand) (record *kgo.Record, acknowledged func())
	// rejectsConflicts means that a record can fail for a conflict in its batch. The racer then
	// sends its key again.
	rejectsConflicts bool

	began time.Time
	kills atomic.Int64
	// rejected counts the records that have failed for a conflict.
	rejected atomic.Int64
}

// runRacers produces until stop is closed, and every key and then last are acknowledged. It also
// ends with ctx.
func (k *race) runRacers(ctx context.Context, stop <-chan struct{}, seed uint64, last ...history.Value) {
	k.began = time.Now()
	var racing sync.WaitGroup
	racers := make([]*racer, racersPerTopic)
	for i := range racers {
		racers[i] = &racer{topic: k, rng: rand.New(rand.NewPCG(seed, uint64(i))), ahead: make(map[int64]bool)}
		racing.Go(func() { racers[i].run(ctx, stop) })
	}
	racing.Wait()
	racers[0].finish(ctx, last)
}

// newClient returns a client that retries forever. Its logins are not counted as evidence.
func (k *race) newClient(more ...kgo.Opt) (*kgo.Client, error) {
	o := k.c.clientOptions(racerBuffered)
	o.MaxBackoff = 10 * retryBackoff
	if s := k.c.security; s != nil {
		o.Security = &clientsecurity.Config{Layers: clientsecurity.Layers{TLS: s.ca.ClientConfig(), SASL: s.mechanism(appUser)}}
	}
	return verify.NewClient(o, more...)
}

// repeat calls try until it succeeds. If ctx ends first, the last error is a violation.
func (k *race) repeat(ctx context.Context, what string, try func() error) {
	for err := try(); err != nil; err = try() {
		if !delay.Sleep(ctx, adminRetryInterval) {
			k.c.Violate("%s: failed to %s: %v", k.name, what, err)
			return
		}
	}
}

// racer is an application that sends the same sequence of keys as the other racers of its topic.
// It is killed again and again, and then resends from an older checkpoint with a new client.
type racer struct {
	topic *race
	rng   *rand.Rand
	acked atomic.Int64 // all keys below it are acknowledged

	mu    sync.Mutex
	ahead map[int64]bool // the acknowledged keys above acked
	// failed has the keys to send again, because their batches were rejected.
	failed []int64
}

// run lives one life after another until stop is closed.
func (r *racer) run(ctx context.Context, stop <-chan struct{}) {
	for running := true; running && ctx.Err() == nil; r.topic.kills.Add(1) {
		life, kill := context.WithTimeout(ctx, chaos.UpTo(r.rng, maxRacerLife))
		r.withClient(func(client *kgo.Client) {
			next := max(r.acked.Load()-r.rng.Int64N(maxForgotten), 0)
			for chaos.Rest(life, stop, chaos.UpTo(r.rng, maxRacerPause)) {
				for _, key := range r.takeFailed() {
					r.send(life, client, history.Value{Number: key})
				}
				next = r.sendDue(life, client, next)
			}
			running = life.Err() != nil
			kill()
		})
		kill()
	}
}

// finish sends all keys that any racer may have sent, and then last. Whatever a killed client
// still has in flight is then a duplicate. All racers must have stopped.
func (r *racer) finish(ctx context.Context, last []history.Value) {
	r.withClient(func(client *kgo.Client) {
		end := r.sendDue(ctx, client, r.acked.Load())
		for r.topic.rejectsConflicts && client.Flush(ctx) == nil && r.acked.Load() < end {
			r.send(ctx, client, history.Value{Number: r.acked.Load()})
		}
		for _, key := range last {
			r.send(ctx, client, key)
		}
		_ = client.Flush(ctx) // fails only with ctx, which the caller reports
	})
}

// withClient calls use with a new client, in a random codec, idempotent or not, and with acks=all
// or acks=1. It then closes the client's connections without waiting for the records in flight.
func (r *racer) withClient(use func(*kgo.Client)) {
	options := []kgo.Opt{kgo.ProducerBatchCompression(chaos.Pick(r.rng, racerCodecs...)), kgo.ProducerLinger(time.Millisecond)}
	if r.rng.IntN(2) == 0 {
		acks := chaos.Pick(r.rng, kgo.AllISRAcks(), kgo.LeaderAck())
		options = append(options, kgo.DisableIdempotentWrite(), kgo.RequiredAcks(acks))
	}
	client, err := r.topic.newClient(append(options, r.topic.options...)...)
	if err != nil {
		r.topic.c.Violate("%s: %v", r.topic.name, err)
		return
	}
	defer client.Close()
	use(client)
}

// sendDue sends the due keys from next on, mixed with old ones, and returns the next key.
func (r *racer) sendDue(life context.Context, client *kgo.Client, next int64) int64 {
	for due := int64(time.Since(r.topic.began) / r.topic.interval); next < due && life.Err() == nil; next++ {
		r.send(life, client, history.Value{Number: next})
		if acked := r.acked.Load(); acked > 0 && r.rng.IntN(oldKeyOneIn) == 0 {
			r.send(life, client, history.Value{Number: r.rng.Int64N(acked)})
		}
	}
	return next
}

// send produces one record. It may fail only once life has ended.
func (r *racer) send(life context.Context, client *kgo.Client, key history.Value) {
	k := r.topic
	record, acknowledged := k.newRecord(key, r.rng)
	client.Produce(life, record, func(_ *kgo.Record, err error) {
		if k.rejectsConflicts && errors.Is(err, kerr.InvalidRecord) {
			k.rejected.Add(1)
			r.noteFailed(key.Number)
			return
		}
		if err != nil {
			if life.Err() == nil {
				k.c.Violate("%s: franz-go failed key %v: %v", k.name, key, err)
			}
			return
		}
		if acknowledged(); key != lastKey {
			r.advance(key.Number)
		}
	})
}

// advance enters the acknowledgment of a key. Those of different partitions come in any order.
func (r *racer) advance(key int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key >= r.acked.Load() {
		r.ahead[key] = true
	}
	for next := r.acked.Load(); r.ahead[next]; next = r.acked.Add(1) {
		delete(r.ahead, next)
	}
}

func (r *racer) noteFailed(key int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key >= r.acked.Load() && !r.ahead[key] {
		r.failed = append(r.failed, key)
	}
}

func (r *racer) takeFailed() []int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	failed := r.failed
	r.failed = nil
	return failed
}
