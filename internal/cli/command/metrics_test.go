package command

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// get sends an HTTP GET request and returns the response.
func get(t *testing.T, url string) (status int, body string) {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(content)
}

// After a stored, a duplicate and a rejected batch, the metrics show each of them.
func TestMetricsReflectTraffic(t *testing.T) {
	httpAddr := freeAddr(t)
	withServe(t, serveFlags{data: t.TempDir(), http: httpAddr, pprof: true}, func(c *rawclient.Client, _ string) {
		produceStoredDuplicateAndGap(t, c)
		commitOffset(t, c)
		_, text := get(t, "http://"+httpAddr+"/metrics")
		for _, want := range []string{
			`oncemq_batches_total{cause="first_contact",verdict="stored"} 1`,
			`oncemq_batches_total{cause="next_in_sequence",verdict="stored"} 0`,
			`oncemq_batches_total{cause="in_window",verdict="duplicate"} 1`,
			`oncemq_batches_total{cause="gap",verdict="out_of_order"} 1`,
			`oncemq_stored_records_total 2`,
			`oncemq_fetched_records_total 2`,
			`oncemq_producer_ids_total 1`,
			`oncemq_producers 1`,
			`oncemq_connections 1`,
			`oncemq_produce_requests_waiting 0`,
			`oncemq_request_errors_total{api="Produce",error="OUT_OF_ORDER_SEQUENCE_NUMBER"} 1`,
			`oncemq_request_errors_total{api="CreateTopics",error="TOPIC_ALREADY_EXISTS"} 1`,
			`oncemq_request_duration_seconds_count{api="Produce"} 3`,
			`oncemq_partitions_led 4`,
			`oncemq_leaderships_total 4`,
			`oncemq_partitions_under_replicated 0`,
			`oncemq_partitions_without_leader 0`,
			`kafka_brokers 1`,
			`kafka_topic_partitions{topic="t"} 3`,
			`kafka_topic_partition_current_offset{partition="1",topic="t"} 2`,
			`kafka_topic_partition_oldest_offset{partition="1",topic="t"} 0`,
			`kafka_topic_partition_in_sync_replica{partition="1",topic="t"} 1`,
			`oncemq_groups{state="Empty"} 1`,
			`oncemq_group_loads_total 1`,
			`kafka_consumergroup_current_offset{consumergroup="g",partition="1",topic="t"} 2`,
			`kafka_consumergroup_lag{consumergroup="g",partition="1",topic="t"} 0`,
			`kafka_consumergroup_members{consumergroup="g"} 0`,
		} {
			if !strings.Contains(text, "\n"+want+"\n") {
				t.Errorf("/metrics lacks %s", want)
			}
		}
		if t.Failed() {
			t.Log(text)
		}
		checkDefaultMetrics(t, text)
		if status, body := get(t, "http://"+httpAddr+"/debug/pprof/goroutine?debug=1"); status != http.StatusOK || !strings.Contains(body, "goroutine profile") {
			t.Errorf("pprof: status = %d, body = %s", status, body)
		}
	}, "offsets.topic.num.partitions=1")
}

// produceStoredDuplicateAndGap creates topic "t" with three partitions. It sends partition 1 a
// batch, a retry and a batch after a sequence gap, then fetches the log.
func produceStoredDuplicateAndGap(t *testing.T, c *rawclient.Client) {
	t.Helper()
	topic, err := rawtest.CreateTopic(c, "t", 3)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := rawtest.CreateTopic(c, "t", 3); err == nil {
		t.Fatal("creating the topic twice succeeded")
	}
	id, epoch, err := c.InitProducerID()
	if err != nil {
		t.Fatal(err)
	}
	first := rawclient.Idempotent(id, epoch, 0, []byte("a"), []byte("b"))
	for _, b := range []rawclient.Batch{first, first, rawclient.Idempotent(id, epoch, 7, []byte("c"))} {
		if _, err := c.Produce(9, topic, 1, b.Bytes()); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := c.ReadLog(12, topic, 1); err != nil {
		t.Fatal(err)
	}
}

// commitOffset commits offset 2 of t/1 for group "g".
func commitOffset(t *testing.T, c *rawclient.Client) {
	t.Helper()
	find := kmsg.NewPtrFindCoordinatorRequest()
	find.Version, find.CoordinatorKey = 2, "g"
	if a, err := rawclient.Roundtrip[*kmsg.FindCoordinatorResponse](c, find); err != nil || a.ErrorCode != 0 {
		t.Fatalf("%+v, %v", a, err)
	}
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Version, commit.Group, commit.Generation = 7, "g", -1
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 1, Offset: 2}}}}
	for code := int16(14); code == 14; { // COORDINATOR_LOAD_IN_PROGRESS
		a, err := rawclient.Roundtrip[*kmsg.OffsetCommitResponse](c, commit)
		if err != nil {
			t.Fatal(err)
		}
		if code = a.Topics[0].Partitions[0].ErrorCode; code != 0 && code != 14 {
			t.Fatalf("commit: code = %d, want 0", code)
		}
	}
}
