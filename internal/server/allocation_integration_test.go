//go:build integration

package server

import (
	"bytes"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// Requests of many tiny entries, whose responses are the largest for their size, allocate at most
// 64 MiB, or for the configs of 12,000 topics the budget of large responses.
func TestLargestResponsesStayWithinAllocationLimit(t *testing.T) {
	name := func(i int) string {
		return string([]byte{'a' + byte(i%26), 'a' + byte(i/26%26), 'a' + byte(i/676%26), 'a' + byte(i/17576)})
	}
	topics := kafkatest.Metadata(8)
	for i := range 85_000 {
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = kmsg.StringPtr(name(i))
		topics.Topics = append(topics.Topics, topic)
	}
	coordinators := kmsg.NewPtrFindCoordinatorRequest()
	coordinators.Version, coordinators.CoordinatorKeys = 6, make([]string, 65_000)
	creation := kafkatest.CreateTopics(7, nil)
	creation.ValidateOnly = true
	creation.Topics = nil
	for i := range 9_000 {
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name(i), 1, 1
		creation.Topics = append(creation.Topics, topic)
	}
	offsets := kmsg.NewPtrListOffsetsRequest()
	offsets.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: make([]kmsg.ListOffsetsRequestTopicPartition, 32_000)}}
	fetch := kafkatest.Fetch(4, make([]int64, 32_000)...)
	// A produce request with 65,535 partitions, each rejected with a message.
	produce := kafkatest.ProduceOne(9, -1, nil)
	produce.Topics[0].Partitions = make([]kmsg.ProduceRequestTopicPartition, 65_535)
	// A produce request with long unknown topic names, which the response repeats.
	names := kafkatest.ProduceOne(9, -1, nil)
	names.Topics[0].Topic = strings.Repeat("n", 32_000)
	names.Topics = slices.Repeat(names.Topics, wire.ProduceNameBytesMax/32_000)
	unknown := make([]string, 100_000)
	for i := range unknown {
		unknown[i] = name(i)
	}
	trims := kafkatest.DeleteRecords(2, make([]int64, 32_000)...)
	configs, many := &kmsg.DescribeConfigsRequest{Version: 4, IncludeSynonyms: true, IncludeDocumentation: true}, fakenode.TwoPartitions()
	for i := range 12_000 {
		topic := kmsg.NewDescribeConfigsRequestResource()
		topic.ResourceType, topic.ResourceName = kmsg.ConfigResourceTypeTopic, name(i)
		configs.Resources = append(configs.Resources, topic)
		many.AddTopic(name(i), 1)
	}
	epochs := kmsg.NewPtrOffsetForLeaderEpochRequest()
	epochs.Version, epochs.Topics = 2, []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "t", Partitions: make([]kmsg.OffsetForLeaderEpochRequestTopicPartition, 43_000)}}
	pages := kmsg.NewPtrDescribeTopicPartitionsRequest()
	for _, topic := range unknown[:85_000] {
		pages.Topics = append(pages.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: topic})
	}
	requests := []kmsg.Request{
		names, topics, coordinators, creation, offsets, fetch, produce, kafkatest.DeleteTopics(5, unknown...), trims, configs,
		epochs, pages, kafkatest.DescribeProducers(true, "t", make([]int32, 16_000)...), kafkatest.DescribeProducers(false, "u", make([]int32, 16_000)...),
	}
	for _, req := range requests {
		stream := kafkatest.Frame(req, 1)
		nc := &streamConn{Reader: bytes.NewReader(stream)}
		node := fakenode.TwoPartitions()
		if req == configs {
			node = many
		}
		s, err := newServer(Config{NoAutoCreateTopics: true}, node, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		c := newConnection(s, newConnections(), nc, plaintext, t.Context(), make(chan struct{}))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		c.run()
		runtime.ReadMemStats(&after)
		t.Logf("%T v%d: request %d bytes, response %d, allocated %d: %v", req, req.GetVersion(), len(stream), nc.written, after.TotalAlloc-before.TotalAlloc, c.closeReason)
		limit := uint64(64 << 20)
		if req == configs { // the response alone has 90 MiB
			limit = request.ResponseBytesMax
		}
		if n := after.TotalAlloc - before.TotalAlloc; n > limit || nc.written < len(stream)/2 {
			t.Errorf("%T: allocated %d bytes for a response of %d, want at most %d and a complete response", req, n, nc.written, limit)
		}
	}
}
