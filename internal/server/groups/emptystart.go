package groups

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/request"
)

// logEndWait limits how long an OffsetFetch waits for leaders, so that an unavailable partition does
// not keep a member from reading the others.
const logEndWait = time.Second

// startIfEmpty commits the end of each empty partition that a group is about to read without an offset,
// and puts it into the results. See store.Store.CommitStarts for the reason. A member fetches its offsets
// before it applies auto.offset.reset, so no record can come between its start and this check.
func (h *Handler) startIfEmpty(c *request.Call, view *metadata.View, listed func(topic string) bool,
	queries []coordinator.OffsetQuery, results []coordinator.Result[[]store.Committed],
) {
	ctx, cancel := context.WithTimeout(c.Ctx, logEndWait)
	defer cancel()

	for i := range results {
		var rows []*store.Committed
		var partitions []metadata.PartitionID
		for j := range results[i].Value {
			row := &results[i].Value[j]
			if !row.Unstarted || !listed(row.Topic) {
				continue
			}
			if topic, ok := view.ByName(row.Topic); ok && row.Index >= 0 && int(row.Index) < len(topic.Partitions) {
				rows = append(rows, row)
				partitions = append(partitions, metadata.PartitionID{Topic: topic.ID, Partition: row.Index})
			}
		}
		if len(rows) == 0 {
			continue
		}

		logs := h.Node.ShareProgress(ctx, queries[i].Group, partitions) // has the offsets of the logs too

		var starts []store.Commit
		for j, log := range logs {
			if log.Err == nil && log.LogStart == log.HighWatermark {
				start := store.Offset{TopicID: partitions[j].Topic, Offset: int64(log.LogStart), LeaderEpoch: -1}
				rows[j].Offset = &start
				starts = append(starts, store.Commit{Partition: rows[j].Partition, Offset: start})
			}
		}
		if len(starts) == 0 {
			continue
		}

		// The client retries after other errors, but these would keep it from reading.
		err := h.coordinator.CommitStarts(callerOf(c), queries[i].Group, starts)
		if !errors.Is(err, coordinator.ErrDiskFull) && !errors.Is(err, store.ErrCommitTooLarge) {
			results[i].Err = err
		}
	}
}
