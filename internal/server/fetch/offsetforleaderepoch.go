package fetch

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// OffsetForLeaderEpoch handles OffsetForLeaderEpoch v2-4 (KIP-101, KIP-320). It returns the end
// offset of a leader epoch. A consumer beyond that offset has read records that no majority had,
// and rewinds, so leadership is confirmed first.
func (h *Handler) OffsetForLeaderEpoch(c *request.Call, req *kmsg.OffsetForLeaderEpochRequest) error {
	ctx, cancel := context.WithTimeout(c.Ctx, request.ConfirmTimeout)
	defer cancel()
	find := c.Resolver(ctx)

	const response, topic, partition = 16, 16, 24 // upper bounds on the fixed parts
	size := response
	var ends []epochEnd
	for i := range req.Topics {
		found := find.ByName(req.Topics[i].Topic)
		size += topic + len(req.Topics[i].Topic) + len(req.Topics[i].Partitions)*partition
		for j := range req.Topics[i].Partitions {
			ends = append(ends, epochEnd{
				topic:     found,
				code:      find.Failure(found, errcode.NotLeaderOrFollower),
				requested: &req.Topics[i].Partitions[j],
			})
		}
	}

	request.ParallelReads(len(ends), func(i int) { ends[i].find(ctx, h) })
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
		resp.Topics = make([]kmsg.OffsetForLeaderEpochResponseTopic, len(req.Topics))
		for i := range req.Topics {
			topic := &resp.Topics[i]
			topic.Topic = req.Topics[i].Topic
			topic.Partitions = make([]kmsg.OffsetForLeaderEpochResponseTopicPartition, len(req.Topics[i].Partitions))
			for j := range topic.Partitions {
				topic.Partitions[j] = ends[j].row()
			}
			ends = ends[len(topic.Partitions):]
		}
		return resp
	})
}

// epochEnd is the OffsetForLeaderEpoch request and result for one partition.
type epochEnd struct {
	topic     *metadata.Topic // nil if not found
	requested *kmsg.OffsetForLeaderEpochRequestTopicPartition
	code      errcode.Code
	epoch     int32
	offset    batch.Offset
}

func (e *epochEnd) find(ctx context.Context, h *Handler) {
	if e.code != errcode.None {
		return
	}

	leader, _, code := h.LeaderPartition(e.topic, e.requested.Partition, e.requested.CurrentLeaderEpoch)
	if code == errcode.None {
		_, code = h.ConfirmLeader(ctx, leader, e.topic, e.requested.Partition, e.requested.CurrentLeaderEpoch)
	}
	e.code = code
	if code != errcode.None {
		return
	}

	var err error
	if e.epoch, e.offset, err = leader.EpochEnd(e.requested.LeaderEpoch); err != nil {
		h.LogStorageError("leader epoch lookup failed", e.topic, e.requested.Partition, -1, err)
		e.code = errcode.OfRead(err)
	}
}

func (e *epochEnd) row() kmsg.OffsetForLeaderEpochResponseTopicPartition {
	row := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
	row.Partition = e.requested.Partition
	row.ErrorCode = int16(e.code)
	row.LeaderEpoch = -1
	row.EndOffset = -1
	if e.code == errcode.None {
		row.LeaderEpoch = e.epoch
		row.EndOffset = int64(e.offset)
	}
	return row
}
