package e2e

import (
	"bytes"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for oversized batches that clients split endlessly or failed entirely; an
// idempotent producer reuses the rejected sequences for the pieces (Apache Kafka KAFKA-8350 and
// KAFKA-8202, confluentinc/librdkafka issue 488). The broker rejects without side effects, measures
// the compressed size, and applies the limit per partition.
func TestOversizedBatchCanBeSplitAndRetried(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{"message.max.bytes=10000"}})
	p := newProducerOn(t, b)
	fill := bytes.Repeat([]byte("x"), 1000)
	halves := [][]byte{fill, fill, fill, fill, fill}
	raw := func(sequence batch.Sequence, records ...[]byte) []byte {
		return rawclient.Idempotent(p.id, 0, sequence, records...).Bytes()
	}
	tooLarge := raw(0, slices.Repeat([][]byte{bytes.Repeat(fill, 2)}, 10)...)
	for range 2 {
		if a := produce(t, p.c, p.topic, tooLarge); a.Code != codeTooLarge || a.Base != noOffset {
			t.Fatalf("20 KB: code %d offset %d, want %d", a.Code, a.Base, codeTooLarge)
		}
		p.mustHold(t, p.c, 0)
	}
	for range 2 {
		mustStore(t, p.c, p.topic, raw(0, halves...), 0)
		mustStore(t, p.c, p.topic, raw(5, halves...), 5)
	}
	p.records = append(halves, halves...)

	// The limit applies to the compressed size; this batch decompresses to 1 MB.
	packed := codectest.Codecs[1].Compress(raw(10, slices.Repeat([][]byte{bytes.Repeat(fill, 100)}, 10)...))
	if len(packed) > 10_000 {
		t.Fatalf("the compressed batch has %d bytes", len(packed))
	}
	for range 2 {
		mustStore(t, p.c, p.topic, packed, 10)
	}
	// In a request for two partitions, only the oversized batch is rejected.
	topic := newTopic(t, p.c, 2)
	req := rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, tooLarge)
	other := req.Topics[0].Partitions[0]
	other.Partition, other.Records = 1, raw(0, halves...)
	req.Topics[0].Partitions = append(req.Topics[0].Partitions, other)
	resp, err := rawclient.Roundtrip[*kmsg.ProduceResponse](p.c, req)
	if err != nil {
		t.Fatal(err)
	}
	if got := resp.Topics[0].Partitions; len(got) != 2 || got[0].ErrorCode != codeTooLarge || got[1].ErrorCode != 0 || got[1].BaseOffset != 0 {
		t.Errorf("two partitions, one too large: %+v", got)
	}
}

// oversizedRecords starts a broker and returns five values, of which the second and fourth exceed
// its size limit, and the three that must be stored.
func oversizedRecords(t *testing.T) (b *brokerproc.Broker, values, stored [][]byte) {
	t.Helper()
	b = ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{"message.max.bytes=10000"}})
	values = [][]byte{[]byte("before"), bytes.Repeat([]byte("x"), 20_000), []byte("between"), bytes.Repeat([]byte("y"), 30_000), []byte("after")}
	stored = [][]byte{values[0], values[2], values[4]}
	return b, values, stored
}

// Oversized records between valid ones fail with an error, the others are stored once, and franz-go
// keeps producing.
func TestFranzSkipsOversizedRecords(t *testing.T) {
	t.Parallel()
	b, values, stored := oversizedRecords(t)
	c := dial(t, b)
	l := &expectedLog{topic: newTopic(t, c, 1), records: stored}
	client := newFranz(t, b, kgo.DefaultProduceTopic(l.topic.Name), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.StopProducerOnDataLossDetected())
	for i, v := range values {
		err := client.ProduceSync(t.Context(), &kgo.Record{Value: v}).FirstErr()
		if tooLarge := i%2 == 1; (err != nil) != tooLarge {
			t.Errorf("record %d of %d bytes: %v", i, len(v), err)
		}
	}
	l.mustHold(t, c, 0)
}
