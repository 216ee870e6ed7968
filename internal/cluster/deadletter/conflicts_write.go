package deadletter

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// WriteConflicts implements keydedup.TopicHost.WriteConflicts. keyround.Timeout limits each step
// and not the whole write, or else a large one could fail at every attempt.
func (s *Service) WriteConflicts(ctx context.Context, from metadata.PartitionID, c keydedup.Conflicts, done func(error)) {
	s.writes.Add(func() {
		to := destination{index: ConflictsPartition(from.Topic)}
		w := conflictsWrite{Service: s, source: source{PartitionID: from}, conflicts: c, to: to}
		err := w.run(ctx)
		if err != nil && !errors.Is(err, partition.ErrTooLarge) {
			err = fmt.Errorf("partition %d of %s: %w", to.index, metadata.ConflictsTopic, err)
		}
		done(err)
	})
}

// conflictsWrite is one call of Service.WriteConflicts.
type conflictsWrite struct {
	*Service
	source    source
	conflicts keydedup.Conflicts
	to        destination
}

// span is the conflicts [from, to), which form a batch of size bytes.
type span struct{ from, to, size int }

func (w *conflictsWrite) run(ctx context.Context) error {
	// An optional copy must not make its producer wait for an upgrade, or for an ordinary topic to
	// give up the name.
	view := w.cfg.Node.Topics()
	if w.conflicts.Optional && !view.KeepsRejectedConflicts() {
		return nil
	}

	topic, exists := view.ByID(w.source.Topic)
	if !exists {
		return metadata.ErrUnknownTopic
	}
	w.source.name = topic.Name

	target, err := w.findPartition(ctx)
	if w.conflicts.Optional && needsOperator(err) {
		return nil
	}
	if err != nil {
		return err
	}

	// The source's other batches wait for the write, so it must not wait for a replaced leader.
	return w.cfg.Hub.WithLeader(ctx, target, w.sendAll)
}

// findPartition returns the partition of __dedup_conflicts, and creates its topic if necessary.
func (w *conflictsWrite) findPartition(ctx context.Context) (metadata.PartitionID, error) {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()

	topic, err := w.cfg.Node.ConflictsTopic(ctx)
	if err != nil {
		return metadata.PartitionID{}, err
	}
	return metadata.PartitionID{Topic: topic.ID, Partition: w.to.index}, nil
}

// needsOperator reports whether no retry can create the topic: a partition limit is reached, or the
// cluster has fewer nodes than offsets.topic.replication.factor.
func needsOperator(err error) bool {
	return errors.Is(err, metadata.ErrInvalidPartitions) || errors.Is(err, metadata.ErrInvalidReplication)
}

func (w *conflictsWrite) sendAll(ctx context.Context, leader int32) error {
	// A write without conflicts is a probe, which asks whether conflicts would be accepted.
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

// eachConflict visits the conflicts [from, to). It decompresses their batch at each call, because
// producers need that memory too, so a write must not hold it while it waits for another node.
func (w *conflictsWrite) eachConflict(from, to int, visit func(*conflict)) error {
	c := &w.conflicts
	result := make(chan error, 1)
	w.cfg.Decompression.Add(func() {
		result <- w.cfg.Codecs.Select(c.Batch, c.Header, c.Deltas[from:to], func(i int, r record.Record) {
			visit(&conflict{
				source: w.source, record: r, key: c.Scheme.KeyOf(&r), original: c.Originals[from+i], rejected: c.Rejected,
			})
		})
	})
	return <-result
}

// plan divides the conflicts into batches.
func (w *conflictsWrite) plan() ([]span, error) {
	spans := []span{{size: batch.HeaderSize}}
	err := w.eachConflict(0, len(w.conflicts.Deltas), func(c *conflict) {
		last := &spans[len(spans)-1]
		count := int32(last.to - last.from)
		headers := c.headers()

		// A batch takes its first conflict, however large that is.
		size := last.size + record.Size(count, c.record.Key, c.record.Value, headers)
		if size <= batchBytes || count == 0 {
			last.to++
			last.size = size
			return
		}

		// A record's size depends on its position in the batch.
		size = batch.HeaderSize + record.Size(0, c.record.Key, c.record.Value, headers)
		spans = append(spans, span{from: last.to, to: last.to + 1, size: size})
	})

	for _, s := range spans {
		if s.size > metadata.ConflictBytesMax {
			return nil, fmt.Errorf(
				"%w: record %d is a conflict that needs %d bytes, but %s takes at most %d",
				partition.ErrTooLarge, w.conflicts.Deltas[s.from], s.size,
				metadata.ConflictsTopic, metadata.ConflictBytesMax)
		}
	}
	return spans, err
}

func (w *conflictsWrite) writeSpan(ctx context.Context, leader int32, s span) error {
	claim, err := w.to.claim(ctx, &w.sending, int64(s.size))
	if err != nil {
		return err
	}
	defer claim.Release()

	data := make([]byte, batch.HeaderSize, s.size)
	var count int32
	err = w.eachConflict(s.from, s.to, func(c *conflict) {
		c.identify()
		data = record.AppendWithHeaders(data, count, c.record.Key, c.record.Value, c.headers())
		count++
	})
	if err != nil {
		return err
	}
	batch.PutHeader(data, count, 0) // the topic has log append time

	return w.send(ctx, leader, w.to, data)
}
