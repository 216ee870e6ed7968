package sharecalls

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// readsMax limits the stored batches that a Service has in memory.
const readsMax = 2

var errWithheld = errors.New("the leader has yet to compact the record's part of the log")

// read is a deadletter.ReadFunc for the offsets below a replica's high watermark.
func (s *Service) read(
	ctx context.Context, replica Replica, from batch.Offset, visit func(*record.Record),
) (next batch.Offset, _ error) {
	select {
	case s.reads <- struct{}{}:
		defer func() { <-s.reads }()
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}

	before := replica.Status()
	data, err := replica.Read(nil, from, 0, true)
	after := replica.Status()

	switch {
	case errors.Is(err, partition.ErrOutOfRange) && from < after.LogStart:
		return after.LogStart, nil
	case err != nil:
		return 0, err
	case len(data) > 0:
		return s.visitBatch(data, from, visit)
	}

	// An empty read means that compaction has removed all later records, unless the replica may have
	// withheld them. It starts to do that when the compaction mark rises.
	if before.Withholding || after.Compaction.Mark != before.Compaction.Mark || from >= before.HighWatermark {
		return 0, errWithheld
	}
	return before.HighWatermark, nil
}

// visitBatch visits the records of the first batch in data from an offset on, and returns its end.
func (s *Service) visitBatch(data []byte, from batch.Offset, visit func(*record.Record)) (batch.Offset, error) {
	h, err := batch.CheckCompacted(data)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", partition.ErrCorrupt, err)
	}

	err = s.parts.Decompress(data[:h.Size], h, func(plain []byte) error {
		for r, err := range record.All(plain, h) {
			if err != nil {
				return err
			}
			if r.Offset >= from {
				visit(&r)
			}
		}
		return nil
	})

	// The CRC matches, so no repair will help. A broker may be set not to check compressed batches.
	if err != nil {
		return h.NextOffset(), fmt.Errorf("%w: %w", deadletter.ErrUnreadable, err)
	}
	return h.NextOffset(), nil
}
