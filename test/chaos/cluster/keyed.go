package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

const (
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
	c    *chaosTest
	name string
	// compacted means dedup.by=header on a compacted topic. No two records have the same record
	// key, so that compaction hides no duplicate. Otherwise dedup.by is content, and DeleteRecords
	// removes what has been read.
	compacted bool
	history   *history.KeyHistory
	began     time.Time

	sends, acks, unplaced, kills atomic.Int64 // unplaced: acknowledged with a negative offset
	position                     atomic.Int64 // of the consumer

	// These are valid once run has returned.
	tail  history.Read
	moves int
}

// createKeyed creates the topics of --keys.
func (c *chaosTest) createKeyed(ctx context.Context) error {
	conn, closeConn, err := c.dialAs(ctx, 0, appUser, c.settleTimeout)
	if err != nil {
		return err
	}
	defer closeConn()
	for _, settings := range []map[string]string{
		{"dedup.by": "header", "cleanup.policy": "compact", "max.compaction.lag.ms": "2000"},
		{"dedup.by": "content", "segment.ms": "2000"},
	} {
		by := settings["dedup.by"]
		k := &keyedTopic{c: c, name: "cluster-by-" + by, compacted: by == "header", history: history.NewKeyHistory()}
		if _, err := conn.CreateReplicatedTopic(k.name, 1, int16(min(3, c.cfg.nodes)), settings); err != nil {
			return err
		}
		c.keyed = append(c.keyed, k)
	}
	return nil
}

// newClient returns a client that retries forever. Its logins are not counted as evidence.
func (k *keyedTopic) newClient(more ...kgo.Opt) (*kgo.Client, error) {
	o := verify.ClientOptions{
		Brokers: k.c.nodes.Addrs(), BatchBytes: franzBatch, Buffered: racerBuffered,
		RequestTimeout: clientTimeout, TimeoutOverhead: time.Second, Backoff: retryBackoff, MaxBackoff: 10 * retryBackoff,
	}
	if s := k.c.security; s != nil {
		o.Security = &clientsecurity.Config{Layers: clientsecurity.Layers{TLS: s.ca.ClientConfig(), SASL: s.mechanism(appUser)}}
	}
	return verify.NewClient(o, more...)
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
	k.began = time.Now()
	var racing, others sync.WaitGroup
	racers := make([]*racer, racersPerTopic)
	for i := range racers {
		racers[i] = &racer{topic: k, rng: rand.New(rand.NewPCG(seed, uint64(i)))}
		racing.Go(func() { racers[i].run(ctx, stop) })
	}
	if k.c.cfg.nodes >= 3 {
		others.Go(func() { k.moveReplicas(ctx, stop, kadm.NewClient(admin), rand.New(rand.NewPCG(seed, racersPerTopic))) })
	}
	if !k.compacted {
		others.Go(func() { k.trim(ctx, stop, kadm.NewClient(admin)) })
	}
	others.Go(func() { k.tail = k.read(ctx, kgo.NewOffset().At(0)) })
	racing.Wait()
	racers[0].finish(ctx)
	others.Wait()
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
			v, err := parseValue(r.Value)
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
	for k.c.sleepUnless(ctx, stop, trimInterval) {
		var before kadm.Offsets
		before.Add(kadm.Offset{Topic: k.name, At: k.position.Load()})
		_, _ = admin.DeleteRecords(ctx, before) // a fault may fail it, and the next one deletes more
	}
}

// moveReplicas removes a replica and adds it again every moveInterval, until stop is closed.
func (k *keyedTopic) moveReplicas(ctx context.Context, stop <-chan struct{}, admin *kadm.Client, rng *rand.Rand) {
	for k.c.sleepUnless(ctx, stop, moveInterval) {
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

// repeat calls try until it succeeds. If ctx ends first, the last error is a violation.
func (k *keyedTopic) repeat(ctx context.Context, what string, try func() error) {
	for err := try(); err != nil; err = try() {
		if k.c.sleep(ctx, adminRetryInterval); ctx.Err() != nil {
			k.c.Violate("%s: failed to %s: %v", k.name, what, err)
			return
		}
	}
}

// sleepUnless waits for d, and returns false if stop was closed or ctx was done first.
func (c *chaosTest) sleepUnless(ctx context.Context, stop <-chan struct{}, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-stop:
	case <-ctx.Done():
	}
	return false
}
