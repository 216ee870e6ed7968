package main

import (
	"context"
	"encoding/hex"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

const (
	racersPerTopic, racerBuffered = 3, 256
	// A new key becomes due every keyInterval. A racer sends the due keys after a random pause of up
	// to maxRacerPause, so that its batches overlap those of the others in part.
	keyInterval, maxRacerPause = 4 * time.Millisecond, 100 * time.Millisecond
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

// racer is an application that sends the same sequence of keys as the other racers of its topic.
// It is killed again and again, and then resends from an older checkpoint with a new client.
type racer struct {
	topic *keyedTopic
	rng   *rand.Rand
	acked atomic.Int64 // all keys below it are acknowledged
}

// run lives one life after another until stop is closed.
func (r *racer) run(ctx context.Context, stop <-chan struct{}) {
	for running := true; running && ctx.Err() == nil; r.topic.kills.Add(1) {
		life, kill := context.WithTimeout(ctx, time.Duration(r.rng.Int64N(int64(maxRacerLife))))
		r.withClient(func(client *kgo.Client) {
			next := max(r.acked.Load()-r.rng.Int64N(maxForgotten), 0)
			for r.topic.c.sleepUnless(life, stop, time.Duration(r.rng.Int64N(int64(maxRacerPause)))) {
				next = r.sendDue(life, client, next)
			}
			running = life.Err() != nil
			kill()
		})
		kill()
	}
}

// finish sends all keys that any racer may have sent, and then lastKey. Whatever a killed client
// still has in flight is then a duplicate. All racers must have stopped.
func (r *racer) finish(ctx context.Context) {
	r.withClient(func(client *kgo.Client) {
		r.sendDue(ctx, client, r.acked.Load())
		r.send(ctx, client, lastKey)
		_ = client.Flush(ctx) // fails only with ctx, which the caller reports
	})
}

// withClient calls use with a new client, in a random codec and idempotent or not. It then closes
// the client's connections without waiting for the records in flight.
func (r *racer) withClient(use func(*kgo.Client)) {
	options := []kgo.Opt{kgo.ProducerBatchCompression(pick(r.rng, racerCodecs)), kgo.ProducerLinger(time.Millisecond)}
	if r.rng.IntN(2) == 0 {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	client, err := r.topic.newClient(options...)
	if err != nil {
		r.topic.c.Violate("%s: %v", r.topic.name, err)
		return
	}
	defer client.Close()
	use(client)
}

// sendDue sends the due keys from next on, mixed with old ones, and returns the next key.
func (r *racer) sendDue(life context.Context, client *kgo.Client, next int64) int64 {
	for due := int64(time.Since(r.topic.began) / keyInterval); next < due && life.Err() == nil; next++ {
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
	record := &kgo.Record{Topic: k.name, Value: hex.AppendEncode(nil, history.AppendPayload(nil, key, racerPayload))}
	if send := k.sends.Add(1); k.compacted {
		record.Key = strconv.AppendInt(nil, send, 10)
		record.Headers = []kgo.RecordHeader{{Key: "idempotency-key", Value: key.IdempotencyKey()}}
	}
	k.history.Invoke(key)
	client.Produce(life, record, func(record *kgo.Record, err error) {
		if err != nil {
			if life.Err() == nil {
				k.c.Violate("%s: franz-go failed key %v: %v", k.name, key, err)
			}
			return
		}
		k.history.Acknowledged(key, batch.Offset(record.Offset))
		if k.acks.Add(1); record.Offset < 0 {
			k.unplaced.Add(1)
		}
		if key != lastKey {
			r.acked.CompareAndSwap(key.Number, key.Number+1)
		}
	})
}
