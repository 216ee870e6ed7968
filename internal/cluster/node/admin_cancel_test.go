package node

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func (c *tightCluster) cancelMoves(arguments adminapi.CancelArguments, canceled, required int) adminapi.Cancellation {
	c.t.Helper()
	result, err := adminOf(c.nodes[1]).CancelMoves(c.t.Context(), arguments)
	if err != nil || result.Count != canceled || result.Required != required {
		c.t.Fatalf("CancelMoves(%+v) = %+v, %v, want %d canceled and %d required", arguments, result, err, canceled, required)
	}
	return result
}

func TestCancelMovesOfOneTopic(t *testing.T) {
	runTight(t, 3, slowCopies, func(c *tightCluster) {
		a, b := c.load("a", 1, 2), c.load("b", 1, 2)
		reassign(c.t, c.nodes[0], a, 1, 3)
		reassign(c.t, c.nodes[0], b, 1, 3)

		_, err := adminOf(c.nodes[0]).CancelMoves(c.t.Context(), adminapi.CancelArguments{Topic: "other"})
		if !errors.Is(err, metadata.ErrUnknownTopic) {
			c.t.Errorf("unknown topic: %v", err)
		}
		c.cancelMoves(adminapi.CancelArguments{DryRun: true}, 2, 0)
		c.cancelMoves(adminapi.CancelArguments{Topic: "a"}, 1, 0)
		c.cancelMoves(adminapi.CancelArguments{Topic: "a"}, 0, 0)

		advance(30 * time.Second)
		c.awaitOn(a, 1, 2)
		c.awaitOn(b, 1, 3)
	})
}

func TestCanceledEvacuationLastsUntilTheNodeReturns(t *testing.T) {
	runTight(t, 4, slowCopies, func(c *tightCluster) {
		topic := c.load("a", 1, 2, 4)
		c.stop(3)
		advance(tightDead)
		c.awaitMove(topic)

		if result := c.cancelMoves(adminapi.CancelArguments{}, 1, 0); !slices.Equal(result.Awaited, []int32{4}) {
			c.t.Errorf("awaited nodes = %v, want 4", result.Awaited)
		}
		eventually(c.t, "a status that names the cancellation", func() bool {
			s, err := adminOf(c.nodes[0]).Status(c.t.Context(), adminapi.StatusArguments{Listed: 1})
			return err == nil && len(s.Partitions) == 1 && strings.Contains(s.Partitions[0].WaitsFor, "evacuation of node 4 was canceled")
		})
		c.awaitOn(topic, 1, 2, 4)

		for i := range 3 {
			c.stop(i)
			c.mustRestart(i)
		}
		advance(2 * tightDead)
		c.awaitOn(topic, 1, 2, 4)

		c.mustRestart(3)
		advance(15 * time.Second)
		c.stop(3)
		advance(tightDead)
		c.awaitMove(topic)
	})
}

func TestStatusCallsNoRunningEvacuationCanceled(t *testing.T) {
	runTight(t, 4, slowCopies, func(c *tightCluster) {
		topic := c.load("a", 1, 2, 4)
		c.stop(3)
		advance(tightDead)
		c.awaitMove(topic)
		c.cancelMoves(adminapi.CancelArguments{}, 1, 0)
		c.awaitOn(topic, 1, 2, 4)

		operator := adminOf(c.nodes[0])
		mustSucceed(c.t, operator.ChangeNodeState(c.t.Context(), 4, "", metadata.NodeDecommissioning))
		c.awaitMove(topic)

		s, err := operator.Status(c.t.Context(), adminapi.StatusArguments{Listed: 1})
		if err != nil || len(s.Partitions) != 1 || strings.Contains(s.Partitions[0].WaitsFor, "canceled") {
			c.t.Errorf("partitions = %+v, %v, want one that does not mention the cancellation", s.Partitions, err)
		}
	})
}

func TestOperatorReplacesButCannotCancelMovesOfDecommission(t *testing.T) {
	runTight(t, 4, slowCopies, func(c *tightCluster) {
		topic := c.load("a", 1, 2, 4)
		operator := adminOf(c.nodes[0])
		mustSucceed(c.t, operator.ChangeNodeState(c.t.Context(), 4, "", metadata.NodeDecommissioning))
		c.awaitMove(topic)
		c.cancelMoves(adminapi.CancelArguments{}, 0, 1)

		moves, err := operator.PlanReplicationFactor(c.t.Context(), topic, 2)
		mustSucceed(c.t, err)
		mustSucceed(c.t, operator.ChangeNodeState(c.t.Context(), 4, "", metadata.NodeActive))
		mustSucceed(c.t, operator.Reassign(c.t.Context(), moves))
		c.awaitOn(topic, 1, 2)
	})
}

func TestWaitingMoveIsCountedUntilCanceled(t *testing.T) {
	runTight(t, 3, nil, func(c *tightCluster) {
		topic := c.load("a", 1, 2)
		c.leaveRoom(2, 200<<10)
		if _, err := adminOf(c.nodes[0]).PlanReplicationFactor(c.t.Context(), topic, 3); !errors.Is(err, metadata.ErrInvalidReplication) {
			c.t.Errorf("a replication factor that does not fit: %v", err)
		}

		counted := func(want int) func() bool {
			return func() bool {
				s, err := adminOf(c.nodes[0]).Status(c.t.Context(), adminapi.StatusArguments{})
				return err == nil && s.WaitingForSpace == want && c.nodes[2].CopiesWithoutSpace() == want
			}
		}
		reassign(c.t, c.nodes[0], topic, 1, 2, 3)
		eventually(c.t, "one waiting copy", counted(1))

		c.cancelMoves(adminapi.CancelArguments{}, 1, 0)
		eventually(c.t, "no waiting copy", counted(0))
	})
}
