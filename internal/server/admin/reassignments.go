package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// movesPerChange limits the moves in one change of the metadata.
const movesPerChange = 1000

// AlterPartitionReassignments handles AlterPartitionReassignments v0-1 (KIP-455, KIP-860). Each
// partition is handled independently, and succeeds once its move is committed. As in Kafka, new
// replicas replace those of a move in progress, and null replicas cancel it. Balancing then leaves
// the partition alone.
func (h *Handler) AlterPartitionReassignments(c *request.Call, req *kmsg.AlterPartitionAssignmentsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	find := c.ConfirmedResolver(ctx)
	var all []*reassignment
	seen := make(map[metadata.PartitionID]bool)
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			r := &reassignment{}
			r.plan(h, &find, t.Topic, p, req.AllowReplicationFactorChange)
			if r.code == errcode.None && seen[r.move.PartitionID] {
				r.code, r.text = errcode.InvalidRequest, "duplicate partition in request"
			}
			if all = append(all, r); r.code == errcode.None {
				seen[r.move.PartitionID] = true
			}
		}
	}
	for chunk := range slices.Chunk(all, movesPerChange) {
		h.startReassignments(ctx, slices.Clone(chunk))
	}
	const response, topic, partition = 32, 16, 16 // upper bounds on the fixed parts
	size := response
	for _, t := range req.Topics {
		size += topic + len(t.Topic)
	}
	for _, r := range all {
		size += partition + len(r.text)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrAlterPartitionAssignmentsResponse()
		resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
		for _, t := range req.Topics {
			rows := make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(t.Partitions))
			for i, p := range t.Partitions {
				rows[i].Partition, rows[i].ErrorCode = p.Partition, int16(all[i].code)
				if all[i].code != errcode.None {
					rows[i].ErrorMessage = &all[i].text
				}
			}
			all = all[len(rows):]
			resp.Topics = append(resp.Topics, kmsg.AlterPartitionAssignmentsResponseTopic{Topic: t.Topic, Partitions: rows})
		}
		return resp
	})
}

// reassignment is the requested move of one partition, and its outcome.
type reassignment struct {
	move metadata.Move
	code errcode.Code
	text string
}

// plan sets the move, or the reason why it is invalid.
func (r *reassignment) plan(h *Handler, find *request.TopicResolver, name string, requested kmsg.AlterPartitionAssignmentsRequestTopicPartition, factorMayChange bool) {
	topic := find.ByName(name)
	switch {
	case find.Unconfirmed:
		r.code, r.text = errcode.RequestTimedOut, msgUnconfirmed
		return
	case topic == nil || requested.Partition < 0 || int(requested.Partition) >= len(topic.Partitions):
		r.code, r.text = errcode.UnknownTopicOrPartition, "partition does not exist"
		return
	}
	p := topic.Partitions[requested.Partition].Placement()
	r.move = metadata.Move{
		PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: requested.Partition},
		Revision:    p.Revision, Nodes: requested.Replicas, Pinned: requested.Replicas != nil || p.Pinned,
	}
	// A move that keeps the number of replicas says nothing about the replication factor.
	if count := len(requested.Replicas); count > 0 && count != len(p.Wanted) {
		r.move.LowersGoal = p.GrowsBeyond(count)
	}
	if r.check(h, find.View) && !factorMayChange && r.move.Nodes != nil && len(r.move.Nodes) != len(p.Wanted) {
		r.code = errcode.InvalidReplicationFactor
		r.text = fmt.Sprintf("the request does not allow changing the replication factor from %d to %d", len(p.Wanted), len(r.move.Nodes))
	}
}

// check reports whether view accepts the move, and otherwise records why not.
func (r *reassignment) check(h *Handler, view *metadata.View) bool {
	err := view.CheckMove(r.move)
	if err != nil {
		r.code, r.text = h.changeFailure(err, "")
	}
	return err == nil
}

// startReassignments starts the valid moves. The node rejects all of them if a concurrent change
// has made one invalid, so the others are sent again.
func (h *Handler) startReassignments(ctx context.Context, pending []*reassignment) {
	pending = slices.DeleteFunc(pending, func(r *reassignment) bool { return r.code != errcode.None })
	for len(pending) > 0 {
		moves := make([]metadata.Move, len(pending))
		for i, r := range pending {
			moves[i] = r.move
		}
		err := h.Node.Reassign(ctx, moves)
		if err == nil {
			return
		}
		if errors.Is(err, metadata.ErrConflict) || errors.Is(err, metadata.ErrUnknownTopic) || errors.Is(err, metadata.ErrInvalidAssignment) {
			view := h.Node.Topics()
			if pending = slices.DeleteFunc(pending, func(r *reassignment) bool { return !r.check(h, view) }); len(pending) < len(moves) {
				continue
			}
		}
		code, text := h.changeFailure(err, "the reassignment may still start: list the reassignments")
		for _, r := range pending {
			r.code, r.text = code, text
		}
		return
	}
}

// ListPartitionReassignments handles ListPartitionReassignments v0 (KIP-455). It lists the
// partitions that gain or lose a node, whoever started the move. A replica that is rebuilt on its
// node is no reassignment. As in Kafka, unknown partitions are omitted.
func (h *Handler) ListPartitionReassignments(c *request.Call, req *kmsg.ListPartitionReassignmentsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	find := c.ConfirmedResolver(ctx)
	resp := kmsg.NewPtrListPartitionReassignmentsResponse()
	const response, topic, partition, replica = 16, 16, 16, 8 // upper bounds on the fixed parts
	if find.Unconfirmed {
		resp.ErrorCode, resp.ErrorMessage = int16(errcode.RequestTimedOut), new(msgUnconfirmed)
		return c.Reply(response+len(msgUnconfirmed), func() kmsg.Response { return resp })
	}
	requested := make(map[string][]int32, len(req.Topics))
	for _, t := range req.Topics {
		requested[t.Topic] = append(requested[t.Topic], t.Partitions...)
	}
	size := response
	var moving []*metadata.Topic
	for _, t := range find.View.All() {
		slices.Sort(requested[t.Name])
		before := size
		for _, p := range reassignments(t, requested[t.Name], req.Topics == nil) {
			size += partition + replica*len(p.Replicas)
		}
		if size > before {
			size, moving = size+topic+len(t.Name), append(moving, t)
		}
	}
	return c.Reply(size, func() kmsg.Response {
		for _, t := range moving {
			resp.Topics = append(resp.Topics, kmsg.ListPartitionReassignmentsResponseTopic{
				Topic: t.Name, Partitions: reassignments(t, requested[t.Name], req.Topics == nil),
			})
		}
		return resp
	})
}

// reassignments returns the reassignments among all partitions of a topic, or among the requested
// ones, which must be ascending.
func reassignments(t *metadata.Topic, requested []int32, all bool) (rows []kmsg.ListPartitionReassignmentsResponseTopicPartition) {
	for i, p := range t.Partitions {
		if _, wanted := slices.BinarySearch(requested, int32(i)); p.Settled() || !wanted && !all {
			continue
		}
		placement, factor := p.Placement(), p.ReplicationFactor()
		before := placement.Previous
		if before == nil {
			before = metadata.NodesOf(placement.Voters)
		}
		adding := slices.DeleteFunc(slices.Clone(p.Replicas[:factor]), func(node int32) bool { return slices.Contains(before, node) })
		if removing := p.Replicas[factor:]; len(adding)+len(removing) > 0 {
			rows = append(rows, kmsg.ListPartitionReassignmentsResponseTopicPartition{
				Partition: int32(i), Replicas: p.Replicas, AddingReplicas: adding, RemovingReplicas: removing,
			})
		}
	}
	return rows
}
