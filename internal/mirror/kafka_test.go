package mirror_test

import (
	"crypto/md5"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/sourcelog"
)

// kafka is a scripted source with the versions of Kafka 2.8, which fetches by name. It has one
// broker, and each topic has one partition.
type kafka struct {
	*world
	address string

	mu              sync.Mutex
	clusterID       string
	metadataVersion int16
	epoch           int32
	topics          map[string]*kafkaTopic
	groups          map[string]*kafkaGroup
	fetchDelay      time.Duration
	throttles       func(size int) bool // whether a fetch response exceeds the quota
	deposed         bool                // the leaders of earlier epochs still respond to fetches
	sessions        kafkaSessions
}

type kafkaTopic struct {
	sourcelog.Log
	id       [16]byte
	settings map[string]*string
	codes    map[kmsg.Key]*kerr.Error // for Metadata, ListOffsets and Fetch
	fetched  int64                    // the offset of the last fetch
}

type kafkaGroup struct {
	offsets map[string]int64 // by topic
	hidden  bool             // the user may not describe it
	pending bool             // it has offsets in an open transaction
	share   bool
}

func (w *world) startKafka() *kafka {
	k := &kafka{world: w, address: w.newAddress(), metadataVersion: 11, topics: map[string]*kafkaTopic{}, groups: map[string]*kafkaGroup{}}
	k.sessions.byID = map[int32]*kafkaSession{}
	k.clusterID = "kafka at " + k.address
	w.listen(k.address, k.serve)
	return k
}

// listen serves each connection to an address until the test ends.
func (w *world) listen(address string, serve func(net.Conn)) {
	listener := w.net.Listen(address)
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serving.Go(func() { serve(conn) })
		}
	})
	w.t.Cleanup(func() {
		listener.Close()
		w.net.Isolate(address)
		serving.Wait()
	})
}

func (k *kafka) seeds() kgo.Opt { return kgo.SeedBrokers(k.address) }

func (k *kafka) change(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

func (k *kafka) edit(topic string, f func(*kafkaTopic)) { k.change(func() { f(k.topics[topic]) }) }

// elect changes a topic in a new leader epoch.
func (k *kafka) elect(topic string, f func(*kafkaTopic)) {
	k.edit(topic, func(t *kafkaTopic) {
		k.epoch++
		f(t)
	})
}

func (k *kafka) createTopic(name string, settings ...string) {
	k.change(func() {
		k.topics[name] = &kafkaTopic{id: md5.Sum([]byte(name)), settings: parseSettings(settings), codes: map[kmsg.Key]*kerr.Error{}}
	})
}

// produce writes a batch for each value, which is also the record's key.
func (k *kafka) produce(topic string, values ...string) {
	k.edit(topic, func(t *kafkaTopic) { t.produce(values...) })
}

func (t *kafkaTopic) produce(values ...string) {
	for _, value := range values {
		t.Append(sourcelog.Plain, 1, value[:min(len(value), 20)], value)
	}
}

func (k *kafka) commit(group, topic string, offset int64) {
	k.change(func() { k.groups[group] = &kafkaGroup{offsets: map[string]int64{topic: offset}} })
}

func (k *kafka) setFetchDelay(d time.Duration) { k.change(func() { k.fetchDelay = d }) }

func (k *kafka) logs(topic string) (logs []partitionLog) {
	k.edit(topic, func(t *kafkaTopic) {
		logs = []partitionLog{{start: t.Start, end: t.LastStable(), records: t.Committed()}}
	})
	return logs
}

func (k *kafka) serve(conn net.Conn) {
	for call := range kafkatest.Calls(k.t, conn) {
		call.Respond(k.inSession(call.Request, k.respond))
	}
}

func (k *kafka) respond(request kmsg.Request) kmsg.Response {
	deadline := time.Now()
	if req, ok := request.(*kmsg.FetchRequest); ok {
		deadline = deadline.Add(time.Duration(req.MaxWaitMillis) * time.Millisecond)
	}

	resp, delay, idle := k.responseTo(request)
	for idle && time.Now().Before(deadline) {
		k.pause(50 * time.Millisecond)
		resp, delay, idle = k.responseTo(request)
	}
	k.pause(delay)
	return resp
}

// responseTo returns a response and its delay. idle means that a fetch has nothing to return yet.
func (k *kafka) responseTo(request kmsg.Request) (response kmsg.Response, delay time.Duration, idle bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	response = request.ResponseKind()
	address := netip.MustParseAddrPort(k.address)
	switch resp := response.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{
			kmsg.Produce: 9, kmsg.Fetch: 12, kmsg.ListOffsets: 6, kmsg.Metadata: k.metadataVersion, kmsg.OffsetFetch: 7, kmsg.FindCoordinator: 3,
			kmsg.ListGroups: 4, kmsg.ApiVersions: 3, kmsg.EndTxn: 3, kmsg.DescribeConfigs: 4,
		} {
			if key == kmsg.ListGroups && slices.ContainsFunc(slices.Collect(maps.Values(k.groups)), func(g *kafkaGroup) bool { return g.share }) {
				version = 5 // has the group's type
			}
			resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MaxVersion: version})
		}
	case *kmsg.MetadataResponse:
		resp.ClusterID = new(k.clusterID)
		resp.ControllerID = 1
		resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 1, Host: address.Addr().String(), Port: int32(address.Port())}}
		k.describeTopics(request.(*kmsg.MetadataRequest), resp)
	case *kmsg.FindCoordinatorResponse:
		resp.NodeID, resp.Host, resp.Port = 1, address.Addr().String(), int32(address.Port())
	case *kmsg.DescribeConfigsResponse:
		k.describeConfigs(request.(*kmsg.DescribeConfigsRequest), resp)
	case *kmsg.ListGroupsResponse:
		for name, g := range k.groups {
			if !g.hidden {
				kind := map[bool]string{true: "share"}[g.share]
				resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: name, GroupState: "Empty", GroupType: kind})
			}
		}
	case *kmsg.OffsetFetchResponse:
		k.fetchOffsets(request.(*kmsg.OffsetFetchRequest), resp)
	case *kmsg.ListOffsetsResponse:
		k.listOffsets(request.(*kmsg.ListOffsetsRequest), resp)
	case *kmsg.FetchResponse:
		return resp, k.fetchDelay, k.fetch(request.(*kmsg.FetchRequest), resp)
	default:
		k.t.Errorf("the source got a %T, although it may only be read", request)
	}
	return response, 0, false
}

func (k *kafka) describeTopics(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	var names []string
	for _, t := range req.Topics {
		names = append(names, *t.Topic)
	}
	if req.Topics == nil {
		names = slices.Sorted(maps.Keys(k.topics))
	}

	for _, name := range names {
		described := kmsg.MetadataResponseTopic{Topic: &name, ErrorCode: kerr.UnknownTopicOrPartition.Code}
		switch t := k.topics[name]; {
		case t == nil:
		case t.codes[kmsg.Metadata] != nil && req.Topics == nil:
			continue
		case t.codes[kmsg.Metadata] != nil:
			described.ErrorCode = t.codes[kmsg.Metadata].Code
		default:
			partitions := []kmsg.MetadataResponseTopicPartition{{Leader: 1, LeaderEpoch: k.epoch}}
			described = kmsg.MetadataResponseTopic{Topic: &name, TopicID: t.id, Partitions: partitions}
		}
		resp.Topics = append(resp.Topics, described)
	}
}

func (k *kafka) describeConfigs(req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	for _, r := range req.Resources {
		described := kmsg.DescribeConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		if t := k.topics[r.ResourceName]; t != nil {
			for name, value := range t.settings {
				described.Configs = append(described.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: value})
			}
		} else {
			described.ErrorCode = kerr.UnknownTopicOrPartition.Code
		}
		resp.Resources = append(resp.Resources, described)
	}
}

func (k *kafka) fetchOffsets(req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) {
	g := k.groups[req.Group]
	if g == nil {
		return
	}
	if g.hidden {
		resp.ErrorCode = kerr.GroupAuthorizationFailed.Code
		return
	}

	for topic, offset := range g.offsets {
		p := kmsg.OffsetFetchResponseTopicPartition{Offset: offset}
		if g.pending && req.RequireStable {
			p = kmsg.OffsetFetchResponseTopicPartition{Offset: -1, ErrorCode: kerr.UnstableOffsetCommit.Code}
		}
		resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{Topic: topic, Partitions: []kmsg.OffsetFetchResponseTopicPartition{p}})
	}
}

// find returns a topic, or the error code of a request to its leader.
func (k *kafka) find(key kmsg.Key, topic string, epoch int32) (*kafkaTopic, int16) {
	switch t := k.topics[topic]; {
	case t == nil:
		return nil, kerr.UnknownTopicOrPartition.Code
	case epoch >= 0 && epoch != k.epoch:
		return nil, kerr.FencedLeaderEpoch.Code
	case t.codes[key] != nil:
		return nil, t.codes[key].Code
	default:
		return t, 0
	}
}

func (k *kafka) listOffsets(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) {
	for _, requested := range req.Topics {
		t, code := k.find(kmsg.ListOffsets, requested.Topic, requested.Partitions[0].CurrentLeaderEpoch)
		p := kmsg.ListOffsetsResponseTopicPartition{ErrorCode: code}
		switch {
		case t == nil:
		case requested.Partitions[0].Timestamp == -2:
			p.Offset = t.Start
		case req.IsolationLevel == 1:
			p.Offset = t.LastStable()
		default:
			p.Offset = t.End
		}
		resp.Topics = append(resp.Topics, kmsg.ListOffsetsResponseTopic{Topic: requested.Topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{p}})
	}
}

func (k *kafka) fetch(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) (idle bool) {
	size, failed := 0, false
	for _, requested := range req.Topics {
		from := requested.Partitions[0]
		t, code := k.find(kmsg.Fetch, requested.Topic, from.CurrentLeaderEpoch)

		p := kmsg.NewFetchResponseTopicPartition()
		switch {
		case k.deposed && code == kerr.FencedLeaderEpoch.Code:
			p.HighWatermark, p.LastStableOffset = from.FetchOffset, from.FetchOffset
		case t == nil:
			p.ErrorCode = code
		case from.FetchOffset < t.Start || from.FetchOffset > t.End:
			p.ErrorCode = kerr.OffsetOutOfRange.Code
		default:
			t.fetched = from.FetchOffset
			p = t.Fetch(from.FetchOffset, max(min(int(from.PartitionMaxBytes), int(req.MaxBytes)-size), 0), size == 0)
		}

		size += len(p.RecordBatches)
		failed = failed || p.ErrorCode != 0
		resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: requested.Topic, Partitions: []kmsg.FetchResponseTopicPartition{p}})
	}

	if size > 0 && k.throttles != nil && k.throttles(size) {
		resp.Topics = nil
		resp.ThrottleMillis = 100
	}
	return size == 0 && !failed
}
