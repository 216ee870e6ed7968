package adminclient

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ListOffsets timestamps that stand for the ends of a log.
const (
	LogEnd   = -1
	LogStart = -2
)

// Offsets returns the offset of each partition at LogStart, at LogEnd, or at a time in Unix
// milliseconds. The offset is -1 if all records are older than that time.
func (l *Leaders) Offsets(ctx context.Context, partitions []TopicPartition, timestamp int64) Results[TopicPartition, int64] {
	offsets := make(Results[TopicPartition, int64], len(partitions))
	for at, r := range l.EpochOffsets(ctx, partitions, timestamp) {
		offsets[at] = Result[int64]{r.Value.Offset, r.Err}
	}
	return offsets
}

// EpochOffsets is Offsets with the leader epoch of each offset.
func (l *Leaders) EpochOffsets(ctx context.Context, partitions []TopicPartition, timestamp int64) Results[TopicPartition, kgo.EpochOffset] {
	return listOffsets(ctx, l, partitions, timestamp, func(*kmsg.ListOffsetsRequest) {}, func(p *kmsg.ListOffsetsResponseTopicPartition) kgo.EpochOffset {
		return kgo.EpochOffset{Epoch: p.LeaderEpoch, Offset: p.Offset}
	})
}

// listOffsets sends ListOffsets requests, which extend may add to, and reads each partition's result.
func listOffsets[V any](ctx context.Context, l *Leaders, partitions []TopicPartition, timestamp int64,
	extend func(*kmsg.ListOffsetsRequest), read func(*kmsg.ListOffsetsResponseTopicPartition) V,
) Results[TopicPartition, V] {
	return AskLeaders(ctx, l, l.c.partitionPages(), partitions, func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (Results[TopicPartition, V], error) {
		req := kmsg.NewPtrListOffsetsRequest()
		extend(req)
		for _, t := range ByTopic(page) {
			topic := kmsg.ListOffsetsRequestTopic{Topic: t.Topic}
			for _, partition := range t.Partitions {
				p := kmsg.NewListOffsetsRequestTopicPartition()
				p.Partition, p.Timestamp = partition, timestamp
				topic.Partitions = append(topic.Partitions, p)
			}
			req.Topics = append(req.Topics, topic)
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(Results[TopicPartition, V], len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				got[TopicPartition{t.Topic, p.Partition}] = Result[V]{read(&p), kerr.ErrorForCode(p.ErrorCode)}
			}
		}
		return got, nil
	})
}

// Sizes returns the size in bytes of each partition's log on its leader.
func (l *Leaders) Sizes(ctx context.Context, partitions []TopicPartition) Results[TopicPartition, int64] {
	return AskLeaders(ctx, l, l.c.partitionPages(), partitions, func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (Results[TopicPartition, int64], error) {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		for _, t := range ByTopic(page) {
			req.Topics = append(req.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got, err := make(Results[TopicPartition, int64], len(page)), kerr.ErrorForCode(resp.ErrorCode)
		for _, dir := range resp.Dirs {
			err = cmp.Or(err, kerr.ErrorForCode(dir.ErrorCode))
			for _, t := range dir.Topics {
				for _, p := range t.Partitions {
					got[TopicPartition{t.Topic, p.Partition}] = Result[int64]{Value: p.Size}
				}
			}
		}
		return got, err
	})
}
