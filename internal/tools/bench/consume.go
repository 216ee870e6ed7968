package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// consumer reads its part of the partitions.
type consumer struct {
	client *kgo.Client
	// Consume mode reads each partition from start until end, by partition number.
	start map[int32]kgo.EpochOffset
	end   []int64
}

// newConsumers connects the consumers of a mode. The caller closes them, also after an error.
func (s *Session) newConsumers(ctx context.Context, mode Mode) (consumers []*consumer, err error) {
	if mode == Produce {
		return nil, nil
	}
	start, err := s.offsets(ctx, s.admin.ListStartOffsets)
	if err != nil {
		return nil, err
	}
	end, err := s.offsets(ctx, s.admin.ListCommittedOffsets)
	if err != nil {
		return nil, err
	}
	for i := range s.cfg.Consumers {
		c, offsets := &consumer{start: make(map[int32]kgo.EpochOffset), end: end}, make(map[int32]kgo.Offset)
		for p := i; p < len(end); p += s.cfg.Consumers {
			if mode == EndToEnd { // the last record is for awaitRecord
				start[p] = max(start[p], end[p]-1)
			}
			if mode == EndToEnd || start[p] < end[p] {
				c.start[int32(p)], offsets[int32(p)] = kgo.EpochOffset{Epoch: -1, Offset: start[p]}, kgo.NewOffset().At(start[p])
			}
		}
		if len(offsets) == 0 {
			continue
		}
		c.client, err = s.newClient(
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{s.cfg.Topic: offsets}),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.FetchMaxWait(500*time.Millisecond), // as in Kafka's client
			kgo.KeepControlRecords(),               // the last offset may be a transaction marker
		)
		if err != nil {
			return consumers, err
		}
		consumers = append(consumers, c)
		if mode == EndToEnd && start[i] < end[i] {
			if err := c.awaitRecord(ctx, s); err != nil {
				return consumers, err
			}
		}
	}
	if len(consumers) == 0 {
		return nil, fmt.Errorf("topic %s has no records to consume; omit --topic to use a temporary one", s.cfg.Topic)
	}
	return consumers, nil
}

// awaitRecord reads an old record, so that no latency includes the consumer's start.
func (c *consumer) awaitRecord(ctx context.Context, s *Session) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	err := c.client.PollFetches(ctx).Err()
	if errors.Is(err, context.DeadlineExceeded) {
		err = s.timeoutError("no record")
	}
	if err != nil {
		return fmt.Errorf("start a consumer: %w", err)
	}
	return nil
}

// poll returns the next records and counts errors. It returns false once ctx has ended.
func (c *consumer) poll(ctx context.Context, m *measurement) (kgo.Fetches, bool) {
	fetches := c.client.PollFetches(ctx)
	if ctx.Err() != nil {
		return nil, false
	}
	fetches.EachError(func(_ string, partition int32, err error) {
		m.fail(&m.fetchErrors, fmt.Errorf("fetch partition %d: %w", partition, err))
	})
	return fetches, true
}

// follow records the end-to-end latency of the measurement's records until ctx ends.
func (c *consumer) follow(ctx context.Context, m *measurement) {
	for {
		fetches, ok := c.poll(ctx, m)
		if !ok {
			return
		}
		now := m.now()
		fetches.EachRecord(func(r *kgo.Record) {
			if len(r.Value) >= stampBytes && binary.BigEndian.Uint64(r.Value) == m.id {
				m.consumed.record(time.Duration(binary.BigEndian.Uint64(r.Value[8:])), now, len(r.Value))
			}
		})
		m.notify()
	}
}

// reread reads the partitions from start to end, again and again, until ctx ends.
func (c *consumer) reread(ctx context.Context, m *measurement) {
	finished := make(map[int32]bool)
	for {
		fetches, ok := c.poll(ctx, m)
		if !ok {
			return
		}
		var records, bytes int64
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				records++
				bytes += int64(len(r.Key) + len(r.Value))
			}
			if r.Offset+1 >= c.end[r.Partition] {
				finished[r.Partition] = true
			}
		})
		if records > 0 {
			m.consumed.count(m.now(), records, bytes)
		}
		if len(finished) == len(c.start) {
			clear(finished)
			c.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{m.cfg.Topic: c.start})
		}
	}
}
