//go:build integration

package javaclient

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// compressionTypes are the values of compression.type, indexed by codec.
var compressionTypes = []string{"uncompressed", "gzip", "snappy", "lz4", "zstd"}

// fetchHeaders returns the error code of a fetch of partition 0, and the headers of its batches.
func fetchHeaders(t *testing.T, c *rawclient.Client, version int16, topic rawclient.Topic) (code int16, headers []batch.Header) {
	t.Helper()
	resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](c, rawclient.FetchRequest(version, topic, 0, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	p := resp.Topics[0].Partitions[0]
	for b := p.RecordBatches; len(b) > 0; {
		h, err := batch.CheckStored(b)
		if err != nil {
			t.Fatal(err)
		}
		headers, b = append(headers, h), b[h.Size:]
	}
	return p.ErrorCode, headers
}

// Whatever codec the Java producer uses, a topic stores its own, and both consumers read it.
func TestTopicCompressionType(t *testing.T) {
	b := startBroker(t, "compression.type=snappy")
	c := dial(t, b)
	var topics []rawclient.Topic
	for _, name := range compressionTypes {
		config := map[string]string{"compression.type": name, "compression.lz4.level": "17", "compression.zstd.level": "22"}
		if name == "snappy" {
			config = nil // the broker's default
		}
		topic, err := c.CreateReplicatedTopic(name, 1, 1, config)
		if err != nil {
			t.Fatal(err)
		}
		topics = append(topics, topic)
	}
	runJava(t, "ProduceCodecs.java", append([]string{b.Addr()}, compressionTypes...)...)
	var values [][]byte
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		for i := range 3000 {
			values = append(values, fmt.Appendf(nil, "%s payment %d", codec, i))
		}
	}
	want := hexLines(values)
	for codec, topic := range topics {
		_, headers := fetchHeaders(t, c, 12, topic)
		if len(headers) < 5 || slices.ContainsFunc(headers, func(h batch.Header) bool { return int(h.Codec()) != codec || h.ProducerID < 0 }) {
			t.Errorf("%s: stored %+v, want idempotent batches in codec %d", topic.Name, headers, codec)
		}
		if java, kcat := readWithJava(t, b.Addr(), topic.Name)[0], readWithKcat(t, b.Addr(), topic.Name, 0, len(values)); java != want || kcat != want {
			t.Errorf("%s: Java: %s; librdkafka: %s", topic.Name, outcome(java, want), outcome(kcat, want))
		}
	}
}

// The edge cases of compression.type and of the produce timeout get Apache Kafka's responses.
func TestProduceEdgeCasesMatchKafka(t *testing.T) {
	lib, err := downloadOnce()
	if err != nil {
		t.Fatal(err)
	}
	c, err := rawclient.Dial(apachekafka.StartForTest(t, lib), rawclient.Options{Timeout: waitTimeout})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	want, got := produceEdgeCases(t, c), produceEdgeCases(t, dial(t, startBroker(t)))
	for i := range want {
		t.Log(want[i])
		if got[i] != want[i] {
			t.Errorf("got %s, want %s", got[i], want[i])
		}
	}
}

// produceEdgeCases sends each case to a topic of its own, and describes the results.
func produceEdgeCases(t *testing.T, c *rawclient.Client) (results []string) {
	noise := make([]byte, 1920) // its batch has 1,990 bytes
	rand.NewChaCha8([32]byte{}).Read(noise)
	small, zeros := rawclient.Plain([]byte("a")).Bytes(), rawclient.Plain(make([]byte, 5000)).Bytes()
	gzip, zstd := kafkatest.Codec("gzip"), kafkatest.Codec("zstd")
	for i, x := range []struct {
		name, compression string
		records           []byte
		produce, fetch    int16
		timeout           int32
	}{
		{"too large before", "gzip", zeros, 9, 12, 30_000},
		{"too large after decompression", "uncompressed", gzip.Compress(zeros), 9, 12, 30_000},
		{"too large after compression", "gzip", rawclient.Plain(noise).Bytes(), 9, 12, 30_000},
		{"too large only in between", "lz4", gzip.Compress(zeros), 9, 12, 30_000},
		{"zstd topic, Produce v6", "zstd", small, 6, 12, 30_000},
		{"zstd batch, Produce v6", "gzip", zstd.Compress(small), 6, 12, 30_000},
		{"zstd topic, Fetch v9", "zstd", small, 9, 9, 30_000},
		{"zstd batch, Fetch v9", "producer", zstd.Compress(small), 9, 9, 30_000},
		{"timeout 0", "producer", small, 9, 12, 0},
		{"timeout -1", "producer", small, 9, 12, -1},
	} {
		topic, err := c.CreateReplicatedTopic(fmt.Sprint("t", i), 1, 1, map[string]string{"compression.type": x.compression, "max.message.bytes": "2000"})
		if err != nil {
			t.Fatal(err)
		}
		req := rawclient.ProduceRequest(x.produce, topic, 0, x.records)
		req.TimeoutMillis = x.timeout
		code := produceWhenReady(t, c, topic, req)
		fetchCode, headers := fetchHeaders(t, c, x.fetch, topic)
		var codecs []int8
		for _, h := range headers {
			codecs = append(codecs, h.Codec())
		}
		results = append(results, fmt.Sprintf("%s: produce code %d, fetch code %d, codecs %v", x.name, code, fetchCode, codecs))
	}
	return results
}

// produceWhenReady returns the error code of req. Kafka reports a topic as created before its
// partitions have leaders, and returns some produce errors without one.
func produceWhenReady(t *testing.T, c *rawclient.Client, topic rawclient.Topic, req *kmsg.ProduceRequest) int16 {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); <-time.After(20 * time.Millisecond) {
		if code, _ := fetchHeaders(t, c, 12, topic); code == 0 {
			break
		}
	}
	resp, err := rawclient.Roundtrip[*kmsg.ProduceResponse](c, req)
	if err != nil {
		t.Fatal(err)
	}
	return resp.Topics[0].Partitions[0].ErrorCode
}
