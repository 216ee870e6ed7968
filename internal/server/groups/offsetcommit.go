package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// OffsetCommit handles OffsetCommit v1-10. Unknown partitions fail individually, and the others are
// committed together.
func (h *Handler) OffsetCommit(c *request.Call, req *kmsg.OffsetCommitRequest) error {
	find := c.LeasedResolver(c.Ctx)
	const response, topic, partition = 16, 32, 16 // upper bounds on the fixed parts
	size := response
	resp := kmsg.NewPtrOffsetCommitResponse()
	resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(req.Topics))
	var offsets []store.Commit
	var rows []*kmsg.OffsetCommitResponseTopicPartition // parallel to offsets
	for i := range req.Topics {
		requested, out := &req.Topics[i], &resp.Topics[i]
		known, missing := resolveOffsetTopic(&find, c.Version(), requested.Topic, requested.TopicID)
		beyond := func(p kmsg.OffsetCommitRequestTopicPartition) bool { return int(p.Partition) >= len(known.Partitions) }
		if known != nil && slices.ContainsFunc(requested.Partitions, beyond) {
			find.Confirm() // another node may just have added the partition
			known, missing = resolveOffsetTopic(&find, c.Version(), requested.Topic, requested.TopicID)
		}
		out.Topic, out.TopicID = requested.Topic, requested.TopicID
		out.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(requested.Partitions))
		size += topic + len(requested.Topic) + partition*len(requested.Partitions)
		for j, p := range requested.Partitions {
			row := &out.Partitions[j]
			row.Partition = p.Partition
			switch {
			case missing != errcode.None:
				row.ErrorCode = int16(missing)
			case p.Partition < 0 || beyond(p):
				row.ErrorCode = int16(find.DenialCode(errcode.UnknownTopicOrPartition, errcode.NotCoordinator))
			default:
				rows = append(rows, row)
				offsets = append(offsets, store.Commit{
					Partition: store.Partition{Topic: known.Name, Index: p.Partition},
					Offset: store.Offset{
						TopicID: known.ID, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: orEmpty(p.Metadata),
						Lifetime: requestedLifetime(c.Version(), req.RetentionTimeMillis, p.Timestamp),
					},
				})
			}
		}
	}
	if len(offsets) > 0 {
		errs, err := h.coordinator.Commit(callerOf(c), store.Membership{
			Group: req.Group, Member: req.MemberID, Instance: req.InstanceID, Generation: req.Generation,
			BeforeV9: c.Version() < 9,
		}, offsets)
		for i, row := range rows {
			row.ErrorCode = errcode.OfGroup(err)
			if err == nil {
				row.ErrorCode = errcode.OfGroup(errs[i])
			}
		}
	}
	return c.Reply(size, func() kmsg.Response { return resp })
}

// requestedLifetime returns what a commit asks for its expiry: v1 has a timestamp per partition,
// v2-4 a retention time, and later versions neither.
func requestedLifetime(version int16, retentionMillis, timestamp int64) store.Lifetime {
	switch version {
	case 1:
		return store.CommittedAt(store.Timestamp(timestamp))
	case 2, 3, 4:
		return store.RetainFor(store.Millis(retentionMillis))
	default:
		return store.Lifetime{}
	}
}

// topicIDOffsetsMin is the first version of OffsetCommit and OffsetFetch that names topics by ID
// (KIP-848).
const topicIDOffsetsMin = 10

// resolveOffsetTopic returns the topic of a committed offset, or an error code. A node that cannot
// confirm its metadata returns NOT_COORDINATOR, so that the client looks for another.
func resolveOffsetTopic(f *request.TopicResolver, version int16, name string, id [16]byte) (*metadata.Topic, errcode.Code) {
	if version >= topicIDOffsetsMin {
		if topic := f.ByID(id); topic != nil {
			return topic, errcode.None
		}
		return nil, f.NotFoundCode(errcode.UnknownTopicID, errcode.NotCoordinator)
	}
	if topic := f.ByName(name); topic != nil {
		return topic, errcode.None
	}
	return nil, f.NotFoundCode(errcode.UnknownTopicOrPartition, errcode.NotCoordinator)
}
