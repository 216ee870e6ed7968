package admin_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// manyTopics returns a node with n topics, and an IncrementalAlterConfigs request that sets one
// config on each.
func manyTopics(n int, name, value string) (*fakenode.Node, *kmsg.IncrementalAlterConfigsRequest) {
	node, req := fakenode.New(), kmsg.NewPtrIncrementalAlterConfigsRequest()
	for i := range n {
		topic := fmt.Sprintf("t%05d", i)
		node.AddTopic(topic, 1)
		req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
			ResourceType: ofTopic, ResourceName: topic,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
		})
	}
	return node, req
}

// A suggestion compares a name with all settings, so a request gets only a few.
func TestUnknownNamesGetFewSuggestionsPerRequest(t *testing.T) {
	node, change := manyTopics(100, "retention.m", "1")
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Version = 4
	for i := range 100 {
		create.Topics = append(create.Topics, kmsg.CreateTopicsRequestTopic{
			Topic: fmt.Sprint("new", i), NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.m", Value: new("1")}},
		})
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		var altered, created string
		for _, row := range kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](c, change).Resources {
			altered += *row.ErrorMessage
		}
		for _, row := range kafkatest.Ask[*kmsg.CreateTopicsResponse](c, create).Topics {
			created += *row.ErrorMessage
		}
		for _, messages := range []string{altered, created} {
			if strings.Count(messages, "unknown setting retention.m") != 100 || strings.Count(messages, "did you mean") != 10 {
				t.Errorf("want 100 errors and 10 suggestions, got %s", messages)
			}
		}
	})
}

// A resource is rejected at its first fault, with a short message, however much follows.
func TestLargeConfigsAreRejectedBriefly(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("orders", 1)
	var names, items []string
	for i := range 4000 {
		names, items = append(names, fmt.Sprintf("unknown.%d=1", i)), append(items, fmt.Sprint(i))
	}
	long := strings.Repeat("5", 30_000)
	set, add := kmsg.IncrementalAlterConfigOpSet, kmsg.IncrementalAlterConfigOpAppend
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		orders := configResource{ofTopic, "orders"}
		for want, got := range map[string]string{
			"40 unknown setting unknown.0":            alter(c, orders, nil, true, names...),
			"40 cleanup.policy=delete,0,1,2,3,":       alter(c, orders, &add, true, "cleanup.policy="+strings.Join(items, ",")),
			"40 unknown setting 555":                  alter(c, orders, &set, true, long+"=1"),
			"40 min.cleanable.dirty.ratio=0.55555555": alter(c, orders, &set, true, "min.cleanable.dirty.ratio=0."+long),
		} {
			if !strings.HasPrefix(got, want) || len(got) > 200 {
				t.Errorf("response = %.300s, want a short one that starts with %s", got, want)
			}
		}
		if allocs := testing.AllocsPerRun(1, func() { alter(c, orders, &set, true, names...) }); allocs > 10*float64(len(names)) {
			t.Errorf("%v allocations for %d unknown names", allocs, len(names))
		}
	})
}

func TestOffsetsTopicRejectsOnlyRetention(t *testing.T) {
	node := fakenode.New()
	node.AddTopic(metadata.OffsetsTopic, 1)
	set := kmsg.IncrementalAlterConfigOpSet
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for assignment, want := range map[string]string{
			"retention.ms=0": "40", "retention.bytes=0": "40",
			"retention.ms=9223372036854775807": "0", "max.message.bytes=1000000": "0",
		} {
			if got := alter(c, configResource{ofTopic, metadata.OffsetsTopic}, &set, false, assignment); !strings.HasPrefix(got, want) {
				t.Errorf("%s: response = %s, want code %s", assignment, got, want)
			}
		}
	})
}
