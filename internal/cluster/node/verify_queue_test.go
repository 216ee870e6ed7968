package node

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// Node 2 reads two large logs slowly. When the first one's move is canceled, it stops reading that log
// and takes a small one that was queued last.
func TestVerifierDropsCanceledMoveAndTakesSmallestLog(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		canceled, large, small := c.topic, c.createOn("large", nil, 0, 1, 2), c.createOn("small", nil, 0, 1, 2)
		c.topic, c.next = large, 0
		c.produce(30)
		faults := c.restartWithFaults(1)
		c.mustRestart(1)
		c.awaitInSync(4)
		slow := func(path string) errfs.Fault {
			return errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Path: path, Delay: 20 * time.Second}
		}
		first := filesOf(t, c.fs[1], 1, ".log")
		brief := slow(first[0])
		brief.Delay = 2 * time.Second
		faults.Set(brief, slow(first[1]), slow(filesOf(t, c.fs[1], 2, ".log")[0]))
		defer faults.Set()
		move := func(topic *metadata.Topic, nodes ...int32) {
			(&movingPartition{testCluster: c.testCluster, id: metadata.PartitionID{Topic: topic.ID}}).moveTo(nodes...)
			advance(500 * time.Millisecond)
		}
		move(canceled, 1, 2)
		move(large, 1, 2)
		move(small, 1, 2)
		move(canceled)
		if took := eventually(t, "the small move", func() bool { return !isMoving(c.awaitTopic(0, "small")) }); took > 15*time.Second {
			t.Errorf("the small move took %v of virtual time", took)
		}
	})
}
