package backup

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// sendFirst sends the first batch of a producer to orders/0.
func (n *testNode) sendFirst(id batch.ProducerID, value string) partition.Ack {
	n.t.Helper()
	topic, _ := n.Node().Topics().ByName("orders")
	p, _ := n.Node().Partition(topic.ID, 0)
	noError(n.t, p.WaitOpen(n.t.Context()))

	acks := make(nodetest.Acks, 1)
	encoded := record.Append(nil, 0, nil, []byte(value))
	noError(n.t, p.Submit(nodetest.SubmissionOf(n.t, id, 0, acks, string(encoded))))
	return <-acks
}

func TestRestoredPartitionComparesRetriesOfDeletedBatches(t *testing.T) {
	n := startNode(t, memfs.New())
	n.create("orders", 1)
	noError(t, n.sendFirst(7, "a").Err)
	n.produce("orders", 40)
	n.trim(40, 5)

	copied := memfs.New()
	n.backUp(copied)
	restored, _ := startRestored(t, copied)
	if ack := restored.sendFirst(7, "a"); ack.Err != nil || ack.Base != 0 || ack.Reuse != partition.NotReused {
		t.Errorf("retry = %+v, want a verified success at offset 0", ack)
	}
	if ack := restored.sendFirst(7, "b"); !errors.Is(ack.Err, partition.ErrSequenceReused) {
		t.Errorf("other records = %+v, want ErrSequenceReused", ack)
	}
}
