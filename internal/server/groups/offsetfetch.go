package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// OffsetFetch handles OffsetFetch v1-10; from v8 a request can name several consumer groups. A
// partition without a commit has offset -1 and no error, even in an unknown group. Without
// transactions, every offset is stable.
func (h *Handler) OffsetFetch(c *request.Call, req *kmsg.OffsetFetchRequest) error {
	single := c.Version() < 8
	if single {
		req.Groups = []kmsg.OffsetFetchRequestGroup{singleGroup(req)}
	}
	groups := make([]kmsg.OffsetFetchResponseGroup, len(req.Groups))
	seen := make(map[string]bool, len(req.Groups))
	const response, group, topic, partition = 16, 16, 40, 32 // upper bounds on the fixed parts
	size := response
	find := h.ConfirmedResolver(c.Ctx)
	for i := range req.Groups {
		requested := &req.Groups[i]
		if groups[i].Group = requested.Group; seen[requested.Group] {
			groups[i].ErrorCode = int16(errcode.InvalidRequest)
		} else {
			h.fetchOffsets(c, &find, requested, &groups[i])
		}
		seen[requested.Group] = true
		size += group + len(requested.Group)
		for _, t := range groups[i].Topics {
			size += topic + len(t.Topic)
			for _, p := range t.Partitions {
				size += partition + len(orEmpty(p.Metadata))
			}
		}
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrOffsetFetchResponse()
		if resp.Groups = groups; single {
			flatten(resp, &groups[0])
		}
		return resp
	})
}

// singleGroup converts a request before v8 to the batched form.
func singleGroup(req *kmsg.OffsetFetchRequest) kmsg.OffsetFetchRequestGroup {
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = req.Group
	if req.Topics == nil && req.Version >= 2 { // all topics
		return g
	}
	g.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(req.Topics))
	for i, t := range req.Topics {
		g.Topics[i].Topic, g.Topics[i].Partitions = t.Topic, t.Partitions
	}
	return g
}

// flatten converts the single group's result to the layout before v8.
func flatten(resp *kmsg.OffsetFetchResponse, group *kmsg.OffsetFetchResponseGroup) {
	resp.ErrorCode = group.ErrorCode
	resp.Topics = make([]kmsg.OffsetFetchResponseTopic, len(group.Topics))
	for i, t := range group.Topics {
		resp.Topics[i].Topic = t.Topic
		resp.Topics[i].Partitions = make([]kmsg.OffsetFetchResponseTopicPartition, len(t.Partitions))
		for j, p := range t.Partitions {
			resp.Topics[i].Partitions[j] = kmsg.OffsetFetchResponseTopicPartition{
				Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: p.Metadata, ErrorCode: p.ErrorCode,
			}
		}
	}
}

// fetchOffsets fills in the offsets of one consumer group. A duplicate partition is returned once,
// because four request bytes would otherwise repeat all its metadata.
func (h *Handler) fetchOffsets(c *request.Call, find *request.TopicResolver, requested *kmsg.OffsetFetchRequestGroup, out *kmsg.OffsetFetchResponseGroup) {
	var partitions []classic.Partition
	seen := make(map[classic.Partition]bool)
	for i := range requested.Topics {
		t := &requested.Topics[i]
		row := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic, TopicID: t.TopicID}
		code := errcode.None
		if c.Version() >= topicIDOffsetsMin {
			known, missing := resolveOffsetTopic(find, c.Version(), "", t.TopicID)
			if code = missing; known != nil {
				row.Topic = known.Name
			}
		}
		for _, p := range t.Partitions {
			if at := groupPartition(row.Topic, p); code != errcode.None || !seen[at] {
				seen[at] = true
				row.Partitions = append(row.Partitions, uncommitted(p, code))
				partitions = append(partitions, at)
			}
		}
		out.Topics = append(out.Topics, row)
	}
	all := requested.Topics == nil
	if !all && partitions == nil {
		partitions = []classic.Partition{}
	}
	committed, err := h.currentOffsets(c, find, requested.Group, partitions)
	switch {
	case err != nil && c.Version() >= 2:
		out.Topics, out.ErrorCode = nil, errcode.OfGroup(err)
	case err != nil: // v1 has only per-partition error codes
		for i := range out.Topics {
			for j := range out.Topics[i].Partitions {
				out.Topics[i].Partitions[j].ErrorCode = errcode.OfGroup(err)
			}
		}
	case all:
		out.Topics = offsetsByTopic(find, committed)
	default:
		for i := range out.Topics {
			for j := range out.Topics[i].Partitions {
				fillOffset(&out.Topics[i].Partitions[j], committed[0].Offset)
				committed = committed[1:]
			}
		}
	}
}

// groupPartition returns the coordinator's key for a partition. The coordinator looks the name up
// for each partition while other consumer groups wait, so an overlong name is shortened to one that
// is still invalid.
func groupPartition(topic string, index int32) classic.Partition {
	const tooLong = 256
	return classic.Partition{Topic: topic[:min(len(topic), tooLong)], Index: index}
}

func uncommitted(partition int32, code errcode.Code) kmsg.OffsetFetchResponseGroupTopicPartition {
	return kmsg.OffsetFetchResponseGroupTopicPartition{Partition: partition, Offset: -1, LeaderEpoch: -1, Metadata: new(string), ErrorCode: int16(code)}
}

func fillOffset(row *kmsg.OffsetFetchResponseGroupTopicPartition, o *classic.Offset) {
	if o != nil && row.ErrorCode == int16(errcode.None) {
		row.Offset, row.LeaderEpoch, row.Metadata = o.Offset, o.LeaderEpoch, &o.Metadata
	}
}

// currentOffsets returns a consumer group's committed offsets, omitting those of deleted topics
// even if the name was reused. find must come from ConfirmedResolver.
func (h *Handler) currentOffsets(c *request.Call, find *request.TopicResolver, groupID string, partitions []classic.Partition) ([]classic.Committed, error) {
	if find.Unconfirmed {
		return nil, coordinator.ErrNotCoordinator
	}
	committed, err := h.coordinator.Committed(callerOf(c), groupID, partitions)
	if err != nil {
		return nil, err
	}
	outdated := func(o classic.Committed) bool {
		topic := find.ByName(o.Topic)
		return o.Offset != nil && (topic == nil || topic.ID != o.Offset.TopicID)
	}
	if !slices.ContainsFunc(committed, outdated) {
		return committed, nil
	}
	if *find = h.ConfirmedResolver(c.Ctx); find.Unconfirmed {
		// the topic may be newer than the view
		return nil, coordinator.ErrNotCoordinator
	}
	committed = slices.Clone(committed)
	for i := range committed {
		if outdated(committed[i]) {
			committed[i].Offset = nil
		}
	}
	return committed, nil
}

// offsetsByTopic builds response rows for committed offsets that are sorted by topic.
func offsetsByTopic(f *request.TopicResolver, committed []classic.Committed) (topics []kmsg.OffsetFetchResponseGroupTopic) {
	for _, o := range committed {
		if o.Offset == nil {
			continue
		}
		if n := len(topics); n == 0 || topics[n-1].Topic != o.Topic {
			row := kmsg.OffsetFetchResponseGroupTopic{Topic: o.Topic}
			if known := f.ByName(o.Topic); known != nil {
				row.TopicID = known.ID
			}
			topics = append(topics, row)
		}
		last := &topics[len(topics)-1]
		row := uncommitted(o.Index, errcode.None)
		fillOffset(&row, o.Offset)
		last.Partitions = append(last.Partitions, row)
	}
	return topics
}
