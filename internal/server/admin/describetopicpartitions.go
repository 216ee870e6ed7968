package admin

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// describedPartitionsMax limits the partitions in one response (max.request.partition.size.limit).
const describedPartitionsMax = 2000

// DescribeTopicPartitions handles DescribeTopicPartitions v0 (KIP-966). It returns one page of
// partitions in topic name order, and the cursor of the next page. There are no eligible leader
// replicas: any elected leader has all acknowledged records.
func (h *Handler) DescribeTopicPartitions(c *request.Call, req *kmsg.DescribeTopicPartitionsRequest) error {
	from := cursor{}
	if req.Cursor != nil {
		from = cursor{req.Cursor.Topic, int(req.Cursor.Partition)}
	}
	find := c.Resolver(c.Ctx)
	rows := topicRows(&find, req)
	if from.partition < 0 { // the response has only per-topic error codes
		for i := range rows {
			rows[i] = metadataRow{name: rows[i].name, code: errcode.InvalidRequest}
		}
		from = cursor{}
	}
	rows = slices.DeleteFunc(rows, func(r metadataRow) bool { return *r.name < from.topic })
	slices.SortFunc(rows, func(a, b metadataRow) int { return cmp.Compare(*a.name, *b.name) })
	limit := min(max(int(req.ResponsePartitionLimit), 1), describedPartitionsMax)
	parts, next := paginate(rows, from, limit)
	page := slices.Clone(rows[:len(parts)]) // the other rows are freed while Reply waits
	return c.Reply(metadataSize(nil, page)+len(next.topic), func() kmsg.Response {
		resp := kmsg.NewPtrDescribeTopicPartitionsResponse()
		resp.Topics = make([]kmsg.DescribeTopicPartitionsResponseTopic, len(parts))
		for i, p := range parts {
			resp.Topics[i] = h.describeRange(c, &find.Guard, page[i], p)
		}
		if next != (cursor{}) {
			resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: next.topic, Partition: int32(next.partition)}
		}
		return resp
	})
}

// cursor is the start of a page.
type cursor struct {
	topic     string
	partition int
}

// partitionRange is a half-open range of a topic's partitions.
type partitionRange struct{ from, to int }

// paginate returns, for a prefix of rows, the partitions that fit in one page of at most limit.
// next is zero on the last page.
func paginate(rows []metadataRow, from cursor, limit int) (parts []partitionRange, next cursor) {
	for _, row := range rows {
		if limit == 0 {
			return parts, cursor{*row.name, 0}
		}
		partitions, p := 0, partitionRange{}
		if row.topic != nil {
			partitions = len(row.topic.Partitions)
		}
		if *row.name == from.topic {
			p.from = min(from.partition, partitions)
		}
		p.to = min(partitions, p.from+limit)
		parts = append(parts, p)
		if p.to < partitions {
			return parts, cursor{*row.name, p.to}
		}
		limit -= p.to - p.from
	}
	return parts, cursor{}
}

// topicRows resolves the requested topics without duplicates, or all if none is named.
func topicRows(find *request.TopicResolver, req *kmsg.DescribeTopicPartitionsRequest) (rows []metadataRow) {
	if len(req.Topics) == 0 {
		return allRows(&find.Guard)
	}
	names := make(map[string]struct{})
	for i := range req.Topics {
		name := &req.Topics[i].Topic
		if _, again := names[*name]; !again {
			names[*name] = struct{}{}
			rows = append(rows, metadataByName(find, name))
		}
	}
	return rows
}

// describeRange is describeTopic for a range of partitions. This API reports a missing leader by
// the leader ID alone, without an error code.
func (h *Handler) describeRange(c *request.Call, guard *request.Guard, r metadataRow, p partitionRange) kmsg.DescribeTopicPartitionsResponseTopic {
	row := kmsg.NewDescribeTopicPartitionsResponseTopic()
	row.Topic, row.ErrorCode = r.name, int16(r.code)
	if r.code != errcode.InvalidRequest && r.code != errcode.TopicAuthorizationFailed { // this API reports them without being asked
		row.AuthorizedOperations = guard.Operations(acl.Topic(*r.name))
	}
	if r.topic == nil {
		return row
	}
	row.TopicID, row.ErrorCode, row.IsInternal = r.topic.ID, int16(errcode.None), r.topic.Internal()
	row.Partitions = make([]kmsg.DescribeTopicPartitionsResponseTopicPartition, 0, p.to-p.from)
	for i := p.from; i < p.to; i++ {
		known := h.describePartition(c, r.topic, int32(i))
		row.Partitions = append(row.Partitions, kmsg.DescribeTopicPartitionsResponseTopicPartition{
			Partition: known.Partition, LeaderID: known.Leader, LeaderEpoch: known.LeaderEpoch,
			Replicas: known.Replicas, ISR: known.ISR, OfflineReplicas: known.OfflineReplicas,
			// the Java client rejects null
			EligibleLeaderReplicas: []int32{}, LastKnownELR: []int32{},
		})
	}
	return row
}
