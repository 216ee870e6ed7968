package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

type (
	shareOffsetsQuery     = kmsg.DescribeShareGroupOffsetsRequestGroup
	shareOffsetsTopic     = kmsg.DescribeShareGroupOffsetsResponseGroupTopic
	shareOffsetsPartition = kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition
)

// These messages accompany the coordinator's start offset, which may be out of date.
const (
	msgNoProgress = "the partition's leader did not respond"
	msgNoRoom     = "response too large, ask again"
)

// DescribeShareGroupOffsets handles DescribeShareGroupOffsets v0-1. As in Kafka, a partition without
// an offset has the start offset -1 and no error, even if it or the group does not exist.
//
// The coordinator says where a group has offsets, and the partitions' leaders how far it has come. In
// a topic where it has some, a partition without one also has a lag if its first join would find any.
func (h *Handler) DescribeShareGroupOffsets(c *request.Call, req *kmsg.DescribeShareGroupOffsetsRequest) error {
	find := c.ConfirmedResolver(c.Ctx)
	caller, done := h.readingCallerOf(c)
	defer done()
	groupOf := func(q shareOffsetsQuery) string { return q.GroupID }
	positions := forAuthorized(&find.Guard, req.Groups, groupOf, func(groups []shareOffsetsQuery) []coordinator.Result[[]store.Committed] {
		return h.sharePositions(caller, &find, groups)
	})

	size := responseSize(shareResponseBytes)
	groups := make([]describedOffsets, len(req.Groups))
	for i, requested := range req.Groups {
		g := &groups[i]
		err := positions[i].Err
		if err == nil {
			g.plan(&find, requested.Topics, positions[i].Value)
			err = size.grow(g.bytes())
		}
		if err != nil {
			*g = describedOffsets{failure: h.rowErrorOf(err)}
		}
		size += responseSize(shareTopicBytes + wire.HiddenBytes + len(requested.GroupID) + len(g.failure.text))
	}

	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	var budget exportBudget
	request.ParallelReads(len(groups), func(i int) {
		exported := budget.forQuery(&req.Groups[i], find.View.Version())
		h.addProgress(ctx, req.Groups[i].GroupID, groups[i].started, exported)
		if req.Groups[i].Topics == nil {
			groups[i].dropBlankRows()
		}
	})
	size += responseSize(budget.included.granted.Load())

	resp := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
	return request.ReplyRows(c, int(size), resp, &resp.Groups, len(groups), func(i int) kmsg.DescribeShareGroupOffsetsResponseGroup {
		row := kmsg.DescribeShareGroupOffsetsResponseGroup{GroupID: req.Groups[i].GroupID, Topics: groups[i].topics}
		row.ErrorCode, row.ErrorMessage = groups[i].failure.fields()
		if groups[i].hidden {
			wire.SetHidden(&row.UnknownTags)
		}
		return row
	})
}

// sharePositions returns for each group the positions of the requested partitions in their order, or
// all of them.
func (h *Handler) sharePositions(caller coordinator.Caller, find *request.TopicResolver, groups []shareOffsetsQuery) []coordinator.Result[[]store.Committed] {
	if find.Unconfirmed {
		return slices.Repeat([]coordinator.Result[[]store.Committed]{{Err: coordinator.ErrNotCoordinator}}, len(groups))
	}

	// As in OffsetFetch, a repeated group fails. A few bytes would otherwise repeat all its offsets.
	results := make([]coordinator.Result[[]store.Committed], len(groups))
	seen := make(map[string]bool, len(groups))
	var queries []coordinator.OffsetQuery
	for i, g := range groups {
		if seen[g.GroupID] {
			results[i].Err = errRepeatedGroup
			continue
		}
		seen[g.GroupID] = true
		queries = append(queries, coordinator.OffsetQuery{Group: g.GroupID, Partitions: requestedPartitions(g), Share: true})
	}

	found := h.coordinator.Committed(caller, queries)
	for i := range results {
		if results[i].Err == nil {
			results[i], found = found[0], found[1:]
		}
	}
	return results
}

var errRepeatedGroup = fmt.Errorf("%w: the request has named the group before", errcode.ErrInvalidRequest)

// requestedPartitions returns the partitions of a query, or nil if it asks for all.
func requestedPartitions(q shareOffsetsQuery) []store.Partition {
	if q.Topics == nil {
		return nil
	}

	partitions := []store.Partition{}
	for _, t := range q.Topics {
		for _, index := range t.Partitions {
			partitions = append(partitions, store.Partition{Topic: t.Topic, Index: index})
		}
	}
	return partitions
}

// describedOffsets is the part of a response for one share group.
type describedOffsets struct {
	failure rowError
	topics  []shareOffsetsTopic
	started []startedPartition
	hidden  bool // topics lacks some that the client may not describe
}

// startedPartition is one of sharegroup.Groups.Starts, with its row of the response.
type startedPartition struct {
	topic    *metadata.Topic
	position share.Position
	row      *shareOffsetsPartition
}

// plan adds a row for each of the positions, which are those of sharePositions. Without requested
// topics it leaves out the topics that are deleted or that the client may not describe.
func (g *describedOffsets) plan(find *request.TopicResolver, requested []kmsg.DescribeShareGroupOffsetsRequestGroupTopic, positions []store.Committed) {
	for _, t := range requested {
		var failure rowError
		topic := find.ByName(t.Topic)
		if find.Denied {
			failure = lookupError(find)
		}
		g.addTopic(t.Topic, topic, failure, positions[:len(t.Partitions)])
		positions = positions[len(t.Partitions):]
	}

	for len(positions) > 0 {
		name := positions[0].Topic
		n := slices.IndexFunc(positions, func(p store.Committed) bool { return p.Topic != name })
		if n < 0 {
			n = len(positions)
		}

		// All positions under one name belong to one topic.
		topic, exists := find.View.ByID(positions[0].Offset.TopicID)
		if exists && find.ListsTopic(name) {
			g.addTopic(name, topic, rowError{}, positions[:n])
		} else if exists {
			g.hidden = true
		}
		positions = positions[n:]
	}
}

// addTopic adds the rows of a topic, which is nil if it is unknown or denied.
func (g *describedOffsets) addTopic(name string, topic *metadata.Topic, failure rowError, positions []store.Committed) {
	out := shareOffsetsTopic{Topic: name, Partitions: make([]shareOffsetsPartition, len(positions))}
	if topic != nil {
		out.TopicID = topic.ID
	}

	code, message := failure.fields()
	for i, p := range positions {
		row := &out.Partitions[i]
		*row = shareOffsetsPartition{Partition: p.Index, StartOffset: sharegroup.NoOffset, Lag: -1, ErrorCode: code, ErrorMessage: message}
		if topic != nil && p.Offset != nil && p.Offset.TopicID == topic.ID && int(p.Index) < len(topic.Partitions) {
			g.started = append(g.started, startedPartition{topic: topic, position: sharegroup.PositionOf(*p.Offset), row: row})
		}
	}
	g.topics = append(g.topics, out)
}

// dropBlankRows removes the partitions that have neither an offset nor a lag.
func (g *describedOffsets) dropBlankRows() {
	for i := range g.topics {
		g.topics[i].Partitions = slices.DeleteFunc(g.topics[i].Partitions, func(p shareOffsetsPartition) bool {
			return p.StartOffset < 0 && p.Lag < 0 && p.ErrorCode == 0
		})
	}
}

// bytes returns an upper bound on the encoded size of the topics, with what addProgress may add apart
// from deliveries.
func (g *describedOffsets) bytes() int {
	size := len(g.started) * max(wire.ShareLocksBytes+wire.ShareFlowBytes+wire.DeliveriesTagBytes, len(msgNoProgress), len(msgNoRoom))
	for _, t := range g.topics {
		size += shareTopicBytes + len(t.Topic)
		for _, p := range t.Partitions {
			size += sharePartitionBytes + len(orEmpty(p.ErrorMessage))
		}
	}
	return size
}

// addProgress asks the leaders of the partitions, and completes their rows. It adds the deliveries
// unless exported is nil.
func (h *Handler) addProgress(ctx context.Context, group string, partitions []startedPartition, exported *exportBudget) {
	if len(partitions) == 0 {
		return
	}
	ids := make([]metadata.PartitionID, len(partitions))
	for i, p := range partitions {
		ids[i] = metadata.PartitionID{Topic: p.topic.ID, Partition: p.row.Partition}
	}

	var leaders []share.LeaderProgress
	if exported == nil {
		leaders = h.Node.ShareProgress(ctx, group, ids)
	} else {
		leaders = h.Node.ExportShares(ctx, group, ids, exported.gathered.reserve)
	}

	view := h.Node.Topics()
	for i, leader := range leaders {
		p, row := partitions[i], partitions[i].row
		progress := progressIn(leader, p.position)
		if leader.Err == nil && progress.Start < 0 && progress.Lag == 0 {
			continue
		}

		row.StartOffset = int64(progress.Start)
		row.LeaderEpoch = h.Node.Leadership(p.topic, row.Partition).Epoch
		wire.SetShareFlow(row, flowOf(view, group, progress))

		err := leader.Err
		if err == nil && exported != nil {
			err = exported.included.reserve(len(progress.Deliveries))
		}

		switch {
		case errors.Is(err, coordinator.ErrResponseFull):
			row.ErrorCode, row.ErrorMessage = rowError{errcode.CoordinatorLoadInProgress, msgNoRoom}.fields()
			continue
		case err != nil:
			row.ErrorCode, row.ErrorMessage = rowError{errcode.LeaderNotAvailable, msgNoProgress}.fields()
			continue
		}

		row.Lag = progress.Lag
		wire.SetShareLocks(row, wire.ShareLocks{Locked: progress.Locked, DeadLetters: progress.DeadLetters, Delayed: progress.Delayed})
		if exported != nil {
			wire.SetDeliveries(&row.UnknownTags, string(progress.Deliveries))
		}
	}
}

// flowOf takes a pause from the metadata, because a leader reports none for a group without state.
func flowOf(view *metadata.View, group string, p share.Progress) wire.ShareFlow {
	if view.SharePaused(group) {
		p.Stop = share.Paused
	}
	return wire.ShareFlow{Held: p.Held, Blocked: p.Blocked, Stop: uint8(p.Stop), Ordered: view.ShareOrdered(group)}
}
