package deadletter

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

var (
	errNoLeader      = errors.New("no leader")
	errLeaderChanged = errors.New("its leader has changed")
)

// Write implements partition.TopicHost.WriteDeadLetters. keyround.Timeout limits each step and not
// the whole write, or else a large one could fail at every attempt.
func (s *Service) Write(ctx context.Context, from metadata.PartitionID, c partition.Conflicts, done func(error)) {
	s.writes.Add(func() {
		w := write{Service: s, source: source{PartitionID: from}, conflicts: c, index: PartitionOf(from.Topic)}
		err := w.run(ctx)
		if err != nil && !errors.Is(err, partition.ErrTooLarge) {
			err = fmt.Errorf("partition %d of %s: %w", w.index, metadata.DeadLetterTopic, err)
		}
		done(err)
	})
}

// write is one call of Service.Write.
type write struct {
	*Service
	source    source
	conflicts partition.Conflicts
	// index is the dead-letter partition, and leader its node.
	index, leader int32
}

// span is the conflicts [from, to), whose dead letters form a batch of size bytes.
type span struct{ from, to, size int }

func (w *write) run(ctx context.Context) error {
	topic, exists := w.cfg.Node.Topics().ByID(w.source.Topic)
	if !exists {
		return metadata.ErrUnknownTopic
	}
	w.source.name = topic.Name

	target, err := w.findPartition(ctx)
	if err != nil {
		return err
	}
	w.leader = w.cfg.Hub.Leader(target).Node
	if w.leader == 0 {
		return errNoLeader
	}

	// The source's other batches wait for the write, so it must not wait for a replaced leader.
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		replaced := func(l leadercall.Leader) bool { return l.Node != w.leader }
		if _, err := w.cfg.Hub.WatchLeader(ctx, target, replaced); err == nil {
			cancel(errLeaderChanged)
		}
	})

	err = w.sendAll(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// findPartition returns the dead-letter partition, and creates its topic if necessary.
func (w *write) findPartition(ctx context.Context) (metadata.PartitionID, error) {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()

	topic, err := w.cfg.Node.DeadLetterTopic(ctx)
	if err != nil {
		return metadata.PartitionID{}, err
	}
	return metadata.PartitionID{Topic: topic.ID, Partition: w.index}, nil
}

func (w *write) sendAll(ctx context.Context) error {
	// A write without conflicts is a probe, which asks whether dead letters would be accepted.
	if len(w.conflicts.Deltas) == 0 {
		return w.send(ctx, nil)
	}

	// All batches are planned first, so that none is written if one is too large.
	spans, err := w.plan()
	if err != nil {
		return err
	}

	for _, s := range spans {
		if err := w.writeSpan(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

// eachLetter visits the conflicts [from, to). It decompresses their batch at each call, because
// producers need that memory too, so a write must not hold it while it waits for another node.
func (w *write) eachLetter(from, to int, visit func(*letter)) error {
	c := &w.conflicts
	result := make(chan error, 1)
	w.cfg.Decompression.Add(func() {
		result <- w.cfg.Codecs.Select(c.Batch, c.Header, c.Deltas[from:to], func(i int, r record.Record) {
			visit(&letter{source: w.source, record: r, key: c.Scheme.KeyOf(&r), original: c.Originals[from+i]})
		})
	})
	return <-result
}

// plan divides the dead letters into batches.
func (w *write) plan() ([]span, error) {
	spans := []span{{size: batch.HeaderSize}}
	err := w.eachLetter(0, len(w.conflicts.Deltas), func(l *letter) {
		last := &spans[len(spans)-1]
		count := int32(last.to - last.from)
		headers := l.headers()

		// A batch takes its first dead letter, however large that is.
		size := last.size + record.Size(count, l.record.Key, l.record.Value, headers)
		if size <= batchBytes || count == 0 {
			last.to++
			last.size = size
			return
		}

		// A record's size depends on its position in the batch.
		size = batch.HeaderSize + record.Size(0, l.record.Key, l.record.Value, headers)
		spans = append(spans, span{from: last.to, to: last.to + 1, size: size})
	})

	for _, s := range spans {
		if s.size > metadata.DeadLetterBytesMax {
			return nil, fmt.Errorf(
				"%w: record %d is a conflict, and its dead letter has %d bytes, but %s takes at most %d",
				partition.ErrTooLarge, w.conflicts.Deltas[s.from], s.size,
				metadata.DeadLetterTopic, metadata.DeadLetterBytesMax)
		}
	}
	return spans, err
}

func (w *write) writeSpan(ctx context.Context, s span) error {
	claim, err := claimMemory(ctx, &w.sending, w.index, int64(s.size))
	if err != nil {
		return err
	}
	defer claim.Release()

	data := make([]byte, batch.HeaderSize, s.size)
	var count int32
	err = w.eachLetter(s.from, s.to, func(l *letter) {
		l.identify()
		data = record.AppendWithHeaders(data, count, l.record.Key, l.record.Value, l.headers())
		count++
	})
	if err != nil {
		return err
	}
	batch.PutHeader(data, count, 0) // the topic has log append time

	return w.send(ctx, data)
}

// send has the leader commit a batch. Without data it is a probe.
func (w *write) send(ctx context.Context, data []byte) error {
	self := w.cfg.Hub.Self()
	c := chunk{
		upload: uploadID{node: self, number: w.lastUpload.Add(1)},
		index:  w.index,
		size:   len(data),
		data:   data,
	}
	if w.leader == self {
		return w.receive(ctx, c)
	}

	// Calls share a connection with heartbeats, which a whole batch would hold up.
	for {
		c.data = data[c.offset:min(c.offset+chunkBytes, len(data))]
		if err := w.call(ctx, c); err != nil {
			return err
		}
		if c.isLast() {
			return nil
		}
		c.offset += chunkBytes
	}
}

func (w *write) call(ctx context.Context, c chunk) error {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()

	// A stalled dead-letter partition must not take all of the peer's slots for calls.
	select {
	case w.calls[w.index] <- struct{}{}:
		defer func() { <-w.calls[w.index] }()
	case <-ctx.Done():
		return ctx.Err()
	}

	_, err := w.cfg.Hub.CallMethod(ctx, w.leader, peercall.DeadLetters, c.encode())
	return err
}
