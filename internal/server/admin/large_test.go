//go:build integration

package admin_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// Each API serves 10,000 topics with 100,000 partitions in one request, and confirms the metadata
// at most once for it.
func TestTenTimesALargeDeployment(t *testing.T) {
	const topics, partitions = 10_000, 100_000
	names, indexes := topicNames(topics), []int32{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}
	trim, elect := &kmsg.DeleteRecordsRequest{Version: 2, TimeoutMillis: 30_000}, &kmsg.ElectLeadersRequest{Version: 2, TimeoutMillis: 30_000}
	producers, dirs := &kmsg.DescribeProducersRequest{}, &kmsg.DescribeLogDirsRequest{Version: 4}
	page := &kmsg.DescribeTopicPartitionsRequest{ResponsePartitionLimit: 2000}
	var offsets []kmsg.DeleteRecordsRequestTopicPartition
	for _, i := range indexes {
		offsets = append(offsets, kmsg.DeleteRecordsRequestTopicPartition{Partition: i, Offset: -1})
	}
	for _, name := range names {
		trim.Topics = append(trim.Topics, kmsg.DeleteRecordsRequestTopic{Topic: name, Partitions: offsets})
		elect.Topics = append(elect.Topics, kmsg.ElectLeadersRequestTopic{Topic: name, Partitions: indexes})
		producers.Topics = append(producers.Topics, kmsg.DescribeProducersRequestTopic{Topic: name, Partitions: indexes})
		dirs.Topics = append(dirs.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: name, Partitions: indexes})
		page.Topics = append(page.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: name})
	}
	node := fakenode.New()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		succeeds := func(req kmsg.Request, rows int) {
			t.Helper()
			node.Refreshes = 0
			if wantCodes(t, c, req, map[int64]int{0: rows}); node.Refreshes > 1 {
				t.Errorf("%T: %d metadata rounds, want at most 1", req, node.Refreshes)
			}
		}
		succeeds(createRequest(7, 10, names...), topics)
		succeeds(kafkatest.Metadata(12, names...), topics+partitions)
		succeeds(trim, partitions)
		succeeds(elect, partitions)
		succeeds(producers, partitions)
		succeeds(page, 200+2000)
		described := 0
		for _, topic := range kafkatest.Ask[*kmsg.DescribeLogDirsResponse](c, dirs).Dirs[0].Topics {
			described += len(topic.Partitions)
		}
		if described != partitions {
			t.Errorf("DescribeLogDirs: %d partitions, want %d", described, partitions)
		}
		succeeds(growRequest(11, names...), topics)
		succeeds(kafkatest.DeleteTopics(6, names...), topics)
	})
	servertest.Run(t, request.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wantCodes(t, c, kafkatest.Metadata(3, names...), map[int64]int{0: 2 * topics}) // auto-created
	})
}
