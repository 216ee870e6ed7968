package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moveplan"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// cancelAttempts limits the plans of one CancelMoves. A plan is rejected as a whole if one of its
// moves has just ended.
const cancelAttempts = 20

// CancelMoves returns moving partitions to their previous nodes, unless DryRun is set. Errors are
// metadata.ErrUnknownTopic and those of Reassign.
func (a *Admin) CancelMoves(ctx context.Context, arguments adminapi.CancelArguments) (result adminapi.Cancellation, err error) {
	for range cancelAttempts {
		result, err = a.cancelOnce(ctx, arguments)
		if !errors.Is(err, metadata.ErrConflict) && !errors.Is(err, metadata.ErrNoReassignment) {
			break
		}
	}
	return result, err
}

func (a *Admin) cancelOnce(ctx context.Context, arguments adminapi.CancelArguments) (adminapi.Cancellation, error) {
	if err := a.client.ConfirmRetrying(ctx); err != nil {
		return adminapi.Cancellation{}, err
	}

	c := a.clusterForPlans()
	topic, exists := c.View.ByName(arguments.Topic)
	if arguments.Topic != "" && !exists {
		return adminapi.Cancellation{}, fmt.Errorf("%w: %.300q", metadata.ErrUnknownTopic, arguments.Topic)
	}

	plan := moveplan.Cancel(c, topic)
	result := describeCancellation(c.View, plan)
	if arguments.DryRun || len(plan.Moves) == 0 {
		return result, nil
	}

	// The reasons end first, or the mover would start the same moves again.
	reasons := &metadata.Reassign{Awaited: plan.Awaited}
	balances := func(m metadata.Move) bool {
		p, _ := c.View.Placement(m.PartitionID)
		return p.Reason == metadata.ForBalance
	}
	if slices.ContainsFunc(plan.Moves, balances) {
		reasons.Balanced = a.awaitingBalance(c.View)
	}
	if err := a.client.Execute(ctx, reasons); err != nil {
		return result, err
	}

	a.node.Events().Info("canceling moves for an operator", "partitions", len(plan.Moves), "awaited_nodes", plan.Awaited)
	return result, a.Reassign(ctx, plan.Moves)
}

func describeCancellation(view *metadata.View, plan moveplan.Cancellation) adminapi.Cancellation {
	result := adminapi.Cancellation{Plan: adminapi.Plan{Count: len(plan.Moves)}, Awaited: plan.Awaited, Required: plan.Required}
	for _, m := range plan.Moves[:min(len(plan.Moves), adminapi.ListedMax)] {
		topic, _ := view.ByID(m.Topic)
		p, _ := view.Placement(m.PartitionID)
		result.Moves = append(result.Moves, adminapi.Move{Topic: topic.Name, Partition: m.Partition, From: p.Previous, To: metadata.NodesOf(p.Wanted)})
	}
	return result
}
