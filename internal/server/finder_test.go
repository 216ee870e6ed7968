package server

import (
	"context"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestFinderMakesSureOnce(t *testing.T) {
	node := newFakeNode()
	node.AddTopic("known", 1)
	node.RefreshFunc = func() error { node.AddTopic("late", 1); return nil }
	find := (&Server{Node: node}).Resolver(context.Background())
	if find.ByName("known") == nil || node.Refreshes != 0 {
		t.Fatalf("a known topic asked %d times", node.Refreshes)
	}
	if find.ByName("late") == nil {
		t.Error("a topic that the others know was not found")
	}
	if find.ByName("none") != nil || find.ByID([16]byte{9}) != nil || node.Refreshes != 1 {
		t.Errorf("one request asked %d times", node.Refreshes)
	}
	if got := find.NotFoundCode(codeUnknownTopicID, codeLeaderNotAvailable); got != codeUnknownTopicID {
		t.Errorf("code %d of what does not exist", got)
	}
}

func TestFinderUnsure(t *testing.T) {
	node := newFakeNode()
	node.RefreshFunc = func() error { return errors.New("no majority") }
	find := (&Server{Node: node}).Resolver(context.Background())
	row := (&Server{Node: node}).metadataByName(&find, new("none"), true)
	if row.code != codeLeaderNotAvailable || len(node.Created) > 0 {
		t.Errorf("metadata: code %d, created %v", row.code, node.Created)
	}
	d := topicDeletion{name: new("none")}
	if d.find(&find); d.code != codeRequestTimedOut {
		t.Errorf("delete: code %d", d.code)
	}
	k := produceCheck{topics: find}
	if c, _ := k.notFound(codeUnknownTopicOrPartition, nil); c != codeNotLeaderOrFollower {
		t.Errorf("produce: code %d", c)
	}
}

// Requests that act on a topic by name return a retriable error while the node cannot confirm its
// metadata: the topic in its view may have been deleted and created again.
func TestRequestsConfirmMetadata(t *testing.T) {
	requests := map[string]struct {
		unconfirmed code
		send        func(*client) int16
	}{
		"OffsetCommit": {codeNotCoordinator, func(c *client) int16 { return commitAs(c, 8, "g", 5, 0)[0] }},
		"OffsetFetch": {codeNotCoordinator, func(c *client) int16 {
			req := &kmsg.OffsetFetchRequest{Version: 7, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
			return ask[*kmsg.OffsetFetchResponse](c, req).ErrorCode
		}},
		"DeleteTopics": {codeRequestTimedOut, func(c *client) int16 {
			return ask[*kmsg.DeleteTopicsResponse](c, &kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}}).Topics[0].ErrorCode
		}},
		"DeleteRecords": {codeRequestTimedOut, func(c *client) int16 {
			req := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}}}
			return ask[*kmsg.DeleteRecordsResponse](c, req).Topics[0].Partitions[0].ErrorCode
		}},
		"CreatePartitions": {codeRequestTimedOut, func(c *client) int16 {
			req := &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 9}}}
			return ask[*kmsg.CreatePartitionsResponse](c, req).Topics[0].ErrorCode
		}},
		"AlterConfigs": {codeRequestTimedOut, func(c *client) int16 {
			req := &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}}
			return ask[*kmsg.AlterConfigsResponse](c, req).Resources[0].ErrorCode
		}},
		"IncrementalAlterConfigs": {codeRequestTimedOut, func(c *client) int16 {
			req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}}
			return ask[*kmsg.IncrementalAlterConfigsResponse](c, req).Resources[0].ErrorCode
		}},
		"DescribeConfigs of all brokers": {codeRequestTimedOut, func(c *client) int16 {
			req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker}}}
			return ask[*kmsg.DescribeConfigsResponse](c, req).Resources[0].ErrorCode
		}},
		"DescribeConfigs": {codeRequestTimedOut, func(c *client) int16 {
			req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}}}
			return ask[*kmsg.DescribeConfigsResponse](c, req).Resources[0].ErrorCode
		}},
	}
	for name, request := range requests {
		t.Run(name, func(t *testing.T) {
			grouped(t, func(t *testing.T, h *harness, c *client) {
				setRefresh := func(refresh func() error) {
					h.Node.Mu.Lock()
					defer h.Node.Mu.Unlock()
					h.Node.RefreshFunc = refresh
				}
				setRefresh(func() error { return errors.New("no majority") })
				if got := code(request.send(c)); got != request.unconfirmed {
					t.Errorf("unconfirmed: code %d, want %d", got, request.unconfirmed)
				}
				setRefresh(nil)
				if got := code(request.send(c)); got != codeNone {
					t.Errorf("confirmed: code %d", got)
				}
			})
		})
	}
}
