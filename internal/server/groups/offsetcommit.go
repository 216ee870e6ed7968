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
	size := commitResponseBytes
	resp := kmsg.NewPtrOffsetCommitResponse()
	resp.Topics = make([]kmsg.OffsetCommitResponseTopic, len(req.Topics))
	var offsets []store.Commit
	var topics [][16]byte                               // of the offsets
	var rows []*kmsg.OffsetCommitResponseTopicPartition // parallel to offsets
	for i := range req.Topics {
		requested, out := &req.Topics[i], &resp.Topics[i]
		target := resolveCommitTarget(&find, c.Version() >= topicIDOffsetsMin, requested.Topic, requested.TopicID, func(partitions int) bool {
			return slices.ContainsFunc(requested.Partitions, func(p kmsg.OffsetCommitRequestTopicPartition) bool { return int(p.Partition) >= partitions })
		})
		target.checkWriter(&find, c.FromCopier)
		if c.FromCopier && target.missing == errcode.None {
			topics = append(topics, target.topic.ID)
		}
		out.Topic, out.TopicID = requested.Topic, requested.TopicID
		out.Partitions = make([]kmsg.OffsetCommitResponseTopicPartition, len(requested.Partitions))
		size += commitTopicBytes + len(requested.Topic) + commitPartitionBytes*len(requested.Partitions)
		for j, p := range requested.Partitions {
			row := &out.Partitions[j]
			row.Partition, row.ErrorCode = p.Partition, int16(target.code(&find, p.Partition))
			if row.ErrorCode == int16(errcode.None) {
				commit := target.commit(p.Partition, p.Offset, p.LeaderEpoch, p.Metadata)
				commit.Lifetime = requestedLifetime(c.Version(), req.RetentionTimeMillis, p.Timestamp)
				rows, offsets = append(rows, row), append(offsets, commit)
			}
		}
	}
	if len(offsets) > 0 {
		errs, err := h.coordinator.Commit(h.writerOf(c, topics), store.Membership{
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

// Upper bounds on the fixed parts of an OffsetCommit or TxnOffsetCommit response.
const commitResponseBytes, commitTopicBytes, commitPartitionBytes = 16, 32, 16

// commitTarget is a topic of a commit request, or the code for all its partitions.
type commitTarget struct {
	topic   *metadata.Topic
	missing errcode.Code
}

// resolveCommitTarget looks up a topic of a commit request. exceeds reports whether the request
// names a partition that a topic with so many does not have.
func resolveCommitTarget(f *request.TopicResolver, byID bool, name string, id [16]byte, exceeds func(partitions int) bool) (t commitTarget) {
	t.topic, t.missing = resolveOffsetTopic(f, byID, name, id)
	if t.topic != nil && exceeds(len(t.topic.Partitions)) {
		f.Confirm() // another node may just have added the partition
		t.topic, t.missing = resolveOffsetTopic(f, byID, name, id)
	}
	return t
}

// checkWriter rejects the copier's offsets for an ordinary topic, and other clients' for a mirror. A
// consumer that tries a mirror out would otherwise move its group past records that it has not
// processed at the source.
func (t *commitTarget) checkWriter(f *request.TopicResolver, copier bool) {
	if t.missing == errcode.None {
		t.missing, _ = f.CheckWriter(t.topic, copier, errcode.NotCoordinator)
	}
}

// code returns None if an offset may be committed for a partition.
func (t commitTarget) code(f *request.TopicResolver, partition int32) errcode.Code {
	if t.missing == errcode.None && (partition < 0 || int(partition) >= len(t.topic.Partitions)) {
		return f.DenialCode(errcode.UnknownTopicOrPartition, errcode.NotCoordinator)
	}
	return t.missing
}

func (t commitTarget) commit(partition int32, offset int64, leaderEpoch int32, text *string) store.Commit {
	return store.Commit{
		Partition: store.Partition{Topic: t.topic.Name, Index: partition},
		Offset:    store.Offset{TopicID: t.topic.ID, Offset: offset, LeaderEpoch: leaderEpoch, Metadata: orEmpty(text)},
	}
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
func resolveOffsetTopic(f *request.TopicResolver, byID bool, name string, id [16]byte) (*metadata.Topic, errcode.Code) {
	if byID {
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
