package broker_test

import (
	"encoding/binary"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// FuzzConflictCalls sends the leader of a partition of the conflict topic a call, and then the
// same bytes as a whole batch. Only a valid batch may be stored, and real conflicts must still get
// through.
func FuzzConflictCalls(f *testing.F) {
	chunk := func(index int32, size int, data []byte) []byte {
		head, _ := binary.Append(nil, binary.BigEndian, []int32{9, 1, index, int32(size), 0})
		return append(head, data...)
	}
	valid := kafkatest.Plain(1, "x")
	f.Add(chunk(0, 0, nil)[:19])
	f.Add(chunk(-1, 1, []byte{0}))
	f.Add(valid[:len(valid)-1])
	f.Fuzz(func(t *testing.T, data []byte) {
		synctest.Test(t, func(t *testing.T) {
			c := startConflictCluster(t)
			index := deadletter.ConflictsPartition(c.create("t", "partition"))
			c.want("produce", c.produce("t", payment(0, "k", "1"), payment(0, "k", "2")), nil)
			n := c.brokers[0].Node()
			leader := n.Leadership(n.Topics().ConflictsTopic(), index).Leader
			sender := c.brokers[int(leader)%len(c.brokers)].Node()
			_, _ = sender.Call(t.Context(), leader, peercall.DeadLetters, data) // it may be valid
			_, err := sender.Call(t.Context(), leader, peercall.DeadLetters, chunk(index, len(data), data))
			if _, fault := batch.CheckProduce(data); len(data) > 0 && fault != batch.FaultNone && err == nil {
				t.Errorf("a batch with the fault %v was accepted", fault)
			}
			c.want("produce again", c.produce("t", payment(0, "k", "3")), nil)
			c.wantConflicts("t", "2 3")
		})
	})
}
