package node

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// These tests accept a loss in a sealed segment of a partition that is not compacted, which raises
// its log start.

// A consumer group below the new log start may skip to the end unless the operator resets it. So a
// command that is killed and repeated must still name the group.
func TestRepeatedAcceptLossNamesGroupsBelowTheLogStart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{}, nil, 0)
		l.stopAll()
		mem := l.fs[0].(*memfs.FS)
		flipInLog(t, mem, "<31>", 0)
		var killed []*memfs.FS
		first, err := l.acceptLoss(errfs.Wrap(mem, onOp(func(op errfs.Op) {
			if op.Kind == errfs.OpWrite || op.Kind == errfs.OpRemove {
				killed = append(killed, mem.KillClone())
			}
		})), 0)
		if err != nil || len(first.Groups) != 3 {
			t.Fatalf("DiscardCorrupt names the groups %+v, %v, want three", first.Groups, err)
		}
		describe := func(plan offline.DiscardPlan) string {
			return fmt.Sprintf("%d records and the groups %v", plan.Partition.Loss.Records(), plan.Groups)
		}
		for i, fs := range killed {
			if again, err := l.acceptLoss(fs, 0); err != nil || describe(again) != describe(first) {
				t.Errorf("kill %d of %d: the plan has %s, %v, want %s", i+1, len(killed), describe(again), err, describe(first))
			}
		}
	})
}

// The replica that takes over needs a snapshot at the new log start.
func TestNodeIsDecommissionedAfterAcceptLoss(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := newLedger(t, ledgerKind{}, nil, 0)
		defer l.stopAll()
		l.stop(0)
		flipInLog(t, l.fs[0], "<31>", 0)
		_, err := l.acceptLoss(l.fs[0], 0)
		mustSucceed(t, err)
		l.mustStartAt(0, l.founders[0]) // tolerates the exit after the removal
		l.mustStartAt(3, "node4:9192", l.founders...)
		mustSucceed(t, adminOf(l.nodes[1]).ChangeNodeState(t.Context(), 1, "", metadata.NodeDecommissioning))
		eventually(t, "node 1 is removed", func() bool {
			node, _ := l.nodes[1].Topics().Node(1)
			return node.State == metadata.NodeRemoved
		})
	})
}
