//go:build integration

package letterindex_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

// site is a broker with the topic t.
type site struct {
	*testing.T
	*adminclient.Client
	broker *broker.Broker
}

func (s site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// newQueue creates a queue, and writes dead letters for it.
func (s site) newQueue(group string, letters int) *queue.Queue {
	q := &queue.Queue{Client: s.Client, Group: group, Now: time.Now}
	_, err := q.Create(s.Context(), queue.Spec{Topics: []string{"t"}})
	s.must(err)

	var records []*kgo.Record
	for i := range letters {
		records = append(records, &kgo.Record{Topic: "dlq." + group, Value: []byte("v"), Headers: []kgo.RecordHeader{
			{Key: "__dlq.errors.topic", Value: []byte("t")},
			{Key: "__dlq.errors.group", Value: []byte(group)},
			{Key: "dead-letter-id", Value: fmt.Append(nil, i)},
		}})
	}
	s.must(s.Kafka.ProduceSync(s.Context(), records...).FirstErr())
	return q
}

// retry returns the summary of a retry. It waits until the index is built, or given up.
func (s site) retry(q *queue.Queue, positions ...queue.Position) string {
	var tally queue.Tally
	s.must(q.Retry(s.Context(), queue.Selection{Positions: positions}, tally.Add))
	return tally.String()
}

// metric returns the open dead letters of a group in the metrics, or "".
func (s site) metric(group string) string {
	resp, err := http.Get("http://" + s.broker.HTTPAddr() + "/metrics")
	s.must(err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	s.must(err)

	series := fmt.Sprintf(`oncemq_share_group_open_dead_letters{group=%q,partition="0",topic="dlq.%[1]s"} `, group)
	_, rest, _ := strings.Cut(string(page), series)
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

func TestQueueBeyondTheBudgetLosesOnlyItsOwnIndex(t *testing.T) {
	// The budget is a 32nd of the limit, or 16,384 dead letters. Both queues take several pages.
	limit := func(_ int, cfg *broker.Config) { cfg.Memory = memlimit.Plan{Limit: 32 << 20} }
	cluster := brokertest.Start(t, 1, brokertest.HTTP, limit)
	client, err := kgo.NewClient(append(adminclient.Options(), kgo.SeedBrokers(cluster.Addr(1)), kgo.MetadataMinAge(adminclient.RetryInterval))...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	s := site{T: t, Client: adminclient.New(client, adminclient.Timeouts{Request: time.Minute, Leader: time.Minute, Retry: time.Minute}), broker: cluster.Broker(1)}
	_, err = s.Admin.CreateTopic(t.Context(), 1, 1, nil, "t")
	s.must(err)

	small := s.newQueue("small", 8100)
	large := s.newQueue("large", 17_000)
	last := queue.Position{Offset: 8099}
	for _, q := range []*queue.Queue{small, large} {
		for _, want := range []string{"retried 1 dead letter; 0 retried earlier", "retried 0 dead letters; 1 retried earlier"} {
			if got := s.retry(q, last); !strings.HasPrefix(got, want) {
				t.Fatalf("retry in %s: %s, want %s", q.Group, got, want)
			}
		}
	}
	if got := [2]string{s.metric("small"), s.metric("large")}; got != [2]string{"8099", ""} {
		t.Errorf("metrics = %q, want 8099 for the small queue and none for the large one", got)
	}
	if got := s.CountLetters(t.Context(), []string{"large"})["large"]; !got.OpenUnknown {
		t.Errorf("count of the large queue = %+v, want it to be unknown", got)
	}

	// A trim brings the index back.
	trim := kadm.Offsets{}
	trim.AddOffset("dlq.large", 0, 16_990, -1)
	_, err = s.Admin.DeleteRecords(t.Context(), trim)
	s.must(err)
	s.retry(large)
	s.retry(large)
	if got := s.metric("large"); got != "0" {
		t.Errorf("metric of the large queue after a trim and a retry of all = %q, want 0", got)
	}
}
