package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// offsetFetch answers OffsetFetch, version 1 to 10, for one group, or from version 8 on for several. What is not committed has the
// offset -1 and no error, also of a group that does not exist. There are no transactions, so that every offset is stable.
func (h *Handler) OffsetFetch(c *request.Call, req *kmsg.OffsetFetchRequest) error {
	single := c.Version() < 8
	if single {
		req.Groups = []kmsg.OffsetFetchRequestGroup{singleGroup(req)}
	}
	groups := make([]kmsg.OffsetFetchResponseGroup, len(req.Groups))
	seen := make(map[string]bool, len(req.Groups))
	const response, group, topic, partition = 16, 16, 40, 32 // more than the fixed parts of each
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

// singleGroup is the request of a version before 8 as one of the later ones.
func singleGroup(req *kmsg.OffsetFetchRequest) kmsg.OffsetFetchRequestGroup {
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = req.Group
	if req.Topics == nil && req.Version >= 2 { // all
		return g
	}
	g.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(req.Topics))
	for i, t := range req.Topics {
		g.Topics[i].Topic, g.Topics[i].Partitions = t.Topic, t.Partitions
	}
	return g
}

// flatten puts the answer for the one group where versions before 8 have it.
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

// fetchOffsets answers for one group. A partition is told once, however often it is asked for: four bytes ask for all its metadata.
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
	case err != nil: // there is no other place for it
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

// groupPartition names a partition to a coordinator. That looks the name up for each partition while other groups wait, so one
// that is longer than any topic's is cut to one that is still too long.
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

// currentOffsets returns a group's committed offsets, without those of deleted topics, even if a
// topic of the same name exists again. find must be a confirmedFinder.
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
	if *find = h.ConfirmedResolver(c.Ctx); find.Unconfirmed { // the topic may be newer than the view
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

// offsetsByTopic makes rows of all offsets that there are, which come in the order of their topics.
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
