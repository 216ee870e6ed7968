package broker_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// startWithHeaderKeys returns a client of a broker whose topic payments has two partitions, and
// dedup.by=header as its only config.
func startWithHeaderKeys(t *testing.T) *kgo.Client {
	t.Helper()
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(brokertest.Start(t, 1).Addr(1)),
		kgo.DefaultProduceTopic("payments"), kgo.RecordPartitioner(kgo.ManualPartitioner()))

	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 2, 1, map[string]*string{"dedup.by": new("header")}, "payments"); err != nil {
		t.Fatal(err)
	}
	return client
}

func TestHeaderAloneMakesATopicSafe(t *testing.T) {
	client := startWithHeaderKeys(t)
	for _, step := range []struct {
		name, header, key, amount string
		partition                 int32
		want                      error
	}{
		{"original", "idempotency-key", "a", "40.00", 0, nil},
		{"copy in another case", "Idempotency-Key", "a", "40.00", 0, nil},
		{"copy in another partition", "idempotency-key", "a", "40.00", 1, nil},
		{"conflict", "idempotency-key", "a", "99.00", 1, kerr.InvalidRecord},
		{"misspelled header", "idempotency_key", "a", "40.00", 0, kerr.InvalidRecord},
		{"empty key", "idempotency-key", "", "40.00", 0, kerr.InvalidRecord},
	} {
		r := &kgo.Record{Partition: step.partition, Value: []byte(step.amount), Headers: []kgo.RecordHeader{{Key: step.header, Value: []byte(step.key)}}}
		if err := client.ProduceSync(t.Context(), r).FirstErr(); !errors.Is(err, step.want) {
			t.Errorf("%s: error = %v, want %v", step.name, err, step.want)
		}
	}

	admin := kadm.NewClient(client)
	ends, err := admin.ListEndOffsets(t.Context(), "payments")
	if stored := ends["payments"][0].Offset + ends["payments"][1].Offset; err != nil || stored != 1 {
		t.Errorf("the topic has %d records with error %v, want 1", stored, err)
	}

	described, err := admin.DescribeTopicConfigs(t.Context(), "payments")
	if err != nil {
		t.Fatal(err)
	}
	for _, config := range described[0].Configs {
		wrongLimit := config.Key == "dedup.keys.max" && config.MaybeValue() != "-1"
		wrongWindow := config.Key == "dedup.window.ms" && config.MaybeValue() != "2592000000"
		if wrongLimit || wrongWindow {
			t.Errorf("%s = %q, want 30 days without a limit", config.Key, config.MaybeValue())
		}
	}
}

// Java shows the message of the record, and most other clients that of the batch.
func TestRejectionOfAMissingKeyNamesTheHeaders(t *testing.T) {
	client := startWithHeaderKeys(t)
	records := make([]byte, batch.HeaderSize)
	for i, header := range []string{"idempotency-key", "idempotency_key", "trace"} {
		r := kmsg.Record{OffsetDelta: int32(i), Headers: []kmsg.Header{{Key: header, Value: []byte("a")}}}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		records = r.AppendTo(records)
	}
	batch.PutHeader(records, 3, time.Now().UnixMilli())
	batch.SetCodec(records, 0)

	topics, err := kadm.NewClient(client).ListTopics(t.Context(), "payments")
	if err != nil {
		t.Fatal(err)
	}
	req := kmsg.NewPtrProduceRequest()
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: "payments", TopicID: topics["payments"].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}},
	}}

	// The first batch makes the partition start using keys, and so takes another path.
	for range 2 {
		resp, err := req.RequestWith(t.Context(), client)
		if err != nil {
			t.Fatal(err)
		}

		got := resp.Topics[0].Partitions[0]
		if got.ErrorCode != kerr.InvalidRecord.Code || len(got.ErrorRecords) == 0 || got.ErrorRecords[0].RelativeOffset != 1 {
			t.Fatalf("response = %+v, want INVALID_RECORD for record 1", got)
		}
		const want = `no value in a header "idempotency-key" (its headers: "idempotency_key")`
		for _, message := range []string{*got.ErrorMessage, *got.ErrorRecords[0].ErrorMessage} {
			if !strings.Contains(message, want) {
				t.Errorf("message = %q, want %q in it", message, want)
			}
		}
	}
}
