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
	ctx context.Context, replica Replica, from batch.Offset, use func(deadletter.Stored),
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
		return s.useBatch(data, use)
	}

	// An empty read means that compaction has removed all later records, unless the replica may have
	// withheld them. It starts to do that when the compaction mark rises.
	if before.Withholding || after.Compaction.Mark != before.Compaction.Mark || from >= before.HighWatermark {
		return 0, errWithheld
	}
	return before.HighWatermark, nil
}

// useBatch passes on the first batch in data, and returns its end.
func (s *Service) useBatch(data []byte, use func(deadletter.Stored)) (batch.Offset, error) {
	h, err := batch.CheckCompacted(data)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", partition.ErrCorrupt, err)
	}

	// The CRC matches, so records that cannot be decoded were produced that way. A broker may be set
	// not to check compressed batches.
	each := func(visit func(*record.Record)) error {
		return s.parts.Decompress(data[:h.Size], h, func(plain []byte) error {
			for r, err := range record.All(plain, h) {
				if err != nil {
					return err
				}
				visit(&r)
			}
			return nil
		})
	}

	use(deadletter.Stored{Header: h, Each: each})
	return h.NextOffset(), nil
}
