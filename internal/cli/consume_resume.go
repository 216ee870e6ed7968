package cli

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// noEpoch is the leader epoch of an offset that cannot be checked for log truncation.
const noEpoch = -1

// epochEnds returns, for each committed offset that has a leader epoch, where that epoch ends in
// the leader's log. The offset of the end is negative if the leader does not know the epoch.
//
// The client runs the same check, but only when it fetches. --exit needs the result earlier to
// decide whether there is anything to fetch.
func (c *connection) epochEnds(ctx context.Context, committed map[topicPartition]kgo.EpochOffset) (map[topicPartition]*kgo.EpochOffset, error) {
	var request kadm.OffsetForLeaderEpochRequest
	for partition, at := range committed {
		if at.Epoch >= 0 {
			request.Add(partition.Topic, partition.Partition, at.Epoch)
		}
	}
	if len(request) == 0 {
		return nil, nil
	}
	return withRetry(ctx, func(ctx context.Context) (map[topicPartition]*kgo.EpochOffset, error) {
		response, err := c.Admin.OffsetForLeaderEpoch(ctx, request)
		if err != nil {
			return nil, fmt.Errorf("check for log truncation: %w", err)
		}
		ends := make(map[topicPartition]*kgo.EpochOffset)
		for topic, partitions := range request {
			for number := range partitions {
				partition := topicPartition{Topic: topic, Partition: number}
				end, ok := response[topic][number]
				if !ok {
					end.Err = adminclient.ErrMissingResult
				}
				if end.Err != nil {
					return nil, fmt.Errorf("check %v for log truncation: %w", partition, end.Err)
				}
				ends[partition] = &kgo.EpochOffset{Epoch: end.LeaderEpoch, Offset: end.EndOffset}
			}
		}
		return ends, nil
	})
}

// resumeAt returns where a group continues in a partition, and the reason if that is not the
// committed offset. epochEnd is nil if the commit has no leader epoch. When the log does not match
// the commit, resumeAt repeats records rather than skip any.
func resumeAt(committed kgo.EpochOffset, epochEnd *kgo.EpochOffset, log span) (at kgo.EpochOffset, reason string) {
	at, logStart := committed, kgo.EpochOffset{Epoch: noEpoch, Offset: log.begin}
	switch {
	case epochEnd == nil:
	case epochEnd.Offset < 0:
		return logStart, "has a leader epoch that the log does not have"
	case epochEnd.Offset < committed.Offset:
		at, reason = *epochEnd, "is past a log truncation"
	}
	switch {
	case at.Offset < log.begin:
		return logStart, "is below the log start, so unread records were deleted"
	case at.Offset > log.end:
		return logStart, "is past the log end"
	}
	return at, reason
}

// startAt returns an offset in the log with a leader epoch that is safe to commit. That is known
// only at the log end: clients order positions by epoch first, so a commit with a newer epoch than
// the records after it would keep them from committing those records.
func startAt(offset int64, log span) kgo.EpochOffset {
	if offset == log.end {
		return kgo.EpochOffset{Epoch: log.epoch, Offset: offset}
	}
	return kgo.EpochOffset{Epoch: noEpoch, Offset: offset}
}

// truncated handles a log truncation that the client detected while reading. The client has already
// moved back to the first offset that changed.
func (c *consumer) truncated(loss *kgo.ErrDataLoss) {
	c.mu.Lock()
	defer c.mu.Unlock()
	partition := topicPartition{Topic: loss.Topic, Partition: loss.Partition}
	at, ok := c.reading[partition]
	if !ok {
		return
	}
	c.reporter.printf("%v was truncated: continuing at offset %d instead of %d", partition, loss.ResetTo, loss.ConsumedTo)
	at.next = loss.ResetTo
	if at.from <= loss.ConsumedTo {
		at.from = loss.ResetTo
		c.checkpoint(partition, kgo.EpochOffset{Epoch: loss.ResetToEpoch, Offset: loss.ResetTo})
	}
	if c.o.ToEnd { // the remaining records that existed at startup are gone
		c.finish(partition)
	}
}
