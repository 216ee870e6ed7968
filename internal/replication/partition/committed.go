package partition

import (
	"context"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Committed is the part of a replica's log that never changes, except that its start is deleted.
type Committed struct {
	// Log may be used only through the methods that are safe for concurrent use.
	Log *raftlog.Log
	// Last is the last applied entry, and the offsets are those after it.
	Last                    seglog.Index
	LogStart, HighWatermark batch.Offset
}

// Committed returns a part of the log that includes every batch acknowledged before the call. It
// fails like ReadIndex, and on a read-only replica.
func (p *Replica) Committed(ctx context.Context) (Committed, error) {
	if p.loop == nil {
		return Committed{}, p.offline()
	}
	if err := p.loop.ReadIndex(ctx); err != nil {
		return Committed{}, err
	}
	return raftgroup.Query(ctx, p.loop, func() Committed {
		return Committed{p.sm.raft.Log(), p.sm.raft.Applied(), p.sm.logStart, p.sm.highWatermark}
	})
}
