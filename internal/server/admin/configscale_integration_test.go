//go:build integration

package admin_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestConfigsOfTenThousandTopicsInOneRequest(t *testing.T) {
	const topics, forever = 10_000, "9223372036854775807"
	node, change := manyTopics(topics, "retention.ms", forever)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		finalize(t, h)
		var resources []configResource
		for _, row := range kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](c, change).Resources {
			if row.ErrorCode == 0 {
				resources = append(resources, configResource{ofTopic, row.ResourceName})
			}
		}
		described := kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, describeRequest(4, resources...)).Resources
		if len(described) != topics {
			t.Fatalf("%d topics were altered and described, want %d", len(described), topics)
		}
		const want = forever + " 1:retention.ms=" + forever + " 5:log.retention.hours=-1"
		all := len(settings.Topics())
		for i := range described {
			if row := &described[i]; len(row.Configs) != all || formatConfig(row, "retention.ms") != want {
				t.Fatalf("%s: code %d, %d configs, retention.ms=%s", row.ResourceName, row.ErrorCode, len(row.Configs), formatConfig(row, "retention.ms"))
			}
		}
	})
}
