package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// OffsetFetch handles OffsetFetch v1-10; from v8 a request can name several consumer groups. A
// partition without a commit has offset -1 and no error, even in an unknown group, or offset 0 if it
// was added after the group subscribed to its topic; see also startIfEmpty. With require_stable, a
// partition with a pending offset gets UNSTABLE_OFFSET_COMMIT. From v9 a member of the consumer protocol
// sends its epoch.
func (h *Handler) OffsetFetch(c *request.Call, req *kmsg.OffsetFetchRequest) error {
	single := c.Version() < 8
	if single {
		req.Groups = []kmsg.OffsetFetchRequestGroup{singleGroup(req)}
	}
	find := c.LeasedResolver(c.Ctx)
	if slices.ContainsFunc(req.Groups, func(g kmsg.OffsetFetchRequestGroup) bool { return g.Topics == nil }) && find.TopicFilter() != nil {
		find.Confirm() // stale ACLs would hide offsets without an error
	}
	// A denial or an unknown topic can update the view. A topic that was authorized before then
	// must not appear to have no offsets.
	first := find.Guard
	listed := func(topic string) bool { return first.ListsTopic(topic) || find.ListsTopic(topic) }
	fetches := make([]groupFetch, len(req.Groups))
	queries := make([]coordinator.OffsetQuery, 0, len(req.Groups))
	seen := make(map[string]bool, len(req.Groups))
	size := responseSize(16)
	for i := range req.Groups {
		f, requested := &fetches[i], &req.Groups[i]
		f.repeated = seen[requested.Group]
		if !f.repeated {
			query := f.plan(c.Version(), &find, requested)
			query.Stable = req.RequireStable
			queries = append(queries, query)
		}
		seen[requested.Group] = true
		size += responseSize(fetchedGroupBytes + len(requested.Group) + f.requestedBytes())
	}
	caller, done := h.readingCallerOf(c)
	defer done()
	results, hidden := h.currentOffsets(c, caller, &find, listed, queries)
	h.startIfEmpty(c, find.View, listed, queries, results)
	for i := range fetches {
		if f := &fetches[i]; !f.repeated {
			f.Result, results = results[0], results[1:]
			f.hidden = hidden[req.Groups[i].Group]
			if f.Err == nil {
				f.Err = size.grow(f.committedBytes())
			}
		}
	}
	resp := kmsg.NewPtrOffsetFetchResponse()
	rowAt := func(i int) kmsg.OffsetFetchResponseGroup { return fetches[i].row(c.Version(), req.Groups[i].Group) }
	if !single {
		return request.ReplyRows(c, int(size), resp, &resp.Groups, len(fetches), rowAt)
	}
	return c.Reply(int(size), func() kmsg.Response {
		flatten(resp, new(rowAt(0)))
		return resp
	})
}

// Upper bounds on the fixed parts of an OffsetFetch response.
const fetchedGroupBytes, fetchedTopicBytes, fetchedPartitionBytes = 16 + wire.HiddenBytes, 24, 24

// groupFetch is the part of an OffsetFetch for one consumer group.
type groupFetch struct {
	repeated bool // the request has named the group before
	hidden   bool // the group has offsets in topics that the client may not describe
	// topics has a row without an offset for each requested partition. It is nil if all committed
	// offsets are requested.
	topics []kmsg.OffsetFetchResponseGroupTopic
	coordinator.Result[[]store.Committed]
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

// plan sets f.topics and returns the query for their partitions. A duplicate partition is returned
// once, because four request bytes would otherwise repeat all its metadata.
func (f *groupFetch) plan(version int16, find *request.TopicResolver, requested *kmsg.OffsetFetchRequestGroup) coordinator.OffsetQuery {
	query := coordinator.OffsetQuery{Group: requested.Group, Member: orEmpty(requested.MemberID), Epoch: requested.MemberEpoch}
	if requested.Topics == nil {
		return query
	}
	query.Partitions, f.topics = []store.Partition{}, make([]kmsg.OffsetFetchResponseGroupTopic, len(requested.Topics))
	seen := make(map[store.Partition]bool)
	for i, t := range requested.Topics {
		row, code := &f.topics[i], errcode.None
		row.Topic, row.TopicID = t.Topic, t.TopicID
		if version >= topicIDOffsetsMin {
			known, missing := resolveOffsetTopic(find, true, "", t.TopicID)
			if code = missing; known != nil {
				row.Topic = known.Name
			}
		} else if !find.AuthorizeTopic(t.Topic) { // an unknown name is no error
			code = errcode.TopicAuthorizationFailed
		}
		for _, p := range t.Partitions {
			if at := groupPartition(row.Topic, p); code != errcode.None || !seen[at] {
				seen[at] = true
				row.Partitions = append(row.Partitions, uncommitted(p, code))
				query.Partitions = append(query.Partitions, at)
			}
		}
	}
	return query
}

// requestedBytes returns an upper bound on the encoded size of f.topics.
func (f *groupFetch) requestedBytes() (size int) {
	for _, t := range f.topics {
		size += fetchedTopicBytes + len(t.Topic) + fetchedPartitionBytes*len(t.Partitions)
	}
	return size
}

// committedBytes returns an upper bound on what the committed offsets add to requestedBytes.
func (f *groupFetch) committedBytes() (size int) {
	for i, o := range f.Value {
		if o.Offset != nil {
			size += len(o.Offset.Metadata)
		}
		if f.topics != nil {
			continue
		}
		if size += fetchedPartitionBytes; i == 0 || o.Topic != f.Value[i-1].Topic {
			size += fetchedTopicBytes + len(o.Topic)
		}
	}
	return size
}

// row returns the group's part of the response.
func (f *groupFetch) row(version int16, group string) kmsg.OffsetFetchResponseGroup {
	out := kmsg.OffsetFetchResponseGroup{Group: group}
	switch {
	case f.repeated:
		out.ErrorCode = int16(errcode.InvalidRequest)
	case f.Err != nil && version >= 2:
		out.ErrorCode = errcode.OfGroup(f.Err)
	case f.topics == nil:
		out.Topics = offsetsByTopic(f.Value)
		if f.hidden {
			wire.SetHidden(&out.UnknownTags)
		}
	default:
		out.Topics = f.topics
		committed := f.Value
		for _, t := range out.Topics {
			for i := range t.Partitions {
				if f.Err != nil { // v1 has only per-partition error codes
					t.Partitions[i].ErrorCode = errcode.OfGroup(f.Err)
					continue
				}
				fillOffset(&t.Partitions[i], committed[0])
				committed = committed[1:]
			}
		}
	}
	return out
}

// groupPartition returns the coordinator's key for a partition. The coordinator looks the name up
// for each partition while other consumer groups wait, so an overlong name is shortened to one that
// is still invalid.
func groupPartition(topic string, index int32) store.Partition {
	const tooLong = 256
	return store.Partition{Topic: topic[:min(len(topic), tooLong)], Index: index}
}

func uncommitted(partition int32, code errcode.Code) kmsg.OffsetFetchResponseGroupTopicPartition {
	return kmsg.OffsetFetchResponseGroupTopicPartition{Partition: partition, Offset: -1, LeaderEpoch: -1, Metadata: new(string), ErrorCode: int16(code)}
}

func fillOffset(row *kmsg.OffsetFetchResponseGroupTopicPartition, c store.Committed) {
	switch o := c.Offset; {
	case o == nil || row.ErrorCode != int16(errcode.None):
	case c.Unstable:
		row.ErrorCode = int16(errcode.UnstableOffsetCommit)
	default:
		row.Offset, row.LeaderEpoch, row.Metadata = o.Offset, o.LeaderEpoch, &o.Metadata
	}
}

// currentOffsets returns the committed offsets for each query, omitting those of topics that are
// not listed, of deleted topics even if the name was reused, and of added partitions that do not
// exist. hidden has the groups with offsets in existing topics that are not listed. find must come
// from LeasedResolver.
func (h *Handler) currentOffsets(c *request.Call, caller coordinator.Caller, find *request.TopicResolver,
	listed func(topic string) bool, queries []coordinator.OffsetQuery,
) (_ []coordinator.Result[[]store.Committed], hidden map[string]bool) {
	type result = coordinator.Result[[]store.Committed]
	unconfirmed := func() []result { return slices.Repeat([]result{{Err: coordinator.ErrNotCoordinator}}, len(queries)) }
	if find.Unconfirmed {
		return unconfirmed(), nil
	}
	results := forAuthorized(&find.Guard, queries, func(q coordinator.OffsetQuery) string { return q.Group },
		func(queries []coordinator.OffsetQuery) []result { return h.coordinator.Committed(caller, queries) })
	outdated := func(o store.Committed) bool {
		if o.Offset == nil {
			return false
		}
		topic, ok := find.View.ByName(o.Topic)
		return !ok || topic.ID != o.Offset.TopicID || o.Added && int(o.Index) >= len(topic.Partitions)
	}

	hidden = make(map[string]bool)
	for n, r := range results {
		for i, o := range r.Value {
			if o.Offset == nil || listed(o.Topic) {
				continue
			}
			if !outdated(o) {
				hidden[queries[n].Group] = true
			}
			r.Value[i].Offset = nil
		}
	}

	if !slices.ContainsFunc(results, func(r result) bool { return slices.ContainsFunc(r.Value, outdated) }) {
		return results, hidden
	}
	*find = c.ConfirmedResolver(c.Ctx)
	if find.Unconfirmed { // the topic or partition may be newer than the view
		return unconfirmed(), nil
	}
	for _, r := range results {
		for i, o := range r.Value {
			if !outdated(o) {
				continue
			}
			if topic, ok := find.View.ByName(o.Topic); ok && o.Added && topic.ID != o.Offset.TopicID {
				return unconfirmed(), nil // the coordinator did not know the topic yet, so the client must ask again
			}
			r.Value[i].Offset = nil
		}
	}
	return results, hidden
}

// offsetsByTopic builds response rows for current offsets that are sorted by topic.
func offsetsByTopic(committed []store.Committed) (topics []kmsg.OffsetFetchResponseGroupTopic) {
	for _, o := range committed {
		if o.Offset == nil {
			continue
		}
		if n := len(topics); n == 0 || topics[n-1].Topic != o.Topic {
			topics = append(topics, kmsg.OffsetFetchResponseGroupTopic{Topic: o.Topic, TopicID: o.Offset.TopicID})
		}
		last := &topics[len(topics)-1]
		row := uncommitted(o.Index, errcode.None)
		fillOffset(&row, o)
		last.Partitions = append(last.Partitions, row)
	}
	return topics
}
