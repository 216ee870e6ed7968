package admin_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// The response to a change is written as its error code and message. A described config is written
// as its value, followed by SOURCE:NAME=VALUE for each synonym. The sources are Kafka's: 1 is the
// topic, 2 the broker, 3 the cluster, 4 a static setting, 5 the default and 8 the group. A |
// separates the assignments of one change.

func TestShareGroupConfigs(t *testing.T) {
	const (
		reset, limit        = "share.auto.offset.reset", "share.delivery.count.limit"
		topic               = "errors.deadletterqueue.topic.name"
		enable, prefix      = "errors.deadletterqueue.group.enable", topic + ".prefix"
		backoff, backoffMax = "share.retry.backoff.ms", "share.retry.backoff.max.ms"
		order, paused       = "share.order", "share.paused"
		records             = "share.fetch.max.records"
	)
	g, dlq, all := configResource{ofGroup, "workers"}, configResource{ofTopic, "dlq.orders"}, configResource{ofBroker, ""}
	node := fakenode.New()
	node.AddTopic("dlq.orders", 1)

	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		// A node that supports only version 5 would drop a record after two attempts.
		runConfigSteps(t, c, []configStep{{g, opSet, limit + "=-1", "40 " + limit + "=-1: this needs cluster version 6", "5 5:group." + limit}})
		runConfigSteps(t, c, []configStep{
			{g, opSet, order + "=key", "40 " + order + "=key: this needs cluster version 6", "none 5:"},
			{g, opSet, paused + "=true", "40 " + paused + "=true: this needs cluster version 6", "false 5:"},
		})

		finalize(t, h)
		runConfigSteps(t, c, []configStep{
			{g, opSet, order + "=partition", "40 " + order + "=partition: must be one of none, key", "none 5:"},
			{g, opSet, order + "=key", "0", "key 8:"},
			{g, opSet, paused + "=true", "0", "true 8:"},
			{g, opSet, backoff + "=5000", "0", "5000 8:"},
			{g, opSet, backoffMax + "=0", "40 " + backoffMax + "=0", "300000 5:"},
			{g, opSet, records + "=10", "0", "10 8:"},
			{g, opSet, limit + "=11", "40 " + limit + " (11) must be from group.share.min.delivery.count.limit (2) to", "-1 5:group." + limit},
			{g, opSet, limit + "=0", "40 " + limit + " (0) must be from", "-1 5:group." + limit},
			{g, opSet, limit + "=-1", "0", "-1 8:"},
			{g, opSet, limit + "=3", "0", "3 8:"},
			{g, opSet, reset + "=none", "40 " + reset + "=none: must be one of latest, earliest, by_duration", "earliest 5:"},
			{g, opSet, reset + "=by_duration:PT1H", "0", "by_duration:PT1H 8:"},
			{g, opSet, "share.isolation.level=read_committed", "0", "read_committed 8:"},
			{g, opSet, "share.assignment.interval.ms=0", "0", "0 8:"},
			{g, opSet, topic + "=__consumer_offsets", "40 " + topic + "=__consumer_offsets: must not start with __", " 5:"},
			{g, opSet, topic + "=dlq orders", "40 " + topic + "=dlq orders: must be up to 249", " 5:"},
			{g, opSet, topic + "=dlq.orders", "0", "dlq.orders 8:"},
			{dlq, opSet, enable + "=true", "0", "true 1:"},
			{all, opSet, prefix + "=failed.", "0", "failed. 3:"},

			// AlterConfigs keeps an omitted dead-letter topic, without which records would be dropped.
			{g, nil, limit + "=4", "0", "4 8:"},
			{g, opAppend, topic + "=x", "40 " + topic + " is not a list", "dlq.orders 8:"},
			{g, opDelete, topic + "=", "0", " 5:"},
		})
		h.WantLog("keeping them", topic+"=dlq.orders", order+"=key", paused+"=true")
	})
}
