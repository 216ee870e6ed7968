package deadletter

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Write implements partition.TopicHost.WriteConflicts. keyround.Timeout limits each step and not
// the whole write, or else a large one could fail at every attempt.
func (s *Service) Write(ctx context.Context, from metadata.PartitionID, c partition.Conflicts, done func(error)) {
	s.writes.Add(func() {
		to := destination{index: PartitionOf(from.Topic)}
		w := write{Service: s, source: source{PartitionID: from}, conflicts: c, to: to}
		err := w.run(ctx)
		if err != nil && !errors.Is(err, partition.ErrTooLarge) {
			err = fmt.Errorf("partition %d of %s: %w", to.index, metadata.DeadLetterTopic, err)
		}
		done(err)
	})
}

// write is one call of Service.Write.
type write struct {
	*Service
	source    source
	conflicts partition.Conflicts
	to        destination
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

	// The source's other batches wait for the write, so it must not wait for a replaced leader.
	return w.withLeader(ctx, target, w.sendAll)
}

// findPartition returns the dead-letter partition, and creates its topic if necessary.
func (w *write) findPartition(ctx context.Context) (metadata.PartitionID, error) {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()

	topic, err := w.cfg.Node.DeadLetterTopic(ctx)
	if err != nil {
		return metadata.PartitionID{}, err
	}
	return metadata.PartitionID{Topic: topic.ID, Partition: w.to.index}, nil
}

func (w *write) sendAll(ctx context.Context, leader int32) error {
	// A write without conflicts is a probe, which asks whether dead letters would be accepted.
	if len(w.conflicts.Deltas) == 0 {
		return w.send(ctx, leader, w.to, nil)
	}

	// All batches are planned first, so that none is written if one is too large.
	spans, err := w.plan()
	if err != nil {
		return err
	}

	for _, s := range spans {
		if err := w.writeSpan(ctx, leader, s); err != nil {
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

func (w *write) writeSpan(ctx context.Context, leader int32, s span) error {
	claim, err := w.to.claim(ctx, &w.sending, int64(s.size))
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

	return w.send(ctx, leader, w.to, data)
}
