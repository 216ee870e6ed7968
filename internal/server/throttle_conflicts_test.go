package server_test

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// As in TestRequestPercentageChargesMeasuredTime, 150 ms of work cost a delay of 500 ms.
func TestRequestPercentageChargesTheSearchForConflicts(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.RequestTime, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		s.Node.Mu.Lock()
		s.Node.PlaceTopic(metadata.ConflictsTopic, slices.Repeat([][]int32{{fakenode.ID}}, deadletter.ConflictsPartitions), metadata.ConflictsSettings())
		s.Node.Mu.Unlock()
		topic, _ := s.Node.Topics().ByName("t")
		conflicts := s.Node.At(metadata.ConflictsTopic, deadletter.ConflictsPartition(topic.ID))
		conflicts.SetStatus(func(s *partition.Status) { s.HighWatermark, s.NextOffset = 1, 1 })
		conflicts.OnRead = func() { elapse(150*time.Millisecond - quota.RequestOverhead) }
		req := &wire.AdminRequest{Operation: string(adminapi.ReadConflicts), TimeoutMillis: 5000, Arguments: []byte(`{"topic":"t","limit":1,"max_bytes":1}`)}
		if resp := kafkatest.Ask[*wire.AdminResponse](c, req); resp.ErrorCode != 0 {
			t.Fatalf("error %d: %s", resp.ErrorCode, resp.ErrorMessage)
		}
		start := time.Now()
		kafkatest.RoundTrip(c, &kmsg.MetadataRequest{Version: 9})
		if took := time.Since(start).Round(10 * time.Millisecond); took != 500*time.Millisecond {
			t.Errorf("the next request took %v, want 500 ms", took)
		}
	})
}
