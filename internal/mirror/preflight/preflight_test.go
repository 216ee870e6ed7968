package preflight

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// oldMessage has the magic byte of format v1.
var oldMessage = append(append(make([]byte, 16), 1), make([]byte, 17)...)

func TestExamineBatches(t *testing.T) {
	good := kafkatest.Plain(1, "a")
	corrupt := slices.Clone(good)
	corrupt[len(corrupt)-1]++
	notLZ4 := slices.Clone(good)
	batch.SetCodec(notLZ4, 3)

	for _, c := range []struct {
		second  []byte
		batches int
		want    string
	}{
		{good, 2, "<nil>"},
		{good[:10], 1, "<nil>"},
		{good[:len(good)-1], 1, "<nil>"},
		{oldMessage, 1, "older than v2"},
		{corrupt, 1, "is corrupt"},
		{notLZ4, 1, "compression format"},
	} {
		if s := examineBatches(slices.Concat(good, c.second), 0); s.batches != c.batches || !strings.Contains(fmt.Sprint(s.problem), c.want) {
			t.Errorf("%d batches and the problem %v, want %d and %q", s.batches, s.problem, c.batches, c.want)
		}
	}
}

// troubledSource is a broker with the problems that OnceMQ cannot have. It fails the test on any
// request that could change something.
type troubledSource struct {
	t    *testing.T
	port int32
	// start is the log start offset of partition 3, which moves after it is first listed. That of
	// partition 4 moves all the time.
	start *atomic.Int64
}

func (s troubledSource) respond(request kmsg.Request) kmsg.Response {
	response := request.ResponseKind()
	switch resp := response.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{
			kmsg.ApiVersions: 3, kmsg.Metadata: 11, kmsg.Fetch: 12, kmsg.ListOffsets: 6, kmsg.DescribeConfigs: 4, kmsg.ListGroups: 5,
			kmsg.DescribeGroups: 5, kmsg.DescribeACLs: 2, kmsg.DescribeClientQuotas: 1, kmsg.DescribeUserSCRAMCredentials: 0,
			kmsg.FindCoordinator: 3, kmsg.DescribeShareGroupOffsets: 0,
		} {
			resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
	case *kmsg.MetadataResponse:
		s.describeTopics(request.(*kmsg.MetadataRequest), resp)
	case *kmsg.DescribeConfigsResponse:
		if asked := request.(*kmsg.DescribeConfigsRequest).Resources[0]; asked.ResourceType == kmsg.ConfigResourceTypeBroker {
			resp.Resources = []kmsg.DescribeConfigsResponseResource{{Configs: []kmsg.DescribeConfigsResponseResourceConfig{{Name: allowEveryone}}}}
			break
		}
		resp.Resources = []kmsg.DescribeConfigsResponseResource{{ResourceName: "old", Configs: []kmsg.DescribeConfigsResponseResourceConfig{
			{Name: "segment.bytes", Value: new("100")}, {Name: "message.format.version", Value: new("0.10.2-IV0")},
		}}}
	case *kmsg.ListOffsetsResponse:
		resp.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "old", Partitions: []kmsg.ListOffsetsResponseTopicPartition{
			{}, {Partition: 1}, {Partition: 2}, {Partition: 3, Offset: s.start.Swap(5)}, {Partition: 4}, {Partition: 5},
		}}}
	case *kmsg.FetchResponse:
		asked := request.(*kmsg.FetchRequest).Topics[0].Partitions[0]
		outOfRange := kmsg.FetchResponseTopicPartition{ErrorCode: kerr.OffsetOutOfRange.Code}
		moved := kmsg.FetchResponseTopicPartition{HighWatermark: 6, RecordBatches: oldMessage}
		if asked.FetchOffset < s.start.Load() {
			moved = outOfRange
		}
		tiered := kmsg.FetchResponseTopicPartition{HighWatermark: 1}
		if request.(*kmsg.FetchRequest).MaxWaitMillis > 2000 {
			tiered.RecordBatches = oldMessage
		}
		resp.Topics = []kmsg.FetchResponseTopic{{Topic: "old", Partitions: []kmsg.FetchResponseTopicPartition{[]kmsg.FetchResponseTopicPartition{
			{HighWatermark: 1, RecordBatches: oldMessage}, {HighWatermark: 1}, {ErrorCode: kerr.UnknownServerError.Code}, moved, outOfRange, tiered,
		}[asked.Partition]}}}
		resp.Topics[0].Partitions[0].Partition = asked.Partition
	case *kmsg.ListGroupsResponse:
		resp.Groups = []kmsg.ListGroupsResponseGroup{{Group: "queue", GroupType: "Share"}, {Group: "app", GroupType: "Streams"}, {Group: "x", GroupType: "New"}}
	case *kmsg.DescribeACLsResponse:
		resp.Resources = []kmsg.DescribeACLsResponseResource{{
			ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: "old", ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
			ACLs: []kmsg.DescribeACLsResponseResourceACL{
				{Principal: "Role:ops", Host: "*", Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow},
				{Principal: "Group:ops", Host: "*", Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow},
				{Principal: "User:a", Host: "a/b", Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow},
			},
		}, protected(kmsg.ACLResourceTypeTopic, "secret", kmsg.ACLResourcePatternTypePrefixed),
			protected(kmsg.ACLResourceTypeGroup, "secret", kmsg.ACLResourcePatternTypeLiteral)}
	case *kmsg.DescribeGroupsResponse:
		if slices.Contains(request.(*kmsg.DescribeGroupsRequest).Groups, "secret") {
			resp.Groups = []kmsg.DescribeGroupsResponseGroup{{Group: "secret", ErrorCode: kerr.GroupAuthorizationFailed.Code}}
		}
	case *kmsg.FindCoordinatorResponse:
		resp.Host, resp.Port = "127.0.0.1", s.port
	case *kmsg.DescribeShareGroupOffsetsResponse:
		resp.Groups = []kmsg.DescribeShareGroupOffsetsResponseGroup{{GroupID: "queue"}}
	case *kmsg.DescribeClientQuotasResponse:
		resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{{
			Entity: []kmsg.DescribeClientQuotasResponseEntryEntity{{Type: "user"}},
			Values: []kmsg.DescribeClientQuotasResponseEntryValue{{Key: "other_rate", Value: 1}},
		}}
	case *kmsg.DescribeUserSCRAMCredentialsResponse:
	default:
		s.t.Errorf("unexpected request %T", request)
	}
	return response
}

// protected returns a resource with an ACL for another user.
func protected(kind kmsg.ACLResourceType, name string, pattern kmsg.ACLResourcePatternType) kmsg.DescribeACLsResponseResource {
	allow := kmsg.DescribeACLsResponseResourceACL{Principal: "User:b", Host: "*", Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow}
	return kmsg.DescribeACLsResponseResource{ResourceType: kind, ResourceName: name, ResourcePatternType: pattern, ACLs: []kmsg.DescribeACLsResponseResourceACL{allow}}
}

func (s troubledSource) describeTopics(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	if req.AllowAutoTopicCreation {
		s.t.Error("a Metadata request allows the creation of topics")
	}
	resp.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1", Port: s.port}}
	if req.Topics == nil {
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: new("old")}}
	}

	for _, asked := range req.Topics {
		topic := kmsg.MetadataResponseTopic{Topic: asked.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code}
		if strings.HasPrefix(*asked.Topic, "secret") {
			topic.ErrorCode = kerr.TopicAuthorizationFailed.Code
		}
		if name := *asked.Topic; name == "old" || name == adminclient.TransactionsTopic {
			topic = kmsg.MetadataResponseTopic{Topic: asked.Topic, Partitions: []kmsg.MetadataResponseTopicPartition{
				{}, {Partition: 1}, {Partition: 2}, {Partition: 3}, {Partition: 4}, {Partition: 5},
			}}
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

func TestRunReportsProblemsOfOtherBrokers(t *testing.T) {
	var start atomic.Int64
	listener := kafkatest.Listen(t, func(conn net.Conn) {
		source := troubledSource{t, int32(conn.LocalAddr().(*net.TCPAddr).Port), &start}
		for call := range kafkatest.Calls(t, conn) {
			call.Respond(source.respond(call.Request))
		}
	})
	client, err := kgo.NewClient(kgo.SeedBrokers(listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	all := Filter{Selects: func(string) bool { return true }, All: true}
	source := adminclient.New(client, adminclient.Timeouts{Request: time.Minute, Leader: time.Minute, Retry: time.Minute})
	examine := func(overrides map[string]string) string {
		var report bytes.Buffer
		options := Options{Topics: all, Groups: all, Overrides: func(string) map[string]string { return overrides }, Now: time.Now, Progress: func(string) {}}
		for _, f := range Run(t.Context(), source, options) {
			fmt.Fprintln(&report, f.Level, f.Check, f.Subject, f.Message)
		}
		return report.String()
	}

	report := examine(nil)
	if overridden := examine(map[string]string{"segment.bytes": "1048576"}); strings.Contains(overridden, "rejects segment.bytes") {
		t.Errorf("an overridden setting is reported:\n%s", overridden)
	}

	for _, want := range []string{
		"error topics old the topic has no ID",
		"error settings old OnceMQ rejects segment.bytes=100",
		"error settings old message.format.version=0.10.2-IV0",
		"error records old/0 bad batch at offset 0: it has records in a format older than v2",
		"unchecked records old/1 the source returned no complete batch",
		"unchecked records old/2 UNKNOWN_SERVER_ERROR",
		"error records old/3 bad batch at offset 5: it has records in a format older than v2",
		"unchecked records old/4 OFFSET_OUT_OF_RANGE",
		"error records old/5 bad batch at offset 0: it has records in a format older than v2",
		"note groups queue a share group continues at its start offsets",
		"action acls  the source sets allow.everyone.if.no.acl.found",
		"unchecked acls  the source hides topics with prefix secret",
		"unchecked acls  the source hides group secret",
		"error groups app OnceMQ does not have the Streams rebalance protocol",
		"error groups x OnceMQ does not have the group protocol new",
		"unchecked transactions  the source cannot list transactional IDs",
		"error acls Role:ops its ACLs would have no effect",
		"action acls Group:ops its ACLs apply only to tokens",
		"error acls User:a OnceMQ cannot take the ACL",
		"error quotas  OnceMQ cannot take the quota other_rate of user=<default>",
	} {
		if !strings.Contains(report, want) {
			t.Errorf("no finding %q in:\n%s", want, report)
		}
	}
}
