//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A record's lag is the time from its acknowledgment by the source until a consumer of the mirror
// can read it. Only partition 0 is watched, because each watcher takes CPU time from the copy.

// compareLag measures the lag of a mirror, and the latency of the same load without one.
func (b *mirrorBench) compareLag(ctx context.Context, v values, rate int) error {
	l := bulkLoad.at(rate)
	warmup := b.cfg.duration / 4

	return b.alternate(ctx, v,
		contender{copier, func() (sample, error) { return b.lag(ctx, l, warmup) }},
		contender{directProduce, func() (sample, error) {
			return b.withOrdinaryTopic(ctx, func(topic string) (sample, error) {
				got, err := l.produce(ctx, b.destination, topic, warmup, b.cfg.duration)
				return sample{p50: got[p50], p99: got[p99]}, err
			})
		}})
}

// lag sends a load to the source once a new mirror has caught up.
func (b *mirrorBench) lag(ctx context.Context, l load, warmup time.Duration) (sample, error) {
	backlog, err := b.replaceBacklog(ctx, int64(l.partitions*l.batchBytes/recordBytes))
	if err != nil {
		return nil, err
	}

	return b.withCopier(ctx, func(p *apachekafka.Process) (sample, error) {
		if _, err := b.awaitCopy(ctx, p, topicName, backlog); err != nil {
			return nil, err
		}

		var arrivals timeline
		var watching sync.WaitGroup
		var watchErr error
		watchCtx, stop := context.WithCancel(ctx)
		watching.Go(func() { watchErr = b.watch(watchCtx, backlog.ends[topicName][0].Offset, &arrivals) })

		acks, err := b.sendWatched(ctx, l, warmup, &arrivals)
		stop()
		watching.Wait()
		if err = errors.Join(err, watchErr); err != nil {
			return nil, err
		}

		return percentiles(lagsOf(acks.events, arrivals.events)), nil
	})
}

// sendWatched returns the acknowledgments after the warm-up, once all those records have arrived.
func (b *mirrorBench) sendWatched(ctx context.Context, l load, warmup time.Duration, arrivals *timeline) (*timeline, error) {
	acks := &timeline{since: time.Now().Add(warmup)}
	cfg := l.config(b.source, topicName, warmup, b.cfg.duration)
	cfg.ClientOptions = append(cfg.ClientOptions, kgo.WithHooks(acks))
	if _, err := measureOnce(ctx, cfg); err != nil {
		return nil, err
	}
	if acks.end() == 0 {
		return nil, errors.New("no record of the measured time was acknowledged; raise --duration")
	}

	return acks, await(ctx, "the last record", pollInterval, func() (bool, error) { return arrivals.end() >= acks.end(), nil })
}

// watch notes each rise of the mirror's high watermark until ctx ends. It fetches one batch at a time.
func (b *mirrorBench) watch(ctx context.Context, end int64, arrivals *timeline) error {
	partition, err := b.destination.firstPartition(topicName)
	if err != nil {
		return err
	}
	leader, err := b.destination.node(int(partition.Leader) - 1).dial()
	if err != nil {
		return err
	}
	defer func() { _ = leader.Close() }()

	for ctx.Err() == nil {
		req := rawclient.FetchRequest(rawclient.FetchVersion, rawclient.Topic{Name: topicName}, 0, batch.Offset(end), scrapeInterval)
		req.MaxBytes = 1
		resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](leader, req)
		if err == nil {
			err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		}
		if err != nil {
			return fmt.Errorf("fetch from the mirror: %w", err)
		}

		end = resp.Topics[0].Partitions[0].HighWatermark
		arrivals.add(end)
	}
	return nil
}

// event says that the records before an offset were there at a time.
type event struct {
	end int64
	at  time.Time
}

// timeline collects the events of partition 0, in the order of their offsets.
type timeline struct {
	since time.Time // earlier events are left out

	mu     sync.Mutex
	events []event
}

func (t *timeline) add(end int64) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.After(t.since) {
		t.events = append(t.events, event{end: end, at: now})
	}
}

// OnProduceRecordUnbuffered implements kgo.HookProduceRecordUnbuffered.
func (t *timeline) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if err == nil && r.Partition == 0 {
		t.add(r.Offset + 1)
	}
}

// end returns the offset of the last event, or 0.
func (t *timeline) end() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.events) == 0 {
		return 0
	}
	return t.events[len(t.events)-1].end
}

// lagsOf returns the time from each acknowledgment to the first arrival that includes its record,
// which must exist. A record can arrive before the producer has read its acknowledgment.
func lagsOf(acks, arrivals []event) (lags []time.Duration) {
	for _, ack := range acks {
		i := sort.Search(len(arrivals), func(i int) bool { return arrivals[i].end >= ack.end })
		lags = append(lags, max(arrivals[i].at.Sub(ack.at), 0))
	}
	return lags
}
