package groups

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ListGroups handles ListGroups v0-5. It lists the consumer groups that this node coordinates and
// the client may describe; clients ask every node.
func (h *Handler) ListGroups(c *request.Call, req *kmsg.ListGroupsRequest) error {
	caller, done := h.readingCallerOf(c)
	defer done()
	listed, err := []coordinator.Summary(nil), coordinator.ErrLoading
	if !h.HasLeaderlessPartition(metadata.OffsetsTopic) {
		listed, err = h.coordinator.List(caller)
	}
	wantsState, wantsType := filterOf(req.StatesFilter), filterOf(req.TypesFilter)
	guard := c.Guard(c.Ctx)
	listed = slices.DeleteFunc(listed, func(g coordinator.Summary) bool { return !wantsState(g.State) || !wantsType(g.Type) })
	selected := len(listed)
	listed = slices.DeleteFunc(listed, func(g coordinator.Summary) bool { return !guard.ListsGroup(g.Group) })
	wantsIdle := reportsIdle(&guard, &req.UnknownTags)
	const response, row = 16 + wire.HiddenBytes, 48 + wire.IdleBytes // upper bounds on the fixed parts
	size := response
	for i := range listed {
		size += row + len(listed[i].Group) + len(listed[i].ProtocolType)
	}
	resp := kmsg.NewPtrListGroupsResponse()
	resp.ErrorCode = errcode.OfGroup(err)
	if size > responseBytesMax {
		resp.ErrorCode = int16(errcode.InvalidRequest) // only a narrower filter helps
	}
	if resp.ErrorCode != int16(errcode.None) {
		return c.Reply(response, func() kmsg.Response { return resp })
	}
	if len(listed) < selected && wire.HasHidden(&req.UnknownTags) {
		wire.SetHidden(&resp.UnknownTags)
	}
	return request.ReplyRows(c, size, resp, &resp.Groups, len(listed), func(i int) kmsg.ListGroupsResponseGroup {
		row, g := kmsg.NewListGroupsResponseGroup(), listed[i]
		row.Group, row.ProtocolType, row.GroupState, row.GroupType = g.Group, g.ProtocolType, g.State, g.Type
		if wantsIdle {
			wire.SetIdle(&row.UnknownTags, g.Idle)
		}
		return row
	})
}

// reportsIdle reports whether the groups of a response get their idle times. A client takes those as
// proof that DeleteGroups obeys its condition, so no node may go back to a release that does not.
func reportsIdle(guard *request.Guard, requested *kmsg.Tags) bool {
	return wire.HasIdle(requested) && guard.View.Version() >= metadata.Version6
}

// filterOf returns a function that reports whether filter is empty or contains a value, ignoring
// case. It searches a long filter only once for each of the few states and types.
func filterOf(filter []string) func(value string) bool {
	known := make(map[string]bool)
	return func(value string) bool {
		wanted, ok := known[value]
		if !ok {
			wanted = len(filter) == 0 || slices.ContainsFunc(filter, func(f string) bool { return strings.EqualFold(f, value) })
			known[value] = wanted
		}
		return wanted
	}
}

// DescribeGroups handles DescribeGroups v0-6. An unknown consumer group is reported as Dead, and
// from v6 also as an error (KIP-1043). A duplicate gets one row.
func (h *Handler) DescribeGroups(c *request.Call, req *kmsg.DescribeGroupsRequest) error {
	slices.Sort(req.Groups)
	ids := slices.Compact(req.Groups)
	caller, done := h.readingCallerOf(c)
	defer done()
	guard := c.Guard(c.Ctx)
	results := forAuthorized(&guard, ids, itself, func(ids []string) []coordinator.Result[*classic.Description] {
		return h.coordinator.Describe(caller, ids)
	})
	var idle []coordinator.Result[time.Duration]
	if reportsIdle(&guard, &req.UnknownTags) {
		idle = forAuthorized(&guard, ids, itself, func(ids []string) []coordinator.Result[time.Duration] {
			return h.coordinator.IdleTimes(caller, ids)
		})
	}

	const response, row, message = 16, 64 + wire.IdleBytes, 128 // upper bounds on the fixed parts
	size := responseSize(response)
	for _, id := range ids {
		if size += responseSize(row + len(id)); c.Version() >= 6 {
			size += responseSize(message + min(len(id), loglimit.MaxTextBytes))
		}
	}
	for i := range results {
		switch r := &results[i]; {
		case r.Value != nil:
			r.Err = size.grow(descriptionBytes(r.Value))
		case r.Err == nil && c.Version() >= 6:
			r.Err = store.ErrGroupNotFound
		}
	}
	resp := kmsg.NewPtrDescribeGroupsResponse()
	return request.ReplyRows(c, int(size), resp, &resp.Groups, len(ids), func(i int) kmsg.DescribeGroupsResponseGroup {
		row := h.describedGroup(ids[i], results[i].Value, results[i].Err)
		if req.IncludeAuthorizedOperations && results[i].Err == nil {
			row.AuthorizedOperations = guard.Operations(acl.Group(ids[i]))
		}
		if idle != nil && idle[i].Err == nil {
			wire.SetIdle(&row.UnknownTags, idle[i].Value)
		}
		return row
	})
}

// descriptionBytes returns an upper bound on what d adds to its row.
func descriptionBytes(d *classic.Description) int {
	const member = 32 // upper bound on the fixed part
	size := len(d.ProtocolType) + len(d.Protocol)
	for _, m := range d.Members {
		size += member + len(m.Member) + len(orEmpty(m.Instance)) + len(m.ClientID) + len(m.ClientHost) + len(m.Metadata) + len(m.Assignment)
	}
	return size
}

func (h *Handler) describedGroup(id string, found *classic.Description, err error) kmsg.DescribeGroupsResponseGroup {
	row := kmsg.NewDescribeGroupsResponseGroup()
	row.Group, row.ErrorCode = id, errcode.OfGroup(err)
	switch {
	case err != nil:
		text := fmt.Sprintf("group %s: %s", loglimit.Text(id), h.groupMessage(err))
		row.ErrorMessage, row.State = &text, store.Dead
	case found == nil:
		row.State = store.Dead
	default:
		row.State, row.ProtocolType, row.Protocol = found.State, found.ProtocolType, found.Protocol
		row.Members = make([]kmsg.DescribeGroupsResponseGroupMember, len(found.Members))
		for i, m := range found.Members {
			member := kmsg.NewDescribeGroupsResponseGroupMember()
			member.MemberID, member.InstanceID, member.ClientID, member.ClientHost = m.Member, m.Instance, m.ClientID, m.ClientHost
			member.ProtocolMetadata, member.MemberAssignment = m.Metadata, m.Assignment
			row.Members[i] = member
		}
	}
	return row
}

// groupMessage returns the error message for a failure of the coordinator.
func (h *Handler) groupMessage(err error) string {
	if err == coordinator.ErrNotCoordinator {
		return err.Error() + " of this group"
	}
	return h.ErrorMessage(errcode.Code(errcode.OfGroup(err)), err)
}

// DeleteGroups handles DeleteGroups v0-3. Each consumer group is deleted independently, with all
// its offsets. A duplicate gets one row. A request with an idle time keeps the groups that have been
// active within it.
func (h *Handler) DeleteGroups(c *request.Call, req *kmsg.DeleteGroupsRequest) error {
	ids := distinct(req.Groups)
	guard := c.Guard(c.Ctx)
	results := forAuthorized(&guard, ids, itself, func(ids []string) []coordinator.Result[struct{}] {
		return deleteGroups(&guard, ids, h.remover(c, req))
	})
	const response, row = 16, 16 // upper bounds on the fixed parts
	size := response
	for i, id := range ids {
		if size += row + len(id); results[i].Err != nil {
			size += len(h.groupMessage(results[i].Err))
		}
	}
	resp := kmsg.NewPtrDeleteGroupsResponse()
	return request.ReplyRows(c, size, resp, &resp.Groups, len(ids), func(i int) kmsg.DeleteGroupsResponseGroup {
		row, err := kmsg.NewDeleteGroupsResponseGroup(), results[i].Err
		row.Group, row.ErrorCode = ids[i], errcode.OfGroup(err)
		if err != nil {
			row.ErrorMessage = new(h.groupMessage(err))
		}
		return row
	})
}

// remover deletes groups, and returns a result for each.
type remover func(ids []string) []coordinator.Result[struct{}]

// remover returns the deletion that a request asks for.
func (h *Handler) remover(c *request.Call, req *kmsg.DeleteGroupsRequest) remover {
	if !wire.HasIdle(&req.UnknownTags) {
		return func(ids []string) []coordinator.Result[struct{}] { return h.coordinator.Delete(callerOf(c), ids) }
	}

	least, ok := wire.Idle(&req.UnknownTags)
	if !ok {
		least = math.MaxInt64 // no group meets a condition that cannot be read
	}
	return func(ids []string) []coordinator.Result[struct{}] {
		return h.coordinator.DeleteIdle(callerOf(c), ids, least)
	}
}

// deleteGroups deletes distinct groups, but keeps the checkpoints while there are mirrors. Their group
// has no members, so it looks abandoned to operators and to cleanup jobs.
func deleteGroups(guard *request.Guard, ids []string, remove remover) []coordinator.Result[struct{}] {
	at := slices.Index(ids, adminapi.CheckpointGroup)
	if at < 0 {
		return remove(ids)
	}

	var kept coordinator.Result[struct{}]
	guard.Confirm()
	switch {
	case guard.Unconfirmed:
		kept.Err = coordinator.ErrNotCoordinator
	case slices.ContainsFunc(guard.View.All(), (*metadata.Topic).IsMirror):
		kept.Err = adminapi.ErrCheckpointsNeeded
	default:
		return remove(ids)
	}

	others := remove(slices.Concat(ids[:at], ids[at+1:]))
	return slices.Insert(others, at, kept)
}

// distinct removes repeated IDs in place and keeps the order.
func distinct(ids []string) []string {
	seen := make(map[string]bool, len(ids))
	return slices.DeleteFunc(ids, func(id string) bool {
		repeated := seen[id]
		seen[id] = true
		return repeated
	})
}

// OffsetDelete handles OffsetDelete v0 (KIP-496). Unknown partitions fail individually. Offsets of
// topics that the consumer group subscribes to are not deleted.
func (h *Handler) OffsetDelete(c *request.Call, req *kmsg.OffsetDeleteRequest) error {
	find := c.ConfirmedResolver(c.Ctx)
	const response, topic, partition = 16, 16, 8 // upper bounds on the fixed parts
	size := response
	resp := kmsg.NewPtrOffsetDeleteResponse()
	resp.Topics = make([]kmsg.OffsetDeleteResponseTopic, len(req.Topics))
	var partitions []store.Partition
	var topics [][16]byte                               // of the partitions
	var rows []*kmsg.OffsetDeleteResponseTopicPartition // parallel to partitions
	for i, requested := range req.Topics {
		known, out := find.ByName(requested.Topic), &resp.Topics[i]
		out.Topic, out.Partitions = requested.Topic, make([]kmsg.OffsetDeleteResponseTopicPartition, len(requested.Partitions))
		size += topic + len(requested.Topic) + partition*len(requested.Partitions)

		// Other clients may delete a mirror's offsets, which the copier then commits again. It cannot
		// do that for the checkpoints once the source is lost.
		forbidden := errcode.None
		switch {
		case known == nil:
		case c.FromCopier:
			if forbidden, _ = find.CheckWriter(known, true, errcode.NotCoordinator); forbidden == errcode.None {
				topics = append(topics, known.ID)
			}
		case req.Group == adminapi.CheckpointGroup && known.IsMirror():
			forbidden = errcode.PolicyViolation
		}

		for j, p := range requested.Partitions {
			row := &out.Partitions[j]
			row.Partition = p.Partition
			if forbidden != errcode.None {
				row.ErrorCode = int16(forbidden)
				continue
			}
			if known == nil || p.Partition < 0 || int(p.Partition) >= len(known.Partitions) {
				row.ErrorCode = int16(find.NotFoundCode(errcode.UnknownTopicOrPartition, errcode.NotCoordinator))
				continue
			}
			rows, partitions = append(rows, row), append(partitions, store.Partition{Topic: known.Name, Index: p.Partition})
		}
	}
	errs, err := []error(nil), coordinator.ErrNotCoordinator
	if !find.Unconfirmed {
		errs, err = h.coordinator.DeleteOffsets(h.writerOf(c, topics), req.Group, partitions)
	}
	resp.ErrorCode = errcode.OfGroup(err)
	if err != nil {
		resp.Topics = nil
	}
	for i, err := range errs {
		rows[i].ErrorCode = errcode.OfGroup(err)
	}
	return c.Reply(size, func() kmsg.Response { return resp })
}
