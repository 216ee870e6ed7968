package node

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Disks and links take no virtual time, so a write that is late has waited for a timer. Each such
// wait would add to the produce latency of a real move.
func TestMovesMakeNoWriteWaitForTimer(t *testing.T) {
	t.Parallel()
	const pause = 10 * time.Millisecond
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		w.produce(100, pause)
		id := metadata.PartitionID{Topic: w.topic.ID}
		placement := func() metadata.Placement {
			p, _ := w.nodes[0].Topics().Placement(id)
			return p
		}
		// The leader leaves, is exchanged, stays while a follower is exchanged, and stays alone.
		for _, nodes := range [][]int32{{2, 3}, {1}, {2, 3}, {2, 1}, {2}, {1, 2, 3}} {
			move := metadata.Move{PartitionID: id, Revision: placement().Revision, Nodes: nodes}
			if err := adminOf(w.nodes[0]).Reassign(t.Context(), []metadata.Move{move}); err != nil {
				t.Fatal(err)
			}
			acked, ackedAt := w.acked[0].Load(), time.Now()
			var longest time.Duration
			eventually(t, "the end of the move", func() bool {
				if now := w.acked[0].Load(); now != acked {
					acked, ackedAt = now, time.Now()
				}
				longest = max(longest, time.Since(ackedAt))
				return placement().Settled()
			})
			if longest > 5*pause {
				t.Errorf("the move to nodes %v acknowledged nothing for %v, with a write every %v", nodes, longest, pause)
			}
		}
	})
}
