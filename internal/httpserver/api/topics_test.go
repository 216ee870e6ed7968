package api_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
)

type topicRow struct {
	Topic             string
	PartitionCount    int `json:"partition_count"`
	ReplicationFactor int `json:"replication_factor"`
	Leaderless        int
	UnderReplicated   int `json:"under_replicated"`
	Bytes             *int64
	DedupBy           *string `json:"dedup_by"`
	DedupScope        string  `json:"dedup_scope"`
	CleanupPolicy     *string `json:"cleanup_policy"`
}

type topicListing struct {
	Topics   []topicRow
	Total    int
	Warnings []string
}

type topicPage struct {
	adminclient.Topic
	Total    int
	Warnings []string
}

func (c *cluster) topicListing(t *testing.T, query string, headers ...string) (list topicListing) {
	t.Helper()
	c.do(t, "GET", "/v1/topics?"+query, "", headers...).want(t, 200, &list)
	return list
}

func (c *cluster) topicPage(t *testing.T, nameAndQuery string, headers ...string) (topic topicPage) {
	t.Helper()
	c.do(t, "GET", "/v1/topics/"+nameAndQuery, "", headers...).want(t, 200, &topic)
	return topic
}

// postTopic creates a topic through the API and returns its ID. fields start with a comma.
func (c *cluster) postTopic(t *testing.T, name, fields string) string {
	t.Helper()
	var created topicPage
	c.do(t, "POST", "/v1/topics", fmt.Sprintf(`{"topic":%q%s}`, name, fields)).want(t, 201, &created)
	return created.ID
}

// grantTopic allows a principal operations on a topic, and returns the header that selects it.
func (c *cluster) grantTopic(t *testing.T, principal, topic string, operations ...kadm.ACLOperation) []string {
	t.Helper()
	created, err := c.admin.CreateACLs(testContext(t), kadm.NewACLs().Allow(principal).AllowHosts("*").Topics(topic).
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(operations...))
	must(t, err)
	must(t, created[0].Err)
	return []string{asHeader, principal}
}

func TestListTopics(t *testing.T) {
	c := shared(t)
	c.postTopic(t, "listed-b", `,"partition_count":2,"configs":{"dedup.by":"key"}`)
	c.postTopic(t, "Listed-c", smallTopic)
	c.postTopic(t, "listed-a", `,"partition_count":1,"replication_factor":1,"configs":{"cleanup.policy":"compact"}`)
	must(t, c.client(t).ProduceSync(testContext(t), &kgo.Record{Topic: "listed-a", Key: []byte("k"), Value: make([]byte, 100)}).FirstErr())
	for query, want := range map[string]string{
		"":                  "Listed-c 1x1 none delete;listed-a 1x1 none compact;listed-b 2x3 key delete;",
		"&offset=1&limit=1": "listed-a 1x1 none compact;",
		"&offset=3":         "",
	} {
		list, got := c.topicListing(t, "search=LISTED-"+query), ""
		if list.Total != 3 || list.Warnings != nil {
			t.Fatalf("%q: %+v, want a total of 3 and no warnings", query, list)
		}
		for _, row := range list.Topics {
			got += fmt.Sprintf("%s %dx%d %s %s;", row.Topic, row.PartitionCount, row.ReplicationFactor, *row.DedupBy, *row.CleanupPolicy)
		}
		if got != want {
			t.Errorf("%q: topics %q, want %q", query, got, want)
		}
	}
	if row := c.topicListing(t, "search=listed-a").Topics[0]; *row.Bytes < 100 || row.Leaderless+row.UnderReplicated != 0 {
		t.Errorf("topic %+v with %d bytes, want it healthy with a record", row, *row.Bytes)
	}

	t.Run("internal", func(t *testing.T) {
		eventually(t, func() bool {
			c.admin.FindGroupCoordinators(testContext(t), "creates the offsets topic")
			return c.topicListing(t, "search=__consumer&internal=true").Total == 1
		})
		if list := c.topicListing(t, "search=__consumer"); list.Total != 0 {
			t.Errorf("list = %+v, want no internal topic", list)
		}
	})
	t.Run("few rights", func(t *testing.T) {
		c.grantTopic(t, "User:lister", "listed-a", kadm.OpDescribe)
		as := c.grantTopic(t, "User:lister", "listed-b", kadm.OpDescribe, kadm.OpDescribeConfigs)
		var list topicListing
		eventually(t, func() bool { list = c.topicListing(t, "", as...); return list.Total == 2 })
		if a, b := list.Topics[0], list.Topics[1]; a.Bytes != nil || b.Bytes != nil || a.DedupBy != nil || a.CleanupPolicy != nil || b.DedupBy == nil || len(list.Warnings) != 2 {
			t.Errorf("list = %+v, want no sizes, only the settings of listed-b, and a warning for each", list)
		}
		if topic := c.topicPage(t, "listed-a", as...); topic.Configs != nil || topic.Partitions[0].Bytes != nil || topic.Partitions[0].End == nil {
			t.Errorf("topic = %+v, want offsets, but neither settings nor sizes", topic)
		}
		id := c.topicPage(t, "listed-a").ID
		for _, r := range [][3]string{
			{"GET", "/Listed-c"}, {"GET", "/listed-never"}, {"GET", "/listed-a/configs"}, {"GET", "/listed-a/producers"},
			{"PATCH", "/listed-b/configs", `{"reset":["dedup.by"]}`}, {"POST", "", `{"topic":"listed-d"}`},
			{"DELETE", "/listed-a"}, {"DELETE", "/listed-a?topic_id=" + id},
		} {
			c.do(t, r[0], "/v1/topics"+r[1], r[2], as...).wantError(t, 403, "TOPIC_AUTHORIZATION_FAILED")
		}
	})
}

func TestGetTopic(t *testing.T) {
	c := shared(t)
	id := c.postTopic(t, "shown", `,"partition_count":3,"configs":{"dedup.by":"key"}`)
	producer := c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for range 2 {
		must(t, producer.ProduceSync(testContext(t), &kgo.Record{Topic: "shown", Partition: 1, Key: []byte("k")}).FirstErr())
	}
	topic := c.topicPage(t, "shown?offset=1&limit=1")
	if topic.ID != id || topic.Total != 3 || topic.ReplicationFactor != 3 || len(topic.Partitions) != 1 || topic.Warnings != nil {
		t.Fatalf("topic = %+v, want one of three partitions and the ID %s", topic, id)
	}
	if p := topic.Partitions[0]; p.Partition != 1 || *p.Begin != 0 || *p.End != 1 || *p.Bytes == 0 || p.Corrupt == nil || p.Keys.Held != 1 || p.Keys.Duplicates != 1 {
		t.Errorf("partition = %+v with keys %+v, want partition 1 with one record and one duplicate", p, p.Keys)
	}
	topic = c.topicPage(t, "shown?offset=3")
	if _, listed := topic.Configs["cleanup.policy"]; len(topic.Partitions) != 0 || topic.Configs["dedup.by"] != "key" || listed {
		t.Errorf("after the last page: %+v, want no partitions, and the settings without defaults", topic)
	}
}

func TestPageAsksLeadersOnlyForItsItems(t *testing.T) {
	var mu sync.Mutex
	sent := make(map[kmsg.Key]int)
	c := shared(t).withHook(t, func(_ string, key kmsg.Key, frame []byte) error {
		mu.Lock()
		defer mu.Unlock()
		sent[key] = max(sent[key], len(frame))
		return nil
	})
	c.postTopic(t, "cost-a", smallTopic)
	c.postTopic(t, "cost-b", `,"partition_count":12,"replication_factor":1`)
	// largest returns the size of the largest request of each kind that grows with its items.
	largest := func(path string) [3]int {
		mu.Lock()
		clear(sent)
		mu.Unlock()
		c.do(t, "GET", path, "").want(t, 200, nil)
		mu.Lock()
		defer mu.Unlock()
		return [...]int{sent[kmsg.ListOffsets], sent[kmsg.DescribeLogDirs], sent[kmsg.DescribeConfigs]}
	}
	for page, whole := range map[string]string{
		"/v1/topics/cost-b?offset=7&limit=1": "/v1/topics/cost-a",
		"/v1/topics?search=cost-&limit=1":    "/v1/topics?search=cost-a",
	} {
		if got, want := largest(page), largest(whole); got != want || got[1] == 0 {
			t.Errorf("%s: requests of %v bytes, want %v as for %s", page, got, want, whole)
		}
	}
}

func TestTopicRoutesRejectInvalidInput(t *testing.T) {
	c := shared(t)
	c.postTopic(t, "strict", smallTopic)
	const unknown, name, invalid, config = "UNKNOWN_TOPIC_OR_PARTITION", "INVALID_TOPIC_EXCEPTION", "INVALID_REQUEST", "INVALID_CONFIG"
	for _, x := range []struct {
		method, path, body string
		status             int
		code, message      string
	}{
		{"GET", "/absent", "", 404, unknown, "absent does not exist"},
		{"GET", "/absent/configs", "", 404, unknown, "absent does not exist"},
		{"GET", "/absent/producers", "", 404, unknown, "absent does not exist"},
		{"PATCH", "/absent/configs", `{"reset":["retention.ms"]}`, 404, unknown, "absent does not exist"},
		{"GET", "/strict/producers?partition=1", "", 404, unknown, "has no partition 1"},
		{"GET", "/a%2Fb", "", 400, name, "ASCII letters"},
		{"DELETE", "/" + strings.Repeat("a", 250), "", 400, name, "at most 249"},
		{"GET", "?limit=0", "", 400, invalid, "limit"},
		{"GET", "?internal=yes", "", 400, invalid, "internal"},
		{"GET", "/strict?offset=-1", "", 400, invalid, "offset"},
		{"GET", "/strict/producers?limit=1001", "", 400, invalid, "limit"},
		{"GET", "/strict/producers?partition=-1", "", 400, invalid, "partition"},
		{"POST", "", `{}`, 400, name, "empty"},
		{"POST", "", `{"topic":"<b>"}`, 400, name, "ASCII letters"},
		{"POST", "", `{"topic":"__transaction_state"}`, 400, name, "reserved"},
		{"POST", "", `{"topic":"absent","partitions":1}`, 400, invalid, "partitions"},
		{"POST", "", `{"topic":"absent","partition_count":0}`, 400, "INVALID_PARTITIONS", "at least 1"},
		{"POST", "", `{"topic":"absent","replication_factor":4}`, 400, "INVALID_REPLICATION_FACTOR", "4"},
		{"POST", "", `{"topic":"absent","replication_factor":65539}`, 400, invalid, "replication_factor"},
		{"POST", "", `{"topic":"absent","configs":{"retention.ms":"soon"}}`, 400, config, "retention.ms=soon: must be an integer"},
		{"POST", "", `{"topic":"absent","configs":{"retention.ms":null}}`, 400, config, "retention.ms"},
		{"POST", "", `{"topic":"absent","configs":{"a":"` + strings.Repeat("a", 64<<10) + `"}}`, 413, "MESSAGE_TOO_LARGE", "limit"},
		{"PATCH", "/strict/configs", `{}`, 400, invalid, "set or reset"},
		{"PATCH", "/strict/configs", `{"set":{"retention.ms":"1000","retention.mb":"1"}}`, 400, config, "retention.mb"},
		{"PATCH", "/strict/configs", `{"set":{"retention.ms":null}}`, 400, invalid, "retention.ms"},
		{"PATCH", "/strict/configs", `{"set":{"retention.ms":"1000"},"reset":["retention.ms"]}`, 400, invalid, "retention.ms"},
		{"DELETE", "/strict?topic_id=", "", 400, invalid, "topic_id"},
		{"DELETE", "/strict?topic_id=" + strings.Repeat("A", 22), "", 400, invalid, "topic_id"},
		{"DELETE", "/strict?topic_id=" + c.topicPage(t, "strict").ID + "AA", "", 400, invalid, "topic_id"},
	} {
		t.Run(x.method+" "+x.path, func(t *testing.T) {
			if got := c.do(t, x.method, "/v1/topics"+x.path, x.body).wantError(t, x.status, x.code); !strings.Contains(got, x.message) {
				t.Errorf("%.100s: message %q, want %q", x.body, got, x.message)
			}
		})
	}
	if _, changed := c.topicPage(t, "strict").Configs["retention.ms"]; changed || c.topicListing(t, "search=absent").Total != 0 {
		t.Error("a rejected request has changed a setting or created a topic")
	}
}

func TestTopicsWithStoppedNode(t *testing.T) {
	c := startCluster(t)
	defer c.close()
	c.postTopic(t, "replicated", `,"partition_count":1`)
	c.recordTopic(t, "single", oneOnEachNode)
	c.produceAsNewProducers(t, "single", 1, 1, 1)
	c.kill(t, 3)
	var list topicListing
	eventually(t, func() bool {
		list = c.topicListing(t, "")
		replicated, single := list.Topics[0], list.Topics[1]
		return replicated.UnderReplicated == 1 && replicated.Leaderless == 0 && replicated.Bytes != nil && single.Leaderless == 1 && single.DedupBy != nil
	})
	if list.Topics[1].Bytes != nil || len(list.Warnings) != 1 {
		t.Errorf("list = %+v, want no size for the topic with a leaderless partition, and a warning", list)
	}
	topic := c.topicPage(t, "single")
	for _, p := range topic.Partitions {
		if lost := p.Replicas[0] == 3; (p.Leader == nil) != lost || (p.End == nil) != lost || (p.InSync == nil) != lost || len(topic.Warnings) != 1 {
			t.Errorf("partition %+v with warnings %q, want nulls only on node 3, and one warning", p, topic.Warnings)
		}
	}
	if got := c.producerPage(t, "single/producers"); got.Total != 2 || len(got.Producers) != 2 || len(got.Warnings) != 1 {
		t.Errorf("producers = %+v, want those of two partitions and a warning", got)
	}
}
