package command

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// fakeCluster is a cluster of nodes 1 and 2, in memory, with low limits on the size of requests.
// Every log has the offsets 2 to 9 and one producer, and every commit is at offset 4.
type fakeCluster struct {
	mu      sync.Mutex
	topics  map[string][]int32 // leader of each partition
	byID    map[[16]byte]string
	groups  map[string]fakeGroup
	config  string // value of each topic's only setting
	down    int32  // node that refuses connections
	traffic int    // bytes of all requests and responses
	// changeTakes is the time to create partitions. A request with a shorter timeout times out.
	changeTakes time.Duration
	// intercept may change the cluster and a response, and returns how long to delay the response.
	intercept func(node int32, resp kmsg.Response) time.Duration
}

type fakeGroup struct {
	kmsg.DescribeGroupsResponseGroup
	node   int32
	topics []string // those with commits
}

func newFakeCluster() *fakeCluster {
	return &fakeCluster{topics: map[string][]int32{adminclient.OffsetsTopic: {1, 2}}, byID: map[[16]byte]string{}, groups: map[string]fakeGroup{}}
}

func fakeTopicID(name string) [16]byte {
	sum := sha256.Sum256([]byte(name))
	return [16]byte(sum[:])
}

func (f *fakeCluster) addTopic(name string, leaders ...int32) {
	f.topics[name], f.byID[fakeTopicID(name)] = leaders, name
}

func (f *fakeCluster) addGroup(name string, node int32, topics ...string) {
	f.groups[name] = fakeGroup{kmsg.DescribeGroupsResponseGroup{Group: name, State: "Empty"}, node, topics}
}

// words returns the words of line, followed by more.
func words(line string, more ...string) []string { return append(strings.Fields(line), more...) }

// run runs a command in a synctest bubble and returns its stdout, its warnings and its error text.
func (f *fakeCluster) run(t *testing.T, command []string) (stdout, warnings, failure string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dial := func(_ context.Context, _, address string) (net.Conn, error) {
		node, _ := strconv.Atoi(strings.TrimPrefix(address, "node:"))
		if int32(node) == f.down {
			return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		}
		here, there := net.Pipe()
		go f.serve(ctx, t, int32(node), there)
		return here, nil
	}
	env, out, errOut := adminEnv("")
	env.Dial = dial
	if err := runIn(ctx, env, "", slices.Concat(command, words("-b node:1"))...); err != nil {
		failure = escape.Error(err)
	}
	return out.String(), errOut.String(), failure
}

func (f *fakeCluster) serve(ctx context.Context, t *testing.T, node int32, conn net.Conn) {
	for call := range kafkatest.Calls(t, conn) {
		req := call.Request
		key, limit := kmsg.Key(req.Key()), 512<<10
		if key == kmsg.FindCoordinator || key == kmsg.DescribeGroups || key == kmsg.DescribeProducers {
			limit = 64 << 10
		}
		if call.Bytes > limit {
			t.Errorf("%s request of %d bytes, want at most %d", key.Name(), call.Bytes, limit)
			return
		}
		f.mu.Lock()
		resp := f.respond(node, req)
		delay := f.awaitChange(req, resp)
		if f.intercept != nil {
			delay += f.intercept(node, resp)
		}
		f.traffic += call.Bytes + len(resp.AppendTo(nil))
		f.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
			call.Respond(resp)
		}
	}
}

// awaitChange applies changeTakes to a response, and returns how long to delay it.
func (f *fakeCluster) awaitChange(request kmsg.Request, response kmsg.Response) time.Duration {
	wait := func(millis int32, validateOnly bool, code *int16) time.Duration {
		timeout := time.Duration(millis) * time.Millisecond
		if validateOnly {
			return 0
		}
		if timeout < f.changeTakes {
			*code = kerr.RequestTimedOut.Code
		}
		return min(timeout, f.changeTakes)
	}
	switch req := request.(type) {
	case *kmsg.CreateTopicsRequest:
		return wait(req.TimeoutMillis, req.ValidateOnly, &response.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode)
	case *kmsg.CreatePartitionsRequest:
		return wait(req.TimeoutMillis, req.ValidateOnly, &response.(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode)
	}
	return 0
}

// code returns the error code for a request about a partition that node gets.
func (f *fakeCluster) code(node int32, topic string, partition int32) int16 {
	if f.topics[topic][partition] != node {
		return kerr.NotLeaderForPartition.Code
	}
	return 0
}

func (f *fakeCluster) respond(node int32, request kmsg.Request) kmsg.Response {
	response := request.ResponseKind()
	switch resp := response.(type) {
	case *kmsg.ApiVersionsResponse:
		for key := range int16(kmsg.DescribeProducers + 1) {
			if req := kmsg.RequestForKey(key); req != nil {
				resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key, MaxVersion: req.MaxVersion()})
			}
		}
	case *kmsg.MetadataResponse:
		f.metadata(request.(*kmsg.MetadataRequest), resp)
	case *kmsg.DescribeConfigsResponse:
		for _, r := range request.(*kmsg.DescribeConfigsRequest).Resources {
			resp.Resources = append(resp.Resources, kmsg.DescribeConfigsResponseResource{ResourceName: r.ResourceName,
				Configs: []kmsg.DescribeConfigsResponseResourceConfig{{Name: "name" + f.config, Value: &f.config, Source: kmsg.ConfigSourceDynamicTopicConfig}}})
		}
	case *kmsg.CreateTopicsResponse:
		resp.Topics = []kmsg.CreateTopicsResponseTopic{{Topic: request.(*kmsg.CreateTopicsRequest).Topics[0].Topic, NumPartitions: 1}}
	case *kmsg.CreatePartitionsResponse:
		resp.Topics = []kmsg.CreatePartitionsResponseTopic{{Topic: request.(*kmsg.CreatePartitionsRequest).Topics[0].Topic}}
	case *kmsg.IncrementalAlterConfigsResponse:
		resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{{ResourceName: request.(*kmsg.IncrementalAlterConfigsRequest).Resources[0].ResourceName}}
	case *kmsg.DeleteTopicsResponse:
		for _, t := range request.(*kmsg.DeleteTopicsRequest).Topics {
			resp.Topics = append(resp.Topics, kmsg.DeleteTopicsResponseTopic{Topic: t.Topic})
		}
	default:
		f.respondAsLeader(node, request, response)
		f.respondAsCoordinator(node, request, response)
	}
	return response
}

func (f *fakeCluster) metadata(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	resp.ControllerID, resp.Brokers = 1, []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "node", Port: 1}, {NodeID: 2, Host: "node", Port: 2, Rack: &f.config}}
	var names []string
	if req.Topics == nil {
		names = slices.Collect(maps.Keys(f.topics))
	}
	for _, t := range req.Topics {
		if t.Topic == nil {
			t.Topic = new(f.byID[t.TopicID])
		}
		names = append(names, *t.Topic)
	}
	for _, name := range names {
		topic := kmsg.MetadataResponseTopic{Topic: &name, TopicID: fakeTopicID(name), IsInternal: name == adminclient.OffsetsTopic}
		if f.topics[name] == nil {
			topic.ErrorCode = kerr.UnknownTopicOrPartition.Code
		}
		for i, leader := range f.topics[name] {
			topic.Partitions = append(topic.Partitions, kmsg.MetadataResponseTopicPartition{Partition: int32(i), Leader: leader, Replicas: []int32{1, 2}, ISR: []int32{1, 2}})
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

func (f *fakeCluster) respondAsLeader(node int32, request kmsg.Request, response kmsg.Response) {
	switch resp := response.(type) {
	case *kmsg.ListOffsetsResponse:
		for _, t := range request.(*kmsg.ListOffsetsRequest).Topics {
			topic := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				offset, ok := map[int64]int64{adminclient.LogStart: 2, adminclient.LogEnd: 10}[p.Timestamp]
				if !ok {
					offset = -1
				}
				topic.Partitions = append(topic.Partitions, kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition, Offset: offset, ErrorCode: f.code(node, t.Topic, p.Partition)})
			}
			resp.Topics = append(resp.Topics, topic)
		}
	case *kmsg.DescribeLogDirsResponse:
		resp.Dirs = make([]kmsg.DescribeLogDirsResponseDir, 1)
		for _, t := range request.(*kmsg.DescribeLogDirsRequest).Topics {
			topic := kmsg.DescribeLogDirsResponseDirTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				topic.Partitions = append(topic.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: p, Size: 7})
			}
			resp.Dirs[0].Topics = append(resp.Dirs[0].Topics, topic)
		}
	case *kmsg.DeleteRecordsResponse:
		for _, t := range request.(*kmsg.DeleteRecordsRequest).Topics {
			topic := kmsg.DeleteRecordsResponseTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				topic.Partitions = append(topic.Partitions, kmsg.DeleteRecordsResponseTopicPartition{Partition: p.Partition, LowWatermark: p.Offset, ErrorCode: f.code(node, t.Topic, p.Partition)})
			}
			resp.Topics = append(resp.Topics, topic)
		}
	case *kmsg.DescribeProducersResponse:
		for _, t := range request.(*kmsg.DescribeProducersRequest).Topics {
			topic := kmsg.DescribeProducersResponseTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				topic.Partitions = append(topic.Partitions, kmsg.DescribeProducersResponseTopicPartition{Partition: p, ErrorCode: f.code(node, t.Topic, p),
					ActiveProducers: []kmsg.DescribeProducersResponseTopicPartitionActiveProducer{{ProducerID: 77, CurrentTxnStartOffset: -1, LastTimestamp: time.Now().UnixMilli()}}})
			}
			resp.Topics = append(resp.Topics, topic)
		}
	}
}

func (f *fakeCluster) respondAsCoordinator(node int32, request kmsg.Request, response kmsg.Response) {
	switch resp := response.(type) {
	case *kmsg.FindCoordinatorResponse:
		for _, name := range request.(*kmsg.FindCoordinatorRequest).CoordinatorKeys {
			id := max(f.groups[name].node, 1)
			resp.Coordinators = append(resp.Coordinators, kmsg.FindCoordinatorResponseCoordinator{Key: name, NodeID: id, Host: "node", Port: id})
		}
	case *kmsg.ListGroupsResponse:
		for name, g := range f.groups {
			if g.node == node {
				resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: name, GroupState: g.State, ProtocolType: g.ProtocolType})
			}
		}
	case *kmsg.DescribeGroupsResponse:
		for _, name := range request.(*kmsg.DescribeGroupsRequest).Groups {
			g, ok := f.groups[name]
			if !ok {
				g.Group, g.State = name, "Dead"
			}
			resp.Groups = append(resp.Groups, g.DescribeGroupsResponseGroup)
		}
	case *kmsg.OffsetFetchResponse:
		for _, g := range request.(*kmsg.OffsetFetchRequest).Groups {
			group := kmsg.OffsetFetchResponseGroup{Group: g.Group}
			for _, name := range f.groups[g.Group].topics {
				topic := kmsg.OffsetFetchResponseGroupTopic{TopicID: fakeTopicID(name)}
				for i := range f.topics[name] {
					topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition{Partition: int32(i), Offset: 4, Metadata: &f.config})
				}
				group.Topics = append(group.Topics, topic)
			}
			resp.Groups = append(resp.Groups, group)
		}
	case *kmsg.OffsetCommitResponse:
		for _, t := range request.(*kmsg.OffsetCommitRequest).Topics {
			topic := kmsg.OffsetCommitResponseTopic{TopicID: t.TopicID}
			for _, p := range t.Partitions {
				topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitResponseTopicPartition{Partition: p.Partition})
			}
			resp.Topics = append(resp.Topics, topic)
		}
	case *kmsg.OffsetDeleteResponse:
		for _, t := range request.(*kmsg.OffsetDeleteRequest).Topics {
			topic := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				topic.Partitions = append(topic.Partitions, kmsg.OffsetDeleteResponseTopicPartition{Partition: p.Partition})
			}
			resp.Topics = append(resp.Topics, topic)
		}
	case *kmsg.DeleteGroupsResponse:
		for _, name := range request.(*kmsg.DeleteGroupsRequest).Groups {
			resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: name})
		}
	}
}

// paddedNames returns n distinct names of the given length, in sorted order.
func paddedNames(n, length int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%0*d", length, i)
	}
	return names
}
