//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// queueLoad is a new group that works through a backlog of records with random keys.
type queueLoad struct {
	// A consumer group has one worker for each partition instead, and fetches at least a batch.
	partitions, workers, perFetch int
	batchRecords, keys            int
	// perSecond is the backlog's records for each second of --duration. A run ends early if it nears the end.
	perSecond int
	// job is how long a worker takes for a record.
	job time.Duration
	// heldRecords is the number of records with heldKey at the start of partition 0, and in proportion fewer
	// with a --duration below a second. An ordered queue rejects the first, and other groups process them all.
	heldRecords int
}

const (
	heldKey = "held"
	// backlogWriters write at once, so that they share their syncs.
	backlogWriters = 16
)

// batch returns a batch for a partition. A key has only one partition.
func (l queueLoad) batch(partition int) []byte {
	return keyedBatch(l.batchRecords, func() []byte {
		return fmt.Appendf(nil, "%05d", rand.N(l.keys/l.partitions)*l.partitions+partition)
	})
}

// keyedBatch is taskBatch with keys.
func keyedBatch(records int, key func() []byte) []byte {
	b := rawclient.Plain(slices.Repeat([][]byte{stampedValue()}, records)...)
	b.Timestamp = time.Now().UnixMilli()
	for range records {
		b.Keys = append(b.Keys, key())
	}
	return b.Bytes()
}

// queueBacklog is a topic with the records of a load.
type queueBacklog struct {
	queueLoad
	endpoint
	topic rawclient.Topic
	// records does not count those of the held key.
	records int
}

func (l queueLoad) write(ctx context.Context, e endpoint, duration time.Duration) (_ *queueBacklog, err error) {
	b := &queueBacklog{queueLoad: l, endpoint: e}
	if b.topic, err = e.createTopic(ctx, topicName, l.partitions, nil); err != nil {
		return nil, err
	}

	held := keyedBatch(l.batchRecords, func() []byte { return []byte(heldKey) })
	heldBatches := int(min(duration.Seconds(), 1) * float64(l.heldRecords/l.batchRecords))
	if err := b.produce(ctx, heldBatches, func(int) (int, []byte) { return 0, held }); err != nil {
		return nil, err
	}

	batches := int(duration.Seconds() * float64(l.perSecond/l.batchRecords))
	b.records = batches * l.batchRecords
	if err := b.produce(ctx, batches, func(i int) (int, []byte) { return i % l.partitions, l.batch(i % l.partitions) }); err != nil {
		return nil, err
	}
	return b, e.settle(ctx)
}

func (b *queueBacklog) produce(ctx context.Context, batches int, nth func(i int) (partition int, batch []byte)) error {
	writers, ctx := errgroup.WithContext(ctx)
	for first := range backlogWriters {
		writers.Go(func() error {
			return b.ask(func(conn *rawclient.Client) error {
				for i := first; i < batches; i += backlogWriters {
					partition, batch := nth(i)
					result, err := conn.Produce(rawclient.ProduceVersion, b.topic, int32(partition), batch)
					if err := errors.Join(err, kerr.ErrorForCode(result.Code), ctx.Err()); err != nil {
						return err
					}
				}
				return nil
			})
		})
	}
	return writers.Wait()
}

// contenders returns a contender for each kind of group, whose subject has a prefix.
func (b *queueBacklog) contenders(ctx context.Context, prefix string, duration time.Duration, kinds ...groupKind) (all []contender) {
	for _, kind := range kinds {
		all = append(all, contender{prefix + string(kind), func() (sample, error) {
			c, err := b.newCrew(ctx, kind)
			defer c.close()
			if err == nil {
				err = c.work(ctx, duration)
			}
			return c.sample(), err
		}})
	}
	return all
}

// crew is the members of a new group, with the totals of their work.
type crew struct {
	*queueBacklog
	members []groupMember
	// holds means that the members reject the held key's first record.
	holds bool

	done         atomic.Int64 // records
	elapsed, cpu time.Duration
	// passed is the time.Duration until the first record behind those of the held key, or 0.
	passed atomic.Int64
}

// newCrew returns a crew that the caller must close, also after an error.
func (b *queueBacklog) newCrew(ctx context.Context, kind groupKind) (_ *crew, err error) {
	c := &crew{queueBacklog: b, holds: kind == orderedQueue && b.heldRecords > 0}
	workers := b.workers
	if kind == consumerGroup {
		workers = b.queueLoad.partitions
	}

	size := fetchSize{records: int32(b.perFetch), bytes: int32(len(b.batch(0)) * max(b.perFetch/b.batchRecords, 1))}
	c.members, err = b.newMembers(ctx, kind, b.topic, workers, size)
	for i, member := range c.members {
		switch m := member.(type) {
		case *consumerMember:
			m.partition = int32(i)
		case *shareMember:
			m.partitions = int32(b.queueLoad.partitions)
			m.rejectsFirst = c.holds
		}
	}
	return c, err
}

func (c *crew) close() { closeMembers(c.members) }

// nearsEnd reports whether so little is left that keys and partitions run dry.
func (c *crew) nearsEnd() bool { return c.done.Load() > int64(c.records)*3/4 }

// work lets the members work for a duration. With a held key, they go on until they have passed its records,
// so that their rate includes all the work for those.
func (c *crew) work(ctx context.Context, duration time.Duration) error {
	started := time.Now()
	over := func() bool {
		return (c.nearsEnd() || time.Since(started) >= duration) && (!c.holds || c.passed.Load() > 0)
	}

	used, err := c.cpuDuring(func() error {
		ctx, cancel := context.WithTimeoutCause(ctx, duration+waitTimeout, errors.New("no record behind the held key was delivered"))
		defer cancel()

		workers, ctx := errgroup.WithContext(ctx)
		for _, m := range c.members {
			workers.Go(func() (err error) {
				for err == nil && !over() {
					err = errors.Join(c.pollOnce(ctx, m, started, over), context.Cause(ctx))
				}
				return err
			})
		}
		return workers.Wait()
	})

	c.elapsed += time.Since(started)
	c.cpu += used
	return err
}

func (c *crew) pollOnce(ctx context.Context, m groupMember, started time.Time, over func() bool) error {
	records, err := m.poll(groupWait)
	if err != nil || c.job == 0 {
		c.done.Add(int64(len(records)))
		return err
	}

	for _, r := range records {
		if over() {
			break
		}
		if err := c.checkHeld(r, started); err != nil {
			return err
		}
		if err := pause(ctx, c.job); err != nil {
			return err
		}
		c.done.Add(1)
	}
	return nil
}

func (c *crew) checkHeld(r *kgo.Record, started time.Time) error {
	switch {
	case !c.holds || r.Partition != 0:
	case string(r.Key) != heldKey:
		c.passed.CompareAndSwap(0, int64(time.Since(started)))
	case r.Offset > 0:
		return fmt.Errorf("offset %d was delivered although its key is held", r.Offset)
	}
	return nil
}

func (c *crew) sample() sample {
	var batchBytes, received float64
	for _, m := range c.members {
		batchBytes += float64(m.received().batchBytes)
		received += float64(m.received().records)
	}

	done := float64(c.done.Load())
	got := sample{recordRate: done / c.elapsed.Seconds(), cpuPerRecord: micros(c.cpu) / done, sentBytes: batchBytes / received}
	if c.holds {
		got[passingTime] = time.Duration(c.passed.Load()).Seconds()
	}
	return got
}
