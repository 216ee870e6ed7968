//go:build integration

package admin_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func cancelMoves(
	c *nodetest.TightCluster, arguments adminapi.CancelArguments, canceled, required int,
) adminapi.Cancellation {
	c.T.Helper()
	result, err := c.Node(2).Admin.CancelMoves(c.T.Context(), arguments)
	if err != nil || result.Count != canceled || result.Required != required {
		c.T.Fatalf("CancelMoves(%+v) = %+v, %v, want %d canceled and %d required", arguments, result, err, canceled, required)
	}
	return result
}

func TestCancelMovesOfOneTopic(t *testing.T) {
	nodetest.RunTight(t, 3, nodetest.SlowCopies, func(c *nodetest.TightCluster) {
		a, b := c.Load("a", 1, 2), c.Load("b", 1, 2)
		nodetest.Reassign(c.T, c.Node(1), a, 1, 3)
		nodetest.Reassign(c.T, c.Node(1), b, 1, 3)

		_, err := c.Node(1).Admin.CancelMoves(c.T.Context(), adminapi.CancelArguments{Topic: "other"})
		if !errors.Is(err, metadata.ErrUnknownTopic) {
			c.T.Errorf("unknown topic: %v", err)
		}
		cancelMoves(c, adminapi.CancelArguments{DryRun: true}, 2, 0)
		cancelMoves(c, adminapi.CancelArguments{Topic: "a"}, 1, 0)
		cancelMoves(c, adminapi.CancelArguments{Topic: "a"}, 0, 0)

		nodetest.Advance(30 * time.Second)
		c.AwaitOn(a, 1, 2)
		c.AwaitOn(b, 1, 3)
	})
}

func TestCanceledEvacuationLastsUntilTheNodeReturns(t *testing.T) {
	nodetest.RunTight(t, 4, nodetest.SlowCopies, func(c *nodetest.TightCluster) {
		topic := c.Load("a", 1, 2, 4)
		c.Stop(4)
		nodetest.Advance(nodetest.TightDead)
		c.AwaitMove(topic)

		if result := cancelMoves(c, adminapi.CancelArguments{}, 1, 0); !slices.Equal(result.Awaited, []int32{4}) {
			c.T.Errorf("awaited nodes = %v, want 4", result.Awaited)
		}
		nodetest.Eventually(c.T, "a status that names the cancellation", func() bool {
			s, err := c.Node(1).Admin.Status(c.T.Context(), adminapi.StatusArguments{Listed: 1})
			return err == nil && len(s.Partitions) == 1 && strings.Contains(s.Partitions[0].WaitsFor, "evacuation of node 4 was canceled")
		})
		c.AwaitOn(topic, 1, 2, 4)

		for _, id := range nodetest.IDs(1, 3) {
			c.Stop(id)
			c.MustRestart(id)
		}
		nodetest.Advance(2 * nodetest.TightDead)
		c.AwaitOn(topic, 1, 2, 4)

		c.MustRestart(4)
		nodetest.Advance(15 * time.Second)
		c.Stop(4)
		nodetest.Advance(nodetest.TightDead)
		c.AwaitMove(topic)
	})
}

func TestStatusCallsNoRunningEvacuationCanceled(t *testing.T) {
	nodetest.RunTight(t, 4, nodetest.SlowCopies, func(c *nodetest.TightCluster) {
		topic := c.Load("a", 1, 2, 4)
		c.Stop(4)
		nodetest.Advance(nodetest.TightDead)
		c.AwaitMove(topic)
		cancelMoves(c, adminapi.CancelArguments{}, 1, 0)
		c.AwaitOn(topic, 1, 2, 4)

		operator := c.Node(1).Admin
		nodetest.MustSucceed(c.T, operator.ChangeNodeState(c.T.Context(), 4, "", metadata.NodeDecommissioning))
		c.AwaitMove(topic)

		s, err := operator.Status(c.T.Context(), adminapi.StatusArguments{Listed: 1})
		if err != nil || len(s.Partitions) != 1 || strings.Contains(s.Partitions[0].WaitsFor, "canceled") {
			c.T.Errorf("partitions = %+v, %v, want one that does not mention the cancellation", s.Partitions, err)
		}
	})
}

func TestOperatorReplacesButCannotCancelMovesOfDecommission(t *testing.T) {
	nodetest.RunTight(t, 4, nodetest.SlowCopies, func(c *nodetest.TightCluster) {
		topic := c.Load("a", 1, 2, 4)
		operator := c.Node(1).Admin
		nodetest.MustSucceed(c.T, operator.ChangeNodeState(c.T.Context(), 4, "", metadata.NodeDecommissioning))
		c.AwaitMove(topic)
		cancelMoves(c, adminapi.CancelArguments{}, 0, 1)

		moves, err := operator.PlanReplicationFactor(c.T.Context(), topic, 2)
		nodetest.MustSucceed(c.T, err)
		nodetest.MustSucceed(c.T, operator.ChangeNodeState(c.T.Context(), 4, "", metadata.NodeActive))
		nodetest.MustSucceed(c.T, operator.Reassign(c.T.Context(), moves))
		c.AwaitOn(topic, 1, 2)
	})
}

func TestWaitingMoveIsCountedUntilCanceled(t *testing.T) {
	nodetest.RunTight(t, 3, nil, func(c *nodetest.TightCluster) {
		topic := c.Load("a", 1, 2)
		c.LeaveRoom(3, 200<<10)
		if _, err := c.Node(1).Admin.PlanReplicationFactor(c.T.Context(), topic, 3); !errors.Is(err, metadata.ErrInvalidReplication) {
			c.T.Errorf("a replication factor that does not fit: %v", err)
		}

		counted := func(want int) func() bool {
			return func() bool {
				s, err := c.Node(1).Admin.Status(c.T.Context(), adminapi.StatusArguments{})
				return err == nil && s.WaitingForSpace == want && c.Node(3).CopiesWithoutSpace() == want
			}
		}
		nodetest.Reassign(c.T, c.Node(1), topic, 1, 2, 3)
		nodetest.Eventually(c.T, "one waiting copy", counted(1))

		cancelMoves(c, adminapi.CancelArguments{}, 1, 0)
		nodetest.Eventually(c.T, "no waiting copy", counted(0))
	})
}
