//go:build integration

package nodesim

import (
	"context"
	"encoding/binary"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file is the Kafka protocol of the source. It has only requests that read.

var sourceVersions = map[kmsg.Key]int16{
	kmsg.ApiVersions: 3, kmsg.Metadata: 12, kmsg.DescribeConfigs: 4,
	kmsg.Fetch: 13, kmsg.ListOffsets: 7,
	kmsg.FindCoordinator: 3, kmsg.ListGroups: 4, kmsg.DescribeGroups: 5, kmsg.OffsetFetch: 7,

	// These are never sent. Without Produce, franz-go ignores the list, and EndTxn marks the broker as Kafka.
	kmsg.Produce: 9, kmsg.EndTxn: 3,
}

// startSource starts the brokers of an empty source, which serve until ctx ends.
func startSource(ctx context.Context, c *cluster, d rng) *source {
	s := &source{
		cluster: c, d: d, changed: make(chan struct{}), members: true,
		offsets: map[groupPartition]sourceCommit{}, commits: map[string]sourceCommit{},
	}
	for _, id := range sourceBrokers {
		l := (&host{net: c.net, id: id}).listen(id.kafkaAddress())
		context.AfterFunc(ctx, func() { l.Close() })
		s.running.Go(func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				s.running.Go(func() { s.serve(ctx, id, conn) })
			}
		})
	}
	return s
}

// serve responds to the requests of a connection. It hangs up while the source is down.
func (s *source) serve(ctx context.Context, broker nodeID, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	for {
		req, correlation := s.readRequest(conn)
		if req == nil {
			return
		}
		resp := s.await(broker, req)
		if resp == nil {
			return
		}

		frame := kbin.AppendInt32(make([]byte, 4), correlation)
		if resp.IsFlexible() && resp.Key() != kmsg.ApiVersions.Int16() {
			frame = append(frame, 0) // no tagged fields
		}
		frame = resp.AppendTo(frame)
		binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
		_, _ = conn.Write(frame) // the next read fails too
	}
}

// readRequest returns nil once the connection has ended.
func (s *source) readRequest(conn net.Conn) (req kmsg.Request, correlation int32) {
	var size uint32
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return nil, 0
	}
	r := kbin.Reader{Src: make([]byte, size)}
	if _, err := io.ReadFull(conn, r.Src); err != nil {
		return nil, 0
	}

	req = kmsg.RequestForKey(r.Int16())
	req.SetVersion(r.Int16())
	correlation = r.Int32()
	r.NullableString() // the client ID
	if req.IsFlexible() {
		kmsg.SkipTags(&r)
	}
	if err := req.ReadFrom(r.Src); err != nil {
		s.cluster.fail("the source cannot parse %s: %v", describeRequest(req), err)
	}
	return req, correlation
}

// await returns the response to a request, or nil if the source is down. A fetch waits for news.
func (s *source) await(broker nodeID, req kmsg.Request) kmsg.Response {
	var expired <-chan time.Time
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		expired = time.After(time.Duration(fetch.MaxWaitMillis) * time.Millisecond)
	}

	for {
		var resp kmsg.Response
		var changed chan struct{}
		s.view(func() {
			if changed = s.changed; !s.down {
				resp = s.respond(broker, req)
			}
		})
		if fetched, ok := resp.(*kmsg.FetchResponse); !ok || hasNews(fetched) {
			return resp
		}

		select {
		case <-changed:
		case <-expired:
			return resp
		}
	}
}

func hasNews(resp *kmsg.FetchResponse) bool {
	return slices.ContainsFunc(resp.Topics, func(t kmsg.FetchResponseTopic) bool {
		return slices.ContainsFunc(t.Partitions, func(p kmsg.FetchResponseTopicPartition) bool {
			return p.ErrorCode != 0 || len(p.RecordBatches) > 0
		})
	})
}

// respond needs the lock, as do all functions below.
func (s *source) respond(broker nodeID, request kmsg.Request) kmsg.Response {
	resp := request.ResponseKind()
	resp.SetVersion(request.GetVersion())
	coordinator := sourceBrokers[0]

	switch r := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range sourceVersions {
			r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
	case *kmsg.MetadataResponse:
		s.describeTopics(request.(*kmsg.MetadataRequest), r)
	case *kmsg.DescribeConfigsResponse:
		s.describeConfigs(request.(*kmsg.DescribeConfigsRequest), r)
	case *kmsg.FetchResponse:
		s.fetch(broker, request.(*kmsg.FetchRequest), r)
	case *kmsg.ListOffsetsResponse:
		s.listOffsets(broker, request.(*kmsg.ListOffsetsRequest), r)
	case *kmsg.FindCoordinatorResponse:
		r.NodeID, r.Host, r.Port = int32(coordinator), coordinator.String(), 9092
	case *kmsg.ListGroupsResponse:
		for _, group := range filter(sourceGroups, func(string) bool { return broker == coordinator }) {
			r.Groups = append(r.Groups, kmsg.ListGroupsResponseGroup{Group: group, ProtocolType: "consumer", GroupState: s.groupState()})
		}
	case *kmsg.DescribeGroupsResponse:
		s.describeGroups(request.(*kmsg.DescribeGroupsRequest), r)
	case *kmsg.OffsetFetchResponse:
		s.fetchOffsets(request.(*kmsg.OffsetFetchRequest), r)
	default:
		s.cluster.fail("the source got %s", describeRequest(request))
	}
	return resp
}

// topic finds a topic by its name or its ID. The drills delete none, so it must exist.
func (s *source) topic(name string, id topicID) *sourceTopic {
	return s.topics[slices.IndexFunc(s.topics, func(t *sourceTopic) bool { return t.name == name || t.id == id })]
}

func (s *source) describeTopics(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	resp.ClusterID, resp.ControllerID = new("source"), int32(sourceBrokers[0])
	for _, id := range sourceBrokers {
		resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{NodeID: int32(id), Host: id.String(), Port: 9092})
	}

	for _, t := range s.topics {
		asked := func(r kmsg.MetadataRequestTopic) bool {
			return r.TopicID == t.id || r.Topic != nil && *r.Topic == t.name
		}
		if req.Topics != nil && !slices.ContainsFunc(req.Topics, asked) {
			continue
		}

		topic := kmsg.MetadataResponseTopic{Topic: &t.name, TopicID: t.id}
		for i, l := range t.logs {
			replicas := convert[int32](sourceBrokers)
			topic.Partitions = append(topic.Partitions, kmsg.MetadataResponseTopicPartition{
				Partition: int32(i), Leader: int32(l.leader), LeaderEpoch: l.epoch, Replicas: replicas, ISR: replicas,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}

	for _, asked := range req.Topics {
		if asked.Topic != nil && strings.HasPrefix(*asked.Topic, "__") {
			resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{Topic: asked.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code})
		}
	}
}

func (s *source) describeConfigs(req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	for _, asked := range req.Resources {
		resource := kmsg.DescribeConfigsResponseResource{ResourceType: asked.ResourceType, ResourceName: asked.ResourceName}
		var configs map[string]string
		if asked.ResourceType == kmsg.ConfigResourceTypeTopic {
			configs = s.topic(asked.ResourceName, topicID{}).configs
		} else {
			resource.ErrorCode = kerr.InvalidRequest.Code // groups have configs only since Kafka 4.0
		}

		for _, name := range slices.Sorted(maps.Keys(configs)) {
			resource.Configs = append(resource.Configs, kmsg.DescribeConfigsResponseResourceConfig{
				Name: name, Value: new(configs[name]), Source: kmsg.ConfigSourceDynamicTopicConfig,
			})
		}
		resp.Resources = append(resp.Resources, resource)
	}
}

// leaderError returns the error code of a request that names a leader epoch, or -1.
func (l *sourceLog) leaderError(broker nodeID, epoch int32) int16 {
	switch {
	case epoch >= 0 && epoch < l.epoch:
		return kerr.FencedLeaderEpoch.Code
	case broker != l.leader:
		return kerr.NotLeaderForPartition.Code
	}
	return 0
}

func (s *source) fetch(broker nodeID, req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	for _, asked := range req.Topics {
		topic := kmsg.FetchResponseTopic{Topic: asked.Topic, TopicID: asked.TopicID}
		for _, from := range asked.Partitions {
			l := s.topic(asked.Topic, asked.TopicID).logs[from.Partition]
			p := kmsg.NewFetchResponseTopicPartition()
			p.Partition, p.HighWatermark = from.Partition, -1

			switch p.ErrorCode = l.leaderError(broker, from.CurrentLeaderEpoch); {
			case p.ErrorCode != 0:
			case from.FetchOffset < l.start || from.FetchOffset > l.end:
				p.ErrorCode = kerr.OffsetOutOfRange.Code
			default:
				s.fetchBatches(l, from.FetchOffset, req.IsolationLevel, &p)
			}
			topic.Partitions = append(topic.Partitions, p)
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

// fetchBatches may end the response early, also within a batch, as a size limit does.
func (s *source) fetchBatches(l *sourceLog, from int64, isolation int8, p *kmsg.FetchResponseTopicPartition) {
	p.LogStartOffset, p.HighWatermark = l.start, l.end
	if s.cluster.now() < l.settledAt {
		p.HighWatermark = max(l.start, l.outdatedEnd)
	}
	p.LastStableOffset = min(l.lastStable(), p.HighWatermark)

	limit := p.HighWatermark
	if isolation == readCommitted {
		limit = p.LastStableOffset
	}
	batches, aborted := l.read(from, limit, pick(s.d, 1, 3, 100, 100))
	p.RecordBatches = slices.Concat(batches...)
	if n := len(batches); n > 1 && s.d.chance(20) {
		p.RecordBatches = p.RecordBatches[:len(p.RecordBatches)-1-s.d.IntN(len(batches[n-1]))]
	}

	for _, txn := range aborted {
		p.AbortedTransactions = append(p.AbortedTransactions, kmsg.FetchResponseTopicPartitionAbortedTransaction{
			ProducerID: txn.producer, FirstOffset: txn.first,
		})
	}
}

func (s *source) listOffsets(broker nodeID, req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	const earliest = -2
	for _, asked := range req.Topics {
		topic := kmsg.ListOffsetsResponseTopic{Topic: asked.Topic}
		for _, which := range asked.Partitions {
			l := s.topic(asked.Topic, topicID{}).logs[which.Partition]
			p := kmsg.ListOffsetsResponseTopicPartition{Partition: which.Partition, Timestamp: -1, Offset: -1, LeaderEpoch: l.epoch}

			switch p.ErrorCode = l.leaderError(broker, which.CurrentLeaderEpoch); {
			case p.ErrorCode != 0:
			case which.Timestamp == earliest:
				p.Offset = l.start
			case s.cluster.now() < l.settledAt:
				p.ErrorCode = kerr.OffsetNotAvailable.Code
			case req.IsolationLevel == readCommitted:
				p.Offset = l.lastStable()
			default:
				p.Offset = l.end
			}
			topic.Partitions = append(topic.Partitions, p)
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

func (s *source) groupState() string {
	if s.members {
		return "Stable"
	}
	return "Empty"
}

func (s *source) describeGroups(req *kmsg.DescribeGroupsRequest, resp *kmsg.DescribeGroupsResponse) {
	for _, name := range req.Groups {
		group := kmsg.DescribeGroupsResponseGroup{Group: name, State: s.groupState(), ProtocolType: "consumer"}
		if s.members {
			group.Members = []kmsg.DescribeGroupsResponseGroupMember{{MemberID: "consumer-1"}}
		}
		resp.Groups = append(resp.Groups, group)
	}
}

// fetchOffsets returns all offsets of the group, whichever were asked for.
func (s *source) fetchOffsets(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) {
	for _, t := range s.topics {
		topic := kmsg.OffsetFetchResponseTopic{Topic: t.name}
		for i, l := range t.logs {
			if c, ok := s.offsets[groupPartition{req.Group, t.name, int32(i)}]; ok {
				topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseTopicPartition{
					Partition: int32(i), Offset: c.offset, LeaderEpoch: l.epoch, Metadata: &c.metadata,
				})
			}
		}
		if len(topic.Partitions) > 0 {
			resp.Topics = append(resp.Topics, topic)
		}
	}
}
