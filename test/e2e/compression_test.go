//go:build integration

package e2e

import (
	"bytes"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// setCompression replaces a topic's configs with a compression.type and a limit of 4,000 bytes.
func setCompression(t *testing.T, c *rawclient.Client, topic rawclient.Topic, codec string) {
	t.Helper()
	req := kmsg.NewPtrAlterConfigsRequest()
	req.Resources = []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic.Name,
		Configs: []kmsg.AlterConfigsRequestResourceConfig{
			{Name: "compression.type", Value: &codec}, {Name: "max.message.bytes", Value: kmsg.StringPtr("4000")},
		},
	}}
	if resp, err := rawclient.Roundtrip[*kmsg.AlterConfigsResponse](c, req); err != nil || resp.Resources[0].ErrorCode != 0 {
		t.Fatalf("set compression.type=%s: %+v, %v", codec, resp, err)
	}
}

// A retry gets its original's offset whatever compression.type has become, even if a new batch like
// it would be too large.
func TestRetryIsDeduplicatedAcrossCompressionTypes(t *testing.T) {
	c := dial(t, sharedBroker(t))
	topic, id := newTopic(t, c, 1), newProducerID(t, c)
	large := func(sequence batch.Sequence) []byte {
		return kafkatest.Codec("gzip").Compress(rawclient.Idempotent(id, 0, sequence, bytes.Repeat([]byte("payment "), 1000)).Bytes())
	}
	for i, codec := range []string{"zstd", "producer", "lz4", "snappy"} {
		setCompression(t, c, topic, codec)
		for sequence := range i + 1 { // the retries, then a new batch
			mustStore(t, c, topic, large(batch.Sequence(sequence)), batch.Offset(sequence))
		}
	}
	setCompression(t, c, topic, "uncompressed")
	mustStore(t, c, topic, large(3), 3)
	if result := produce(t, c, topic, large(4)); result.Code != 10 {
		t.Errorf("batch that expands beyond max.message.bytes = %+v, want code 10", result)
	}
	mustStore(t, c, topic, kafkatest.Codec("lz4").Compress(rawclient.Idempotent(id, 0, 4, []byte("small")).Bytes()), 4)

	resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](c, rawclient.FetchRequest(12, topic, 0, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	var codecs []int8
	for b := resp.Topics[0].Partitions[0].RecordBatches; len(b) > 0; {
		h, err := batch.CheckStored(b)
		if err != nil {
			t.Fatal(err)
		}
		codecs, b = append(codecs, h.Codec()), b[h.Size:]
	}
	if want := []int8{4, 1, 3, 2, 0}; !slices.Equal(codecs, want) {
		t.Errorf("stored codecs = %v, want %v", codecs, want)
	}
}

// Old logs have formats that are rejected as new batches. The retry of such a batch must not
// be told that it was not stored.
func TestUnreadableFormatIsRejectedUnlessStored(t *testing.T) {
	c := dial(t, sharedBroker(t))
	topic, id := newTopic(t, c, 1), newProducerID(t, c)
	variants := codectest.Variants()
	linked := variants[slices.IndexFunc(variants, func(v codectest.Variant) bool { return v.Name == "lz4: linked blocks" })]
	raw := rawclient.Idempotent(id, 0, 0, linked.Values...).Bytes()
	if result := produce(t, c, topic, linked.Compress(raw)); result.Code != 87 {
		t.Errorf("new batch = %+v, want code 87", result)
	}
	mustStore(t, c, topic, raw, 0)
	mustStore(t, c, topic, linked.Compress(raw), 0)
	mustHold(t, c, topic, linked.Values)
}
