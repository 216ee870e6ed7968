package admin

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// describedPartitionsMax is the most partitions in one answer, whatever the client asks for (max.request.partition.size.limit).
const describedPartitionsMax = 2000

// describeTopicPartitions answers DescribeTopicPartitions (KIP-966), version 0: topics in the order of their names, from a cursor
// on, up to a number of partitions; and where to go on. There are no eligible leader replicas: whoever is elected has all that
// was acknowledged.
func (h *Handler) DescribeTopicPartitions(c *request.Call, req *kmsg.DescribeTopicPartitionsRequest) error {
	from := cursor{}
	if req.Cursor != nil {
		from = cursor{req.Cursor.Topic, int(req.Cursor.Partition)}
	}
	rows := h.topicRows(c, req)
	if from.partition < 0 { // the answer has no place for an error but the topics
		for i := range rows {
			rows[i] = metadataRow{name: rows[i].name, code: errcode.InvalidRequest}
		}
		from = cursor{}
	}
	slices.SortFunc(rows, func(a, b metadataRow) int { return cmp.Compare(*a.name, *b.name) })
	rows = slices.DeleteFunc(rows, func(r metadataRow) bool { return *r.name < from.topic })
	room := min(max(int(req.ResponsePartitionLimit), 1), describedPartitionsMax)
	parts, next := paginate(rows, from, room)
	return c.Reply(metadataSize(nil, rows[:len(parts)])+len(next.topic), func() kmsg.Response {
		resp := kmsg.NewPtrDescribeTopicPartitionsResponse()
		resp.Topics = make([]kmsg.DescribeTopicPartitionsResponseTopic, len(parts))
		for i, p := range parts {
			resp.Topics[i] = h.describeRange(rows[i], p)
		}
		if next != (cursor{}) {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: next.topic, Partition: int32(next.partition)}
		}
		return resp
	})
}

// position is where an answer begins or goes on.
type cursor struct {
	topic     string
	partition int
}

// part are partitions of a topic.
type partitionRange struct{ from, to int }

// divide says which partitions of which rows, from the first on, fit into an answer, and where the next one goes on; the zero
// value: nothing is left.
func paginate(rows []metadataRow, from cursor, room int) (parts []partitionRange, next cursor) {
	for _, row := range rows {
		if room == 0 {
			return parts, cursor{*row.name, 0}
		}
		partitions, p := 0, partitionRange{}
		if row.topic != nil {
			partitions = len(row.topic.Partitions)
		}
		if *row.name == from.topic {
			p.from = min(from.partition, partitions)
		}
		p.to = min(partitions, p.from+room)
		parts = append(parts, p)
		if p.to < partitions {
			return parts, cursor{*row.name, p.to}
		}
		room -= p.to - p.from
	}
	return parts, cursor{}
}

// topicRows finds the topics that a request asks for, each once, or all.
func (h *Handler) topicRows(c *request.Call, req *kmsg.DescribeTopicPartitionsRequest) (rows []metadataRow) {
	if len(req.Topics) == 0 {
		for _, topic := range h.Node.Topics().All() {
			rows = append(rows, metadataRow{topic: topic, name: &topic.Name})
		}
		return rows
	}
	find := h.Resolver(c.Ctx)
	names := make(map[string]struct{})
	for i := range req.Topics {
		name := &req.Topics[i].Topic
		if _, again := names[*name]; !again {
			names[*name] = struct{}{}
			rows = append(rows, h.metadataByName(&find, name, false))
		}
	}
	return rows
}

// describePart is describe for a part of a topic, in the form of this API, which says by its leader alone that there is none.
func (h *Handler) describeRange(r metadataRow, p partitionRange) kmsg.DescribeTopicPartitionsResponseTopic {
	row := kmsg.NewDescribeTopicPartitionsResponseTopic()
	row.Topic, row.ErrorCode = r.name, int16(r.code)
	if r.topic == nil {
		return row
	}
	row.TopicID, row.ErrorCode, row.IsInternal = r.topic.ID, int16(errcode.None), metadata.IsInternal(r.topic.Name)
	row.Partitions = make([]kmsg.DescribeTopicPartitionsResponseTopicPartition, 0, p.to-p.from)
	for i := p.from; i < p.to; i++ {
		known := h.describePartition(r.topic, int32(i))
		row.Partitions = append(row.Partitions, kmsg.DescribeTopicPartitionsResponseTopicPartition{
			Partition: known.Partition, LeaderID: known.Leader, LeaderEpoch: known.LeaderEpoch,
			Replicas: known.Replicas, ISR: known.ISR, OfflineReplicas: known.OfflineReplicas,
			EligibleLeaderReplicas: []int32{}, LastKnownELR: []int32{}, // Kafka's client does not take null
		})
	}
	return row
}
