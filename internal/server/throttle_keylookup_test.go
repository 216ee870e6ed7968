package server_test

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// As in TestRequestPercentageChargesMeasuredTime, 150 ms of work cost a delay of 500 ms.
func TestRequestPercentageChargesTheReadOfAKeyLookup(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.RequestTime, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		kafkatest.RoundTrip(c, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "x")))
		topic, _ := s.Node.Topics().ByName("t")
		if err := s.Node.AlterTopic(t.Context(), topic, metadata.Change{Set: map[string]string{"dedup.by": "key"}}); err != nil {
			t.Fatal(err)
		}
		s.partition.OnRead = func() { elapse(150*time.Millisecond - quota.RequestOverhead) }
		req := &kmsg.ListOffsetsRequest{Version: 6, ReplicaID: -1,
			Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1}}}}}
		wire.RequestKeyLookup(req, []byte("0"))
		if resp := kafkatest.Ask[*kmsg.ListOffsetsResponse](c, req); resp.ThrottleMillis != 500 {
			t.Errorf("throttle time = %d ms, want 500", resp.ThrottleMillis)
		}
	})
}
