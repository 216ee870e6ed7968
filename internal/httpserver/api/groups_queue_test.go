package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// failRecords has a member of a share group reject n records of a topic.
func (c *cluster) failRecords(t *testing.T, group, topic string, n int) {
	t.Helper()
	client := c.client(t)
	eventually(t, func() bool { return kafkatest.CheckLeadersKnown(testContext(t), client, topic) == nil })

	member := c.client(t, kgo.ShareGroup(group), kgo.ConsumeTopics(topic))
	defer member.Close()
	for n > 0 {
		fetches := member.PollFetches(testContext(t))
		must(t, fetches.Err())
		member.MarkAcks(kgo.AckReject, fetches.Records()...)
		must(t, member.FlushAcks(testContext(t)))
		n -= fetches.NumRecords()
	}
}

// awaitLetters reads a group's dead letters in pages of three until there are n. It returns each as
// POSITION=STATUS.
func (c *cluster) awaitLetters(t *testing.T, group string, n int) (all []string) {
	t.Helper()
	eventually(t, func() bool {
		all = nil
		for query := ""; ; {
			var page queue.Page
			c.do(t, "GET", "/v1/groups/"+group+"/dead-letters?limit=3"+query, "").want(t, 200, &page)
			if len(page.Letters) > 3 {
				t.Fatalf("the page has %d dead letters, want at most 3", len(page.Letters))
			}
			for _, letter := range page.Letters {
				all = append(all, fmt.Sprint(letter.Position, "=", letter.Status))
			}
			if query = "&before=" + page.Next; page.Next == "" {
				return len(all) == n
			}
		}
	})
	return all
}

func TestQueueIsCreatedListedAndRetried(t *testing.T) {
	const topic, retry = "safe-jobs", "/v1/groups/safe/retry"
	c := shared(t)
	c.do(t, "POST", "/v1/topics", `{"topic":"safe-jobs","partition_count":2}`).want(t, 201, new(any))
	var jobs []*kgo.Record
	for i := range int32(8) {
		jobs = append(jobs, &kgo.Record{Topic: topic, Partition: i % 2, Value: []byte("job")})
	}
	must(t, c.client(t, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(testContext(t), jobs...).FirstErr())
	c.do(t, "POST", "/v1/topics", `{"topic":"dlq.safe","partition_count":2,"configs":{"retention.ms":604800000,"errors.deadletterqueue.group.enable":true}}`).want(t, 201, new(any))

	create := `{"group":"safe","share":true,"topics":["safe-jobs"],"configs":{"share.retry.backoff.ms":10}}`
	c.do(t, "POST", "/v1/groups", strings.Replace(create, "true", "false", 1)).wantError(t, 400, "INVALID_REQUEST")
	c.do(t, "POST", "/v1/groups", strings.Replace(create, "safe", "a b", 1)).wantError(t, 400, "INVALID_REQUEST")
	c.do(t, "POST", "/v1/groups", strings.Replace(create, topic, "safe-missing", 1)).wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
	c.do(t, "POST", retry, `{"all":true}`).wantError(t, 404, "GROUP_ID_NOT_FOUND")
	c.do(t, "GET", "/v1/groups/safe/dead-letters", "").wantError(t, 404, "GROUP_ID_NOT_FOUND")
	c.do(t, "POST", "/v1/groups", create).wantError(t, 409, "UNSUITABLE_FOR_QUEUE")
	c.do(t, "PATCH", "/v1/topics/dlq.safe/configs", `{"set":{"retention.ms":-1}}`).want(t, 200, new(any))

	var first, second queue.Created
	c.do(t, "POST", "/v1/groups", create).want(t, 201, &first)
	c.do(t, "POST", "/v1/groups", create).want(t, 200, &second)
	if first.Set["share.retry.backoff.ms"] != "10" || first.NewPositions != 3 || second.Changed() {
		t.Errorf("results = %+v and %+v, want the delay, three positions, and then no change", first, second)
	}

	c.failRecords(t, "safe", topic, 8)
	c.awaitLetters(t, "safe", 8)
	for _, body := range []string{`{}`, `{"positions":[]}`, `{"positions":["0:1"],"all":true}`, `{"positions":["1"]}`, `{"positions":["0:1"],"topics":["a"]}`} {
		c.do(t, "POST", retry, body).wantError(t, 400, "INVALID_REQUEST")
	}
	if message := c.do(t, "POST", retry, `{"positions":["0:9","1:2"]}`).wantError(t, 422, "NOT_RETRIED"); !strings.Contains(message, "retried 1 dead letter;") {
		t.Errorf("message = %q, want it to count the one that was retried", message)
	}
	want := strings.Fields("0:3=failed 0:2=failed 0:1=failed 0:0=failed 1:3=failed 1:2=retried 1:1=failed 1:0=failed")
	if got := c.awaitLetters(t, "safe", 8); !slices.Equal(got, want) {
		t.Errorf("dead letters = %v, want %v", got, want)
	}

	if got := c.do(t, "POST", retry, `{"all":true,"topics":["other"]}`); !strings.Contains(string(got.body), "left out 8 dead letters") {
		t.Errorf("retry for another topic = %s, want all to be left out", got.body)
	}
	for _, want := range []string{`{"retried":7,"already_retried":1,"topics":{"safe-jobs":7},`, `{"retried":0,"already_retried":8,`} {
		if got := c.do(t, "POST", retry, `{"all":true}`); !strings.HasPrefix(string(got.body), want) {
			t.Errorf("retry of all = %s, want %s", got.body, want)
		}
	}
	c.failRecords(t, "safe", "retry.safe", 8)
	if got := strings.Join(c.awaitLetters(t, "safe", 16), " "); strings.Count(got, "failed") != 8 || !strings.Contains(got, "0:4=failed 0:3=retried") {
		t.Errorf("dead letters = %s, want 8 new ones that have not been retried", got)
	}

	c.do(t, "POST", "/v1/groups/safe/skip", `{"positions":["0:4","0:99"]}`).wantError(t, 422, "NOT_SKIPPED")
	for _, path := range []string{"/v1/groups/safe", "/v1/groups?search=safe"} {
		if got := c.do(t, "GET", path, ""); !strings.Contains(string(got.body), `"open_dead_letters":7`) {
			t.Errorf("GET %s = %s, want 7 open dead letters", path, got.body)
		}
	}
	if got := c.do(t, "POST", "/v1/groups/safe/skip", `{"all":true}`); !strings.HasPrefix(string(got.body), `{"skipped":7,"already_skipped":1,"already_retried":8,`) {
		t.Errorf("skip of all = %s, want 7 more to be skipped", got.body)
	}
	if got := strings.Join(c.awaitLetters(t, "safe", 16), " "); strings.Count(got, "skipped") != 8 {
		t.Errorf("dead letters = %s, want 8 that are skipped", got)
	}

	if _, err := kadm.NewClient(c.client(t)).DeleteTopic(testContext(t), "retry.safe"); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() bool { return c.do(t, "POST", "/v1/groups", create).status == 409 })
	c.do(t, "POST", "/v1/groups", strings.Replace(create, "{", `{"force":true,`, 1)).want(t, 200, new(any))
}
