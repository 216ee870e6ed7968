package fetch_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A result is written as "ERROR LEADER_EPOCH@END_OFFSET", so "0 3@9" means that epoch 3 ends before
// offset 9.

func TestOffsetForLeaderEpoch(t *testing.T) {
	node := fakenode.TwoPartitions() // all records have epoch 3
	p := node.At("t", 0)
	p.SetStatus(func(s *partition.Status) { s.Term = 5 })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(2); v <= 4; v++ {
			expect := func(partition, current, epoch int32, want string) {
				t.Helper()
				req := kmsg.NewPtrOffsetForLeaderEpochRequest()
				req.Version, req.ReplicaID = v, -1
				req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{
					{Partition: partition, CurrentLeaderEpoch: current, LeaderEpoch: epoch},
				}}}
				row := kafkatest.Ask[*kmsg.OffsetForLeaderEpochResponse](c, req).Topics[0].Partitions[0]
				if got := fmt.Sprintf("%d %d@%d", row.ErrorCode, row.LeaderEpoch, row.EndOffset); got != want || row.Partition != partition {
					t.Errorf("v%d partition %d, epoch %d of %d: %s, want %s", v, partition, epoch, current, got, want)
				}
			}
			expect(0, -1, 3, "0 3@9")
			expect(0, 5, 4, "0 3@9")
			expect(0, 5, 6, "0 -1@-1")
			expect(0, 4, 3, "74 -1@-1")
			expect(0, 6, 3, "75 -1@-1")
			expect(2, 6, 3, "3 -1@-1")
			p.ConfirmFunc = func(context.Context) error { return raftgroup.ErrNotLeader }
			expect(0, -1, 3, "6 -1@-1")
			p.ConfirmFunc, p.ReadErr = nil, partition.ErrCorrupt
			expect(0, -1, 3, "56 -1@-1")
			p.ReadErr = nil
		}
	})
}
