package request_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestResolverRefreshesOncePerRequest(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("known", 1)
	node.RefreshFunc = func() error { node.AddTopic("late", 1); return nil }
	find := (&request.Env{Node: node}).Resolver(context.Background(), request.Access{})
	if find.ByName("known") == nil || node.Refreshes != 0 {
		t.Fatalf("known topic caused %d refreshes, want it found with 0", node.Refreshes)
	}
	if find.ByName("late") == nil {
		t.Error("topic that appears after a refresh was not found")
	}
	if find.ByName("none") != nil || find.ByID([16]byte{9}) != nil || node.Refreshes != 1 {
		t.Errorf("one request caused %d refreshes, want 1 and no unknown topics found", node.Refreshes)
	}
	if got := find.NotFoundCode(errcode.UnknownTopicID, errcode.LeaderNotAvailable); got != errcode.UnknownTopicID {
		t.Errorf("code for a missing topic = %d, want UNKNOWN_TOPIC_ID", got)
	}
}

// Requests that act on a topic by name return a retriable error while the node cannot confirm its
// metadata: the topic in its view may have been deleted and created again.
func TestRequestsConfirmMetadata(t *testing.T) {
	requests := map[string]struct {
		unconfirmed errcode.Code
		send        func(*kafkatest.Client) int16
	}{
		"OffsetCommit": {errcode.NotCoordinator, func(c *kafkatest.Client) int16 { return kafkatest.Commit(c, 8, "g", 5, 0)[0] }},
		"OffsetFetch": {errcode.NotCoordinator, func(c *kafkatest.Client) int16 {
			req := &kmsg.OffsetFetchRequest{Version: 7, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
			return kafkatest.Ask[*kmsg.OffsetFetchResponse](c, req).ErrorCode
		}},
		"DeleteTopics": {errcode.RequestTimedOut, func(c *kafkatest.Client) int16 {
			return kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}}).Topics[0].ErrorCode
		}},
		"DeleteRecords": {errcode.RequestTimedOut, func(c *kafkatest.Client) int16 {
			req := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}}}
			return kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, req).Topics[0].Partitions[0].ErrorCode
		}},
		"CreatePartitions": {errcode.RequestTimedOut, func(c *kafkatest.Client) int16 {
			req := &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 9}}}
			return kafkatest.Ask[*kmsg.CreatePartitionsResponse](c, req).Topics[0].ErrorCode
		}},
		"AlterConfigs": {errcode.RequestTimedOut, func(c *kafkatest.Client) int16 {
			req := &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}}
			return kafkatest.Ask[*kmsg.AlterConfigsResponse](c, req).Resources[0].ErrorCode
		}},
		"IncrementalAlterConfigs": {errcode.RequestTimedOut, func(c *kafkatest.Client) int16 {
			req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}}
			return kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](c, req).Resources[0].ErrorCode
		}},
		"DescribeConfigs of all brokers": {errcode.RequestTimedOut, func(c *kafkatest.Client) int16 {
			req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker}}}
			return kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, req).Resources[0].ErrorCode
		}},
		"DescribeConfigs": {errcode.RequestTimedOut, func(c *kafkatest.Client) int16 {
			req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}}
			return kafkatest.Ask[*kmsg.DescribeConfigsResponse](c, req).Resources[0].ErrorCode
		}},
	}
	for name, test := range requests {
		t.Run(name, func(t *testing.T) {
			servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
				setRefresh := func(refresh func() error) {
					h.Node.Mu.Lock()
					defer h.Node.Mu.Unlock()
					h.Node.RefreshFunc = refresh
				}
				h.Node.LeaseExpired.Store(strings.HasPrefix(name, "Offset")) // the others need more than a lease
				setRefresh(func() error { return errors.New("no majority") })
				if got := errcode.Code(test.send(c)); got != test.unconfirmed {
					t.Errorf("unconfirmed: code %d, want %d", got, test.unconfirmed)
				}
				setRefresh(nil)
				if got := errcode.Code(test.send(c)); got != errcode.None {
					t.Errorf("confirmed: code %d, want 0", got)
				}
			})
		})
	}
}
