package queue

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
)

// storePositions gives the group a start offset in each partition that has none, so that its lag is
// known before a worker starts. It returns their number.
func (q *Queue) storePositions(ctx context.Context, sources []kadm.TopicDetail, reset settings.OffsetReset) (stored int, err error) {
	// The client or its node may not know a new topic yet.
	name := RetryTopic(q.Group)
	retries, err := adminclient.Retry(ctx, q.Client.Timeouts.Request, func(ctx context.Context) (kadm.TopicDetail, error) {
		found := q.Client.LookupTopics(ctx, []string{name})[name]
		return found.Value, found.Err
	})
	if err != nil {
		return 0, topicError(err, kmsg.ACLOperationDescribe, name, "get the metadata of")
	}

	has, err := q.positions(ctx)
	if err != nil {
		return 0, err
	}

	for _, topic := range append(slices.Clone(sources), retries) {
		if topic.Topic == name { // no retry may be missed
			reset = settings.OffsetReset{Earliest: true}
		}
		missing := slices.DeleteFunc(partitionsOf(topic), func(at adminclient.TopicPartition) bool { return has[at] })
		starts, err := q.startOffsets(ctx, topic, missing, reset)
		if err != nil {
			return stored, err
		}

		for _, result := range q.Client.InitStartOffsets(ctx, q.Group, starts) {
			if err = cmp.Or(err, result.Err); result.Err == nil {
				stored++
			}
		}
		switch {
		case errors.Is(err, kerr.PolicyViolation):
			q.warnf("the group has no start offsets in %s yet: %v", topic.Topic, err)
		case errors.Is(err, kerr.GroupAuthorizationFailed):
			return stored, q.groupError(err, kmsg.ACLOperationRead, "")
		case err != nil:
			return stored, topicError(err, kmsg.ACLOperationRead, topic.Topic, "store the start offsets in")
		}
	}
	return stored, nil
}

// positions returns the partitions in which the group has a start offset.
func (q *Queue) positions(ctx context.Context) (map[adminclient.TopicPartition]bool, error) {
	found := q.Client.SharePartitions(ctx, adminclient.OneGroup(q.Group))[q.Group]
	has := make(map[adminclient.TopicPartition]bool, len(found.Value))
	for _, p := range found.Value {
		has[adminclient.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = p.HasOffset()
	}
	return has, q.groupError(found.Err, kmsg.ACLOperationDescribe, "get the start offsets of")
}

// topicsOf returns the sorted topics in which a group has a start offset.
func topicsOf(positions map[adminclient.TopicPartition]bool) []string {
	topics := make(map[string]bool)
	for at, has := range positions {
		if has {
			topics[at.Topic] = true
		}
	}
	return slices.Sorted(maps.Keys(topics))
}

// startOffsets returns where the group's first fetch would start in some partitions of a topic.
func (q *Queue) startOffsets(ctx context.Context, topic kadm.TopicDetail, partitions []adminclient.TopicPartition, reset settings.OffsetReset) ([]adminclient.ResetPartition, error) {
	timestamp := int64(adminclient.LogEnd)
	switch {
	case reset.Earliest:
		timestamp = adminclient.LogStart
	case reset.ByDuration:
		timestamp = max(q.Now().Add(-reset.Age).UnixMilli(), 0)
	}

	// The ends come first, because they stand in if no record is as new as the timestamp.
	leaders := q.Client.Leaders(q.Now, topic)
	ends := leaders.Offsets(ctx, partitions, adminclient.LogEnd)
	found := leaders.Offsets(ctx, partitions, timestamp)

	starts := make([]adminclient.ResetPartition, len(partitions))
	for i, at := range partitions {
		if err := cmp.Or(ends[at].Err, found[at].Err); err != nil {
			return nil, topicError(err, kmsg.ACLOperationDescribe, at.Topic, "get the offsets of")
		}
		starts[i] = adminclient.ResetPartition{Topic: at.Topic, Partition: at.Partition, New: found[at].Value}
		if starts[i].New < 0 {
			starts[i].New = ends[at].Value
		}
	}
	return starts, nil
}
