package node_test

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A move can wait for days, and its partition goes on filling the disks of the voters meanwhile.
func TestForecastIgnoresOnlyTheCopyOfAMovingPartition(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		growth := func(id int32) (bytesPerDay int64) {
			for _, topic := range m.Node(id).DiskUsage().Topics {
				bytesPerDay += topic.BytesPerDay
			}
			return bytesPerDay
		}

		resume := make(chan struct{})
		m.Stop(2)
		m.SetDisk(2, errfs.Wrap(m.Disk(2), nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpCreate && strings.Contains(op.Path, datadir.GroupName(m.Group)) {
				<-resume
			}
		})))
		m.Restart(2)
		m.MoveTo(1, 2)

		nodetest.Advance(time.Minute)
		before := growth(1)
		for range 10 {
			m.Write()
		}
		nodetest.Advance(time.Second)
		if after := growth(1); after <= before || m.Placement().Settled() {
			t.Errorf("the leader's growth went from %d to %d bytes a day, want it to rise during the move", before, after)
		}

		close(resume)
		nodetest.Eventually(t, "the move", func() bool { return m.Placement().Settled() })
		if copied := growth(2); copied != 0 {
			t.Errorf("the copy counts as a growth of %d bytes a day", copied)
		}
	})
}
