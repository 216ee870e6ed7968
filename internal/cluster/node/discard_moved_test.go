package node

import (
	"testing"

	"github.com/oncemq/oncemq/internal/offline"
)

// The discarded end of the log includes the entries by which the partition shrank to this replica.
func TestDiscardAfterMoveLeavesPartitionWritable(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2}, func(t *testing.T, m *movingPartition) {
		m.write()
		m.moveTo(3)
		m.awaitSettled(3)
		topic := m.topic()
		eventually(t, "node 3 knows that the move has ended", func() bool {
			known, _ := m.nodes[2].Topics().ByID(topic.ID)
			return known.Partitions[0].Settled()
		})
		m.stop(2)
		corruptBatch(t, m.fs[2], topic, 1)
		plan, err := offline.DiscardCorrupt(offlineEnv(m.fs[2], m.boots[2]), config.Dir, "payments", 0, confirmed, confirmed)
		if err != nil || plan.Partition.Loss.Tail.First != 1 {
			t.Fatalf("loss = %+v, %v; want the records from offset 1", plan.Partition.Loss, err)
		}
		m.restart(2)
		m.written = 1
		m.write()
		m.moveTo(1, 3) // a new replica replays the closing entries
		m.awaitSettled(1, 3)
	})
}
