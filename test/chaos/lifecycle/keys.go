package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	keyTopic = "invoices"
	// keyPartitions is also the number of producers. The release spreads the leaders over the founders.
	keyPartitions = founders
	keyInterval   = 20 * time.Millisecond
)

// keyRace is the load on a topic with dedup.scope=topic that the release has created.
type keyRace struct {
	c *lifecycle

	mu           sync.Mutex
	acknowledged []history.Copy
}

func (k *keyRace) newClient(more ...kgo.Opt) (*kgo.Client, error) {
	return verify.NewClient(k.c.clientOptions(3*int(stepTimeout/keyInterval)), more...)
}

// run has one producer for each partition send each key at the same time, until stop is closed. It
// then sends every key once more, so that the final cluster must know those of each earlier stage.
func (k *keyRace) run(ctx context.Context, stop <-chan struct{}) {
	var producers [keyPartitions]*kgo.Client
	for i := range producers {
		client, err := k.newClient()
		if err != nil {
			k.c.Violate("%s: %v", keyTopic, err)
			return
		}
		defer client.Close()
		producers[i] = client
	}
	sendTo := func(partition int32, key int64) { k.send(ctx, producers[partition], partition, key) }

	rng, keys := k.c.Rand(0), int64(0)
	chaos.Every(ctx, stop, keyInterval, func() {
		for partition := range int32(keyPartitions) {
			sendTo(partition, keys)
		}
		// An earlier key meets leaders with another release or cluster version than its original.
		keys++
		sendTo(rng.Int32N(keyPartitions), rng.Int64N(keys))
	})

	for key := range keys {
		sendTo(int32(key%keyPartitions), key)
	}
	for _, producer := range producers {
		_ = producer.Flush(ctx) // the caller checks ctx
	}
}

func (k *keyRace) send(ctx context.Context, producer *kgo.Client, partition int32, key int64) {
	value := history.Value{Number: key}
	producer.Produce(ctx, verify.CopyRecord(keyTopic, partition, verify.KeyHeader, value), func(r *kgo.Record, err error) {
		if err != nil {
			if ctx.Err() == nil {
				k.c.Violate("franz-go failed key %d for %s/%d: %v", key, keyTopic, partition, err)
			}
			return
		}

		k.mu.Lock()
		defer k.mu.Unlock()
		k.acknowledged = append(k.acknowledged, history.Copy{Value: value, Partition: partition, Offset: batch.Offset(r.Offset)})
	})
}

// awaitMore waits until a few seconds' worth of further copies are acknowledged.
func (k *keyRace) awaitMore(ctx context.Context) error {
	count := func() int {
		k.mu.Lock()
		defer k.mu.Unlock()
		return len(k.acknowledged)
	}

	want := count() + keyPartitions*int(3*time.Second/keyInterval)
	return k.c.Await(ctx, "more keys", func(context.Context) error {
		if got := count(); got < want {
			return fmt.Errorf("%s has acknowledged %d copies, want %d", keyTopic, got, want)
		}
		return nil
	})
}

// check reads the topic, in which each acknowledged key must be stored once. run must have returned.
func (k *keyRace) check(ctx context.Context) (string, error) {
	client, err := k.newClient(adminclient.Options()...)
	if err != nil {
		return "", err
	}
	defer client.Close()
	content, err := verify.NewTopicReader(client, keyTopic, stepTimeout).Content(ctx, k.acknowledged)
	if err != nil {
		return "", err
	}

	result := content.Check(k.acknowledged)
	if !result.OK() || result.Repeats == 0 {
		k.c.Violate("%s has acknowledged %d copies: %v", keyTopic, result.Repeats, result)
	}
	return fmt.Sprintf("%d keys and %d further copies: %d lost, %d duplicated",
		result.Records, result.Repeats, result.Lost, result.Duplicate), nil
}
