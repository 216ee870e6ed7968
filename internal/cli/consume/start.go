package consume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// span is the offset range [begin, end) of a partition.
type span struct {
	begin, end int64
	epoch      int32 // epoch of the leader that reported end
}

// flatten converts from the client's form of a set of partitions, and sorts them.
func flatten(numbers map[string][]int32) []topicPartition {
	var partitions []topicPartition
	for topic := range numbers {
		partitions = append(partitions, adminclient.PartitionsOf(topic, numbers[topic])...)
	}
	slices.SortFunc(partitions, topicPartition.Compare)
	return partitions
}

// nestByTopic converts to the client's form of a value per partition.
func nestByTopic[Value any](values map[topicPartition]Value) map[string]map[int32]Value {
	nested := make(map[string]map[int32]Value)
	for partition, value := range values {
		if nested[partition.Topic] == nil {
			nested[partition.Topic] = make(map[int32]Value)
		}
		nested[partition.Topic][partition.Partition] = value
	}
	return nested
}

// topicLeaders returns the leaders of topics, which must all exist.
func topicLeaders(ctx context.Context, c *cmdutil.Connection, env cmdutil.Env, topics []string) (*adminclient.Leaders, error) {
	var missing adminclient.Failures
	details := cmdutil.ExistingTopics(topics, c.LookupTopics(ctx, topics), &missing)
	return c.Leaders(env.Now, details...), missing.Err()
}

// chosenPartitions returns the partitions of each topic that have the given numbers, which must
// exist, or all partitions if there are no numbers.
func chosenPartitions(topics kadm.TopicDetails, numbers []int32) ([]topicPartition, error) {
	if len(numbers) == 0 {
		numbers = []int32{cmdutil.AnyPartition}
	}
	var partitions []topicPartition
	for _, topic := range topics.Sorted() {
		for _, number := range numbers {
			selected, err := cmdutil.SelectPartitions(topic, number)
			if err != nil {
				return nil, err
			}
			partitions = append(partitions, adminclient.PartitionsOf(topic.Topic, selected)...)
		}
	}
	slices.SortFunc(partitions, topicPartition.Compare)
	return slices.Compact(partitions), nil
}

// bounds holds the offsets of a partition that decide where to start and stop.
type bounds struct {
	log      span
	start    adminclient.Start // has the offset gaps around log.begin
	from     int64             // first offset at or after Range.From
	end      int64             // the log end, the last stable offset, or the offset of Range.Until
	epochEnd *kgo.EpochOffset  // where the epoch of the committed offset ends; nil if there is none
}

// listBounds returns the bounds of every partition or an error, because reading only some of them
// would look like a complete result.
func (c *consumer) listBounds(ctx context.Context, l *adminclient.Leaders, partitions []topicPartition, committed map[topicPartition]kgo.EpochOffset) (map[topicPartition]bounds, error) {
	epochEnds, err := fetchEpochEnds(ctx, c.cluster, committed)
	if err != nil {
		return nil, err
	}
	atTime := func(t time.Time) adminclient.Results[topicPartition, int64] {
		if t.IsZero() {
			return nil
		}
		return l.Offsets(ctx, partitions, max(t.UnixMilli(), 0))
	}
	begins, ends := l.Starts(ctx, partitions), l.EpochOffsets(ctx, partitions, adminclient.LogEnd)
	var stable adminclient.Results[topicPartition, int64] // read after ends, so only a transaction keeps it lower
	if c.o.committedOnly() {
		stable = l.Offsets(ctx, slices.DeleteFunc(slices.Clone(partitions), func(at topicPartition) bool { return ends[at].Err != nil }), adminclient.LastStable)
	}
	from := atTime(c.o.Range.From)
	var until adminclient.Results[topicPartition, int64]
	if !c.o.checksTimes() { // otherwise a record in the range may follow one that is after it
		until = atTime(c.o.Range.Until)
	}
	if ctx.Err() != nil {
		return nil, cmdutil.ErrInterrupted
	}
	var missing adminclient.Failures
	all := make(map[topicPartition]bounds, len(partitions))
	for _, at := range partitions {
		missing.Add(cmp.Or(begins[at].Err, ends[at].Err, stable[at].Err, from[at].Err, until[at].Err), "list offsets of %v", at)
		log := span{begins[at].Value.Offset, ends[at].Value.Offset, ends[at].Value.Epoch}
		orLogEnd := func(offsets adminclient.Results[topicPartition, int64]) int64 {
			if offset := offsets.Known(at); offset != nil && *offset >= 0 {
				return *offset
			}
			return log.end
		}
		// log keeps the high watermark: a committed offset past the last stable one is still valid.
		end := min(orLogEnd(until), log.end)
		if held := orLogEnd(stable); held < end {
			if end = held; c.o.toEnd {
				c.reporter.Printf("%s", adminclient.DescribeHold(at, held))
			}
		}
		all[at] = bounds{log: log, start: begins[at].Value, from: orLogEnd(from), end: max(end, log.begin), epochEnd: epochEnds[at]}
	}
	return all, missing.Err()
}

// startOffsets chooses where to start in each partition, preferring its committed offset.
// Partitions with something to read are added to c.reading.
func (c *consumer) startOffsets(ctx context.Context, l *adminclient.Leaders, partitions []topicPartition, committed map[topicPartition]kgo.EpochOffset) (map[topicPartition]kgo.Offset, error) {
	all, err := c.listBounds(ctx, l, partitions, committed)
	if err != nil {
		return nil, err
	}
	last := c.countLast(ctx, l, slices.DeleteFunc(slices.Clone(partitions), func(at topicPartition) bool {
		_, resumed := committed[at]
		return resumed
	}), all)
	c.mu.Lock()
	defer c.mu.Unlock()
	starts := make(map[topicPartition]kgo.Offset)
	for _, partition := range partitions {
		b := all[partition]
		start := startAt(c.o.Range.FirstOffset(b.log.begin, b.end, b.from), b.log)
		if offset := last.Known(partition); offset != nil {
			start = startAt(*offset, b.log)
		}
		commit, resumed := committed[partition]
		if resumed {
			var reason string
			if start, reason = resumeAt(commit, b); reason != "" {
				c.reporter.Printf("%v: committed offset %d of group %s %s; resuming at offset %d",
					partition, commit.Offset, c.o.Group, reason, start.Offset)
			}
		} else if c.initial.added(partition) {
			if start.Offset > b.log.begin {
				c.reporter.Printf("%v is new to group %s, so --offset does not apply; starting at offset %d", partition, c.o.Group, b.log.begin)
			}
			start = startAt(b.log.begin, b.log)
		} else if at, named := c.o.Range.Offset(); named && at < b.log.begin {
			c.reporter.Printf("%v begins at offset %d", partition, b.log.begin)
		}
		// Without a commit, the next run would evaluate --offset again and skip what arrived since.
		// An offset past the log end is not committed, because it would be out of range.
		if c.commits != nil && (!resumed || start != commit) && start.Offset <= b.log.end {
			c.commits.start(partition, start)
		}
		next := min(start.Offset, b.end) // if the start is past the log end, wait at the log end
		starts[partition] = kgo.NewOffset().At(next).WithEpoch(start.Epoch)
		if c.o.toEnd && next == b.end {
			continue
		}
		c.reading[partition] = &partitionState{from: start.Offset, next: next, end: b.end}
		if c.o.toEnd {
			c.offsetsTotal += b.end - next
		}
	}
	return starts, nil
}

// noEpoch is the leader epoch of an offset that cannot be checked for log truncation.
const noEpoch = -1

// fetchEpochEnds returns, for each committed offset that has a leader epoch, where that epoch ends
// in the leader's log. The offset of the end is negative if the leader does not know the epoch.
//
// The client runs the same check, but only when it fetches. --exit needs the result earlier to
// decide whether there is anything to fetch.
func fetchEpochEnds(ctx context.Context, c *cmdutil.Connection, committed map[topicPartition]kgo.EpochOffset) (map[topicPartition]*kgo.EpochOffset, error) {
	var request kadm.OffsetForLeaderEpochRequest
	for partition, at := range committed {
		if at.Epoch >= 0 {
			request.Add(partition.Topic, partition.Partition, at.Epoch)
		}
	}
	if len(request) == 0 {
		return nil, nil
	}
	return cmdutil.WithRetry(ctx, func(ctx context.Context) (map[topicPartition]*kgo.EpochOffset, error) {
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
// committed offset and records are repeated or lost. When the log does not match the commit, resumeAt
// repeats records rather than skip any.
func resumeAt(committed kgo.EpochOffset, b bounds) (at kgo.EpochOffset, reason string) {
	log, epochEnd := b.log, b.epochEnd
	at, logStart := committed, kgo.EpochOffset{Epoch: noEpoch, Offset: log.begin}
	switch {
	case epochEnd == nil:
	case epochEnd.Offset < 0:
		return logStart, "has a leader epoch that the log does not have"
	case epochEnd.Offset < committed.Offset:
		at, reason = *epochEnd, "is past a log truncation"
	}
	switch {
	case at.Offset < log.begin && b.start.Missed(at.Offset) == 0:
		return logStart, reason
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
