package admin_test

import (
	"math"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// The values are those of Apache Kafka 4.4.0 without an authorizer.
func TestAuthorizedOperations(t *testing.T) {
	const topic, cluster, omitted = 3576, 8096, math.MinInt32
	servertest.Run(t, request.Config{NoAutoCreateTopics: true}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, x := range []struct {
			version           int16
			ofCluster, ofEach bool
			want              []int32 // of the cluster, a topic, a missing topic and a missing ID
		}{
			{8, true, true, []int32{cluster, topic, topic}},
			{10, true, false, []int32{cluster, omitted, omitted}},
			{10, false, true, []int32{omitted, topic, topic}},
			{13, false, true, []int32{omitted, topic, topic, omitted}},
			{13, false, false, []int32{omitted, omitted, omitted, omitted}},
		} {
			req := kafkatest.Metadata(x.version, "t", "missing")
			req.IncludeClusterAuthorizedOperations, req.IncludeTopicAuthorizedOperations = x.ofCluster, x.ofEach
			if x.version >= 12 {
				req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{TopicID: [16]byte{1}})
			}
			resp := kafkatest.Ask[*kmsg.MetadataResponse](c, req)
			got := []int32{resp.AuthorizedOperations}
			for _, row := range resp.Topics {
				got = append(got, row.AuthorizedOperations)
			}
			if !slices.Equal(got, x.want) {
				t.Errorf("Metadata %+v: operations = %v", x, got)
			}
		}
		for asked, want := range map[bool]int32{true: cluster, false: omitted} {
			resp := kafkatest.Ask[*kmsg.DescribeClusterResponse](c, &kmsg.DescribeClusterRequest{IncludeClusterAuthorizedOperations: asked})
			if resp.ClusterAuthorizedOperations != want {
				t.Errorf("DescribeCluster: operations = %d, want %d", resp.ClusterAuthorizedOperations, want)
			}
		}
		page := kafkatest.Ask[*kmsg.DescribeTopicPartitionsResponse](c, &kmsg.DescribeTopicPartitionsRequest{
			Topics: []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: "missing"}, {Topic: "t"}}, ResponsePartitionLimit: 10,
		})
		if missing, found := page.Topics[0].AuthorizedOperations, page.Topics[1].AuthorizedOperations; missing != topic || found != topic {
			t.Errorf("DescribeTopicPartitions: operations = %d and %d, want %d", missing, found, topic)
		}
	})
}
