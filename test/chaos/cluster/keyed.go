package main

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// keyInterval is the time between two new keys of a keyedTopic.
	keyInterval = 4 * time.Millisecond
	// trimInterval is the time between DeleteRecords requests.
	trimInterval = time.Second
	// moveInterval is the time between two moves of a replica.
	moveInterval = 15 * time.Second
	// adminRetryInterval is the wait before an admin request is repeated.
	adminRetryInterval = 250 * time.Millisecond
)

// keyedTopic is a topic with idempotency keys and one partition. Its segments are sealed every few
// seconds, each time with a new key run, and then deleted, so that a new replica needs the runs.
type keyedTopic struct {
	race
	// compacted means dedup.by=header on a compacted topic. No two records have the same record
	// key, so that compaction hides no duplicate. Otherwise dedup.by is content, and DeleteRecords
	// removes what has been read.
	compacted bool
	history   *history.KeyHistory

	sends, acks, unplaced atomic.Int64 // unplaced: acknowledged with a negative offset
	position              atomic.Int64 // of the consumer

	// These are valid once run has returned.
	tail  history.Read
	moves int
}

// createKeyed creates the topics of --keys.
func (c *chaosTest) createKeyed(ctx context.Context) error {
	for _, settings := range []map[string]string{
		// The copies of an idempotency key have different record keys, which makes them conflicts.
		{"dedup.by": "header", "dedup.conflict": "drop", "cleanup.policy": "compact", "max.compaction.lag.ms": "2000"},
		{"dedup.by": "content", "segment.ms": "2000"},
	} {
		by := settings["dedup.by"]
		k := &keyedTopic{compacted: by == "header", history: history.NewKeyHistory()}
		k.race = race{c: c, name: "cluster-by-" + by, interval: keyInterval, newRecord: k.invoke}
		if _, err := c.createTopic(ctx, 0, k.name, 1, settings); err != nil {
			return err
		}
		c.keyed = append(c.keyed, k)
	}
	return nil
}

// run produces and consumes until stop is closed, every key is acknowledged and read, and the
// partition has all its replicas. It also ends with ctx.
func (k *keyedTopic) run(ctx context.Context, stop <-chan struct{}, seed uint64) {
	admin, err := k.newClient()
	if err != nil {
		k.c.Violate("%s: %v", k.name, err)
		return
	}
	defer admin.Close()
	var others sync.WaitGroup
	if k.c.cfg.nodes >= 3 {
		others.Go(func() { k.moveReplicas(ctx, stop, kadm.NewClient(admin), rand.New(rand.NewPCG(seed, racersPerTopic))) })
	}
	if !k.compacted {
		others.Go(func() { k.trim(ctx, stop, kadm.NewClient(admin)) })
	}
	others.Go(func() { k.tail = k.read(ctx, kgo.NewOffset().At(0)) })
	k.runRacers(ctx, stop, seed, lastKey)
	others.Wait()
}

func (k *keyedTopic) invoke(key history.Value, _ *rand.Rand) (*kgo.Record, func()) {
	record := &kgo.Record{Topic: k.name, Value: hex.AppendEncode(nil, history.AppendPayload(nil, key, racerPayload))}
	if send := k.sends.Add(1); k.compacted {
		record.Key = strconv.AppendInt(nil, send, 10)
		record.Headers = []kgo.RecordHeader{{Key: "idempotency-key", Value: key.IdempotencyKey()}}
	}
	k.history.Invoke(key)
	return record, func() {
		k.history.Acknowledged(key, batch.Offset(record.Offset))
		if k.acks.Add(1); record.Offset < 0 {
			k.unplaced.Add(1)
		}
	}
}

// read consumes from an offset up to lastKey, or until ctx is done.
func (k *keyedTopic) read(ctx context.Context, from kgo.Offset) (read history.Read) {
	client, err := k.newClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{k.name: {0: from}}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxWait(clientTimeout/2))
	if err != nil {
		k.c.Violate("%s: %v", k.name, err)
		return read
	}
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		for _, failed := range fetches.Errors() { // the client retries all others
			if _, lost := errors.AsType[*kgo.ErrDataLoss](failed.Err); lost || errors.Is(failed.Err, kerr.OffsetOutOfRange) {
				k.c.Violate("%s: read at offset %d: %v", k.name, read.End, failed.Err)
				return read
			}
		}
		for r := range fetches.RecordsAll() {
			v, err := harness.ParseValue(r.Value)
			if err != nil {
				k.c.Violate("%s: offset %d: %v", k.name, r.Offset, err)
			}
			read.Records = append(read.Records, history.Record{Offset: batch.Offset(r.Offset), Value: v})
			if read.End = batch.Offset(r.Offset + 1); v == lastKey {
				return read
			}
		}
		k.position.Store(int64(read.End))
	}
	return read
}

// trim deletes the records that have been read, until stop is closed. Their keys must stay.
func (k *keyedTopic) trim(ctx context.Context, stop <-chan struct{}, admin *kadm.Client) {
	for chaos.Rest(ctx, stop, trimInterval) {
		var before kadm.Offsets
		before.Add(kadm.Offset{Topic: k.name, At: k.position.Load()})
		_, _ = admin.DeleteRecords(ctx, before) // a fault may fail it, and the next one deletes more
	}
}

// moveReplicas removes a replica and adds it again every moveInterval, until stop is closed.
func (k *keyedTopic) moveReplicas(ctx context.Context, stop <-chan struct{}, admin *kadm.Client, rng *rand.Rand) {
	for chaos.Rest(ctx, stop, moveInterval) {
		var nodes []int32
		for _, node := range rng.Perm(k.c.cfg.nodes)[:3] {
			nodes = append(nodes, int32(node+1))
		}
		for _, replicas := range [][]int32{nodes[:2], nodes} {
			var assign kadm.AlterPartitionAssignmentsReq
			assign.Assign(k.name, 0, replicas)
			k.repeat(ctx, fmt.Sprint("move to nodes ", replicas), func() error {
				resp, err := admin.AlterPartitionAssignments(ctx, assign)
				return errors.Join(err, resp.Error())
			})
			k.repeat(ctx, fmt.Sprint("finish the move to nodes ", replicas), func() error {
				topics, err := admin.ListTopics(ctx, k.name)
				if p := topics[k.name].Partitions[0]; err == nil && (len(p.Replicas) != len(replicas) || len(p.ISR) != len(replicas)) {
					err = fmt.Errorf("replicas %v, in sync %v", p.Replicas, p.ISR)
				}
				return err
			})
		}
		k.moves++
	}
}
