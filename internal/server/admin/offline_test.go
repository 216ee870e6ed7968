package admin_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A fetch response is written as PARTITION:ERROR<HIGH_WATERMARK for each partition, followed by the
// offsets of each batch. So "0:0<9[0-2][3-5] 1:6" means that partition 0 has the high watermark 9
// and returned two batches, and that partition 1 failed with error 6.

// An offline partition returns errors, while the topic's other partition is served.
func TestOfflinePartitionFailsAlone(t *testing.T) {
	node := fakenode.TwoPartitions()
	reason := fmt.Errorf("%w: %w", raftgroup.ErrOffline, fakenode.ErrDisk)
	p := node.At("t", 0)
	p.State = partition.Status{Offline: reason}
	p.ReadErr, p.DeleteErr = reason, reason
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 13; v++ {
			resp := kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(v, "t"))
			partitions := resp.Topics[0].Partitions
			if p := partitions[0]; p.ErrorCode != 5 || p.Leader != -1 || v >= 7 && p.LeaderEpoch != admin.InitialLeaderEpoch || v >= 5 && !slices.Equal(p.OfflineReplicas, []int32{fakenode.ID}) {
				t.Errorf("v%d: %+v", v, p)
			}
			if p := partitions[1]; p.ErrorCode != 0 || p.Leader != fakenode.ID || len(p.OfflineReplicas) > 0 {
				t.Errorf("v%d: %+v", v, p)
			}
		}
		kafkatest.WantFetched(t, kafkatest.RoundTrip(c, kafkatest.Fetch(12, 0, 0)), "0:56 1:0<3[0-2]")
		list := kmsg.NewPtrListOffsetsRequest()
		list.Version = 7
		list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Partition: 0, Timestamp: -1, CurrentLeaderEpoch: -1}}}}
		if got := kafkatest.Ask[*kmsg.ListOffsetsResponse](c, list).Topics[0].Partitions[0]; got.ErrorCode != 56 || got.Offset != -1 {
			t.Errorf("ListOffsets = %+v, want error 56", got)
		}
		if got := formatDeleteRecords(t, kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, kafkatest.DeleteRecords(2, 1, 1))); got != "t/0:56@-1 t/1:0@1" {
			t.Errorf("DeleteRecords = %s, want t/0:56@-1 t/1:0@1", got)
		}
	})
}
