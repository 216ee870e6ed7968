package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The handlers of package adminapi's membership operations.

func (h *Handler) finalize(ctx context.Context, a adminapi.FinalizeArguments) (struct{}, error) {
	return struct{}{}, h.Node.Finalize(ctx, a.Without)
}

func (h *Handler) setNodeState(ctx context.Context, a adminapi.NodeStateArguments) (none struct{}, err error) {
	state := metadata.NodeState(a.State)
	if !state.Staying() && state != metadata.NodeDecommissioning {
		return none, fmt.Errorf("%w: node state %.100q: must be active, drained or decommissioning", errcode.ErrInvalidRequest, state)
	}
	if !slices.Contains([]adminapi.NodeState{"", adminapi.NodeDrained, adminapi.NodeDecommissioning}, a.From) {
		return none, fmt.Errorf("%w: expected node state %.100q: must be drained or decommissioning", errcode.ErrInvalidRequest, a.From)
	}
	if !a.DryRun {
		return none, h.Node.ChangeNodeState(ctx, a.Node, metadata.NodeState(a.From), state)
	}
	if err := h.Node.Refresh(ctx); err != nil {
		return none, err
	}
	return none, h.Node.Topics().CheckNodeState(a.Node, state)
}

func (h *Handler) rebalance(ctx context.Context, a adminapi.RebalanceArguments) (adminapi.Plan, error) {
	if err := h.Node.Refresh(ctx); err != nil {
		return adminapi.Plan{}, err
	}
	before := h.Node.Topics()
	moves, withoutSpace, err := h.Node.Rebalance(ctx, a)
	plan := describePlan(before, moves)
	plan.WithoutSpace = withoutSpace
	for _, t := range before.All() {
		if settings.TopicPlacement(t.Settings) == settings.PlaceTogether {
			plan.Together = append(plan.Together, t.Name)
		}
		for _, p := range t.Partitions {
			if !a.IncludePinned && p.Placement().Pinned {
				plan.Pinned++
			}
		}
	}
	return plan, err
}

func (h *Handler) setReplicationFactor(ctx context.Context, a adminapi.ReplicationFactorArguments) (adminapi.Plan, error) {
	if err := h.Node.Refresh(ctx); err != nil {
		return adminapi.Plan{}, err
	}
	view := h.Node.Topics()
	topic, ok := view.ByName(a.Topic)
	if !ok {
		return adminapi.Plan{}, fmt.Errorf("%w: %.300q", metadata.ErrUnknownTopic, a.Topic)
	}
	// A partition that already moves to this factor is no conflict, so a command can be repeated.
	// Neither is an automatic move, which the operator's replaces.
	if i := slices.IndexFunc(topic.Partitions, func(p metadata.Partition) bool {
		return p.ReplicationFactor() != int(a.Factor) && p.Placement().Previous != nil && p.Placement().Reason == metadata.ByOperator
	}); i >= 0 {
		return adminapi.Plan{}, fmt.Errorf("%w: %s/%d is already moving to nodes %v; wait with `oncemq cluster status --wait`, "+
			"or cancel the move with `oncemq cluster cancel-moves %[2]s`",
			metadata.ErrConflict, topic.Name, i, metadata.NodesOf(topic.Partitions[i].Placement().Wanted))
	}
	moves, err := h.Node.PlanReplicationFactor(ctx, topic, int(a.Factor))
	if err == nil && !a.DryRun && len(moves) > 0 {
		err = h.Node.Reassign(ctx, moves)
	}
	return describePlan(view, moves), err
}

// describePlan names the moves by a view from before they started.
func describePlan(view *metadata.View, moves []metadata.Move) adminapi.Plan {
	plan := adminapi.Plan{Count: len(moves)}
	for _, m := range moves[:min(len(moves), adminapi.ListedMax)] {
		if p, ok := view.Placement(m.PartitionID); ok && m.PartitionID != metadata.MetadataGroup {
			topic, _ := view.ByID(m.Topic)
			plan.Moves = append(plan.Moves, adminapi.Move{Topic: topic.Name, Partition: m.Partition, From: metadata.NodesOf(p.Wanted), To: m.Nodes})
		}
	}
	return plan
}

// UnregisterBroker handles UnregisterBroker v0 (KIP-500) by starting the node's decommission. Unlike
// in Kafka, the node is removed only after its replicas have moved.
func (h *Handler) UnregisterBroker(c *request.Call, req *kmsg.UnregisterBrokerRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	code, text := errcode.None, ""
	if err := h.Node.ChangeNodeState(ctx, req.BrokerID, "", metadata.NodeDecommissioning); err != nil {
		code, text = h.changeFailure(err, "the decommission may still start: check with `oncemq node list`")
	}
	c.AuditChange(fmt.Sprintf("Broker:%d", req.BrokerID), "", code)
	const response = 16
	return c.Reply(response+len(text), func() kmsg.Response {
		return &kmsg.UnregisterBrokerResponse{ErrorCode: int16(code), ErrorMessage: errorMessage(code, text)}
	})
}

// errorMessage returns the nullable message field that goes with a code.
func errorMessage(code errcode.Code, text string) *string {
	if code == errcode.None {
		return nil
	}
	return &text
}
