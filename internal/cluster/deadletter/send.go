package deadletter

import (
	"context"
	"errors"
	"fmt"
	"sync"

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
	letters, err := w.findLeader(ctx)
	if err != nil {
		return err
	}
	// The source's other batches wait for the write, so it must not wait for a replaced leader.
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() { cancel(w.watchLeader(ctx, letters)) })
	err = w.sendAll(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// watchLeader waits until w.leader no longer leads, or ctx ends.
func (w *write) watchLeader(ctx context.Context, letters *metadata.Topic) error {
	for {
		changed := w.cfg.Node.Leaders().Changed()
		if w.leaderOf(letters, w.index) != w.leader {
			return errLeaderChanged
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (w *write) sendAll(ctx context.Context) error {
	if len(w.conflicts.Deltas) == 0 {
		return w.send(ctx, nil)
	}
	spans, err := w.plan()
	for i := 0; err == nil && i < len(spans); i++ {
		err = w.writeSpan(ctx, spans[i])
	}
	return err
}

// findLeader sets w.leader, and returns the internal topic.
func (w *write) findLeader(ctx context.Context) (*metadata.Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()
	topic, err := w.cfg.Node.DeadLetterTopic(ctx)
	if err != nil {
		return nil, err
	}
	w.leader = w.leaderOf(topic, w.index)
	if w.leader == 0 {
		return nil, errNoLeader
	}
	return topic, nil
}

// eachLetter visits the conflicts [from, to). It decompresses their batch at each call, because
// producers need that memory too, so a write must not hold it while it waits for another node.
func (w *write) eachLetter(from, to int, visit func(*letter)) error {
	c, result := &w.conflicts, make(chan error, 1)
	w.cfg.Decompression.Add(func() {
		result <- w.cfg.Codecs.Select(c.Batch, c.Header, c.Deltas[from:to], func(i int, r record.Record) {
			visit(&letter{source: w.source, record: r, key: c.Scheme.KeyOf(&r), original: c.Originals[from+i]})
		})
	})
	return <-result
}

// plan divides the dead letters into batches, so that none is written if one is too large.
func (w *write) plan() ([]span, error) {
	spans := []span{{size: batch.HeaderSize}}
	err := w.eachLetter(0, len(w.conflicts.Deltas), func(l *letter) {
		last, headers := &spans[len(spans)-1], l.headers()
		size := last.size + record.Size(int32(last.to-last.from), l.record.Key, l.record.Value, headers)
		if size <= batchBytes || last.to == 0 {
			last.to, last.size = last.to+1, size
		} else {
			spans = append(spans, span{last.to, last.to + 1, batch.HeaderSize + record.Size(0, l.record.Key, l.record.Value, headers)})
		}
	})
	for _, s := range spans {
		if s.size > metadata.DeadLetterBytesMax {
			return nil, fmt.Errorf("%w: record %d is a conflict, and its dead letter has %d bytes, but %s takes at most %d",
				partition.ErrTooLarge, w.conflicts.Deltas[s.from], s.size, metadata.DeadLetterTopic, metadata.DeadLetterBytesMax)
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
	data, count := make([]byte, batch.HeaderSize, s.size), int32(0)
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
	c := chunk{upload: uploadID{w.cfg.Node.NodeID(), w.lastUpload.Add(1)}, index: w.index, size: len(data), data: data}
	if w.leader == c.upload.node {
		return w.receive(ctx, c)
	}
	for ; ; c.offset += chunkBytes {
		c.data = data[c.offset:min(c.offset+chunkBytes, len(data))]
		if err := w.call(ctx, c); err != nil || c.isLast() {
			return err
		}
	}
}

func (w *write) call(ctx context.Context, c chunk) error {
	ctx, cancel := context.WithTimeout(ctx, keyround.Timeout)
	defer cancel()
	select {
	case w.calls[w.index] <- struct{}{}:
		defer func() { <-w.calls[w.index] }()
	case <-ctx.Done():
		return ctx.Err()
	}
	_, err := w.cfg.Call(ctx, w.leader, peercall.DeadLetters, c.encode())
	return err
}
