package server

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// offsetForLeaderEpoch answers OffsetForLeaderEpoch (KIP-101, KIP-320), version 2 to 4: where the records of a leader epoch end. A
// consumer that was further has read what no majority had, and goes back. So only a leader may say it that has confirmed that
// it leads.
func (s *Server) offsetForLeaderEpoch(c *call, req *kmsg.OffsetForLeaderEpochRequest) error {
	ctx, cancel := context.WithTimeout(c.ctx, confirmMax)
	defer cancel()
	find := s.finder(ctx)
	const response, topic, partition = 16, 16, 24 // more than the fixed parts of each
	size := response
	var ends []epochEnd
	for i := range req.Topics {
		found := find.byName(req.Topics[i].Topic)
		size += topic + len(req.Topics[i].Topic) + len(req.Topics[i].Partitions)*partition
		for j := range req.Topics[i].Partitions {
			ends = append(ends, epochEnd{topic: found, unsure: found == nil && find.unsure, asked: &req.Topics[i].Partitions[j]})
		}
	}
	each(len(ends), func(i int) { ends[i].find(ctx, s) })
	return c.reply(size, func() kmsg.Response {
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

// epochEnd is the end of a leader epoch of a partition.
type epochEnd struct {
	topic  *metadata.Topic // nil: it does not exist
	unsure bool            // the topic may exist
	asked  *kmsg.OffsetForLeaderEpochRequestTopicPartition
	code   code
	epoch  int32
	offset batch.Offset
}

func (e *epochEnd) find(ctx context.Context, s *Server) {
	if e.unsure {
		e.code = codeNotLeaderOrFollower
		return
	}
	leader, _, code := s.leader(e.topic, e.asked.Partition, e.asked.CurrentLeaderEpoch)
	if code == codeNone {
		_, code = s.confirm(ctx, leader, e.topic, e.asked.Partition, e.asked.CurrentLeaderEpoch)
	}
	if e.code = code; code != codeNone {
		return
	}
	var err error
	if e.epoch, e.offset, err = leader.EpochEnd(e.asked.LeaderEpoch); err != nil {
		s.storageFailed("finding the end of a leader epoch failed", e.topic, e.asked.Partition, -1, err)
		e.code = readCode(err)
	}
}

func (e *epochEnd) row() kmsg.OffsetForLeaderEpochResponseTopicPartition {
	row := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
	row.Partition, row.ErrorCode, row.LeaderEpoch, row.EndOffset = e.asked.Partition, int16(e.code), -1, -1
	if e.code == codeNone {
		row.LeaderEpoch, row.EndOffset = e.epoch, int64(e.offset)
	}
	return row
}
