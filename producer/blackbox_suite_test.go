package producer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

func TestBehaviorOnOnceMQ(t *testing.T) {
	t.Parallel()
	runSuite(t, func(t *testing.T, settings ...string) string {
		var options []oncemqtest.Option
		for _, setting := range settings {
			name, value, _ := strings.Cut(setting, "=")
			options = append(options, oncemqtest.Setting(name, value))
		}
		return oncemqtest.Start(t, options...).BootstrapServers()
	})
}

// runSuite tests what the producer does on any Kafka-compatible broker. start starts one broker with
// NAME=VALUE settings and returns its address.
func runSuite(t *testing.T, start func(t *testing.T, settings ...string) string) {
	type suite map[string]func(*testing.T, *testTopic)
	run := func(name string, tests suite, settings ...string) {
		t.Run(name, func(t *testing.T) {
			bootstrap := start(t, settings...)
			for name, test := range tests {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					test(t, nameTopic(t, bootstrap))
				})
			}
		})
	}
	run("defaults", suite{
		"acks":               suiteAcks,
		"async_order":        suiteAsyncOrder,
		"auto_creation":      suiteAutoCreation,
		"compression":        suiteCompression,
		"deleted_topic":      suiteDeletedTopic,
		"explicit_partition": suiteExplicitPartition,
		"fields":             suiteFields,
		"flush_and_close":    suiteFlushAndClose,
		"future_timestamp":   suiteFutureTimestamp,
		"ignored_key":        suiteIgnoredKey,
		"invalid_topic":      suiteInvalidTopic,
		"lost_response":      suiteLostResponse,
		"new_after_in_doubt": suiteNewRecordAfterInDoubt,
		"oversized":          suiteOversized,
	})
	run("no_auto_creation", suite{"missing_topic": suiteMissingTopic, "recreated_topic": suiteRecreatedTopic},
		"auto.create.topics.enable=false")
	run("short_expiry", suite{"expired_producer": suiteExpiredProducer},
		"producer.id.expiration.ms=300", "producer.id.expiration.check.interval.ms=50")
}

func (tt *testTopic) record(value string) producer.Record {
	return producer.Record{Topic: tt.name, Value: []byte(value)}
}

// mustSend sends a value to a topic with one partition, and checks its offset.
func (tt *testTopic) mustSend(p *producer.Producer, value string, offset int64) {
	tt.t.Helper()
	got, err := p.Send(hangContext(tt.t), tt.record(value))
	if err != nil || got.Topic != tt.name || got.Partition != 0 || got.Offset != offset {
		tt.t.Fatalf("Send(%.20q) = %+v, %v, want offset %d of partition 0", value, got, err, offset)
	}
}

// wantValues checks the values of partition 0.
func (tt *testTopic) wantValues(want ...string) {
	tt.t.Helper()
	var got []string
	for _, r := range tt.read()[0] {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, want) {
		tt.t.Errorf("log = %.20q, want %.20q", got, want)
	}
}

// mustReject sends a record that must fail as not stored, with the code of cause.
func mustReject(t *testing.T, p *producer.Producer, r producer.Record, cause *kerr.Error) error {
	t.Helper()
	got, err := p.Send(hangContext(t), r)
	failure, ok := errors.AsType[*producer.SendError](err)
	if !ok || !errors.Is(err, producer.ErrNotStored) || failure.Code != cause.Code || got.Offset != -1 {
		t.Fatalf("Send = %+v, %v, want ErrNotStored with the code of %s", got, err, cause.Message)
	}
	return err
}

// A record with an idempotency key neither creates a topic, nor goes to one without keys.
func suiteIgnoredKey(t *testing.T, topic *testTopic) {
	p, r := newProducer(t, topic.bootstrap), topic.record("keyed")
	r.IdempotencyKey = "a"
	if err := mustReject(t, p, r, kerr.UnknownTopicOrPartition); !errors.Is(err, producer.ErrKeyIgnored) {
		t.Errorf("missing topic: error = %v, want ErrKeyIgnored", err)
	}
	if _, err := p.LookupKey(hangContext(t), r.Topic, "a"); !errors.Is(err, producer.ErrKeyIgnored) {
		t.Errorf("lookup in a missing topic: error = %v, want ErrKeyIgnored", err)
	}
	topic.create(1) // fails if the topic exists
	if _, err := p.Send(hangContext(t), r); !errors.Is(err, producer.ErrKeyIgnored) {
		t.Errorf("topic without keys: error = %v, want ErrKeyIgnored", err)
	}
	topic.mustSend(p, "plain", 0)
	want := producer.ErrKeyIgnored
	if strings.Contains(t.Name(), "ApacheKafka") {
		want = errors.ErrUnsupported
	}
	if _, err := p.LookupKey(hangContext(t), r.Topic, "a"); !errors.Is(err, want) {
		t.Errorf("lookup in a topic without keys: error = %v, want %v", err, want)
	}
}

func suiteAcks(t *testing.T, topic *testTopic) {
	topic.create(1)
	topic.mustSend(newProducer(t, topic.bootstrap), "default", 0)
	topic.mustSend(newProducer(t, topic.bootstrap, "acks=all"), "all", 1)
	topic.mustSend(newProducer(t, topic.bootstrap, "acks=1"), "1", 2)
	topic.mustSend(newProducer(t, topic.bootstrap, "acks=0"), "0", -1)
	retryUntilNil(t, "wait for the unacknowledged record", func(context.Context) error {
		if end := topic.endOffsets()[0].Offset; end < 4 {
			return fmt.Errorf("end offset = %d, want 4", end)
		}
		return nil
	})
	topic.wantValues("default", "all", "1", "0")
	for offset, r := range topic.read()[0] {
		if got, want := r.ProducerID >= 0, offset < 2; got != want {
			t.Errorf("acks=%s: idempotent = %t, want %t", r.Value, got, want)
		}
	}
}

// Every hundredth record is above batch.size, and all records share one slice for their values.
func suiteAsyncOrder(t *testing.T, topic *testTopic) {
	const records, keys = 1000, 7
	topic.create(3)
	p := newProducer(t, topic.bootstrap, "batch.size=1000")
	acknowledged := map[int32][]string{}
	ctx := hangContext(t)
	var value []byte
	for i := range records {
		if value = fmt.Appendf(value[:0], "%04d", i); i%100 == 50 {
			value = append(value, make([]byte, 2000)...)
		}
		sent := string(value)
		p.SendAsync(ctx, producer.Record{Topic: topic.name, Key: fmt.Append(nil, i%keys), Value: value}, func(m producer.Metadata, err error) {
			if want := int64(len(acknowledged[m.Partition])); err != nil || m.Offset != want {
				t.Errorf("record %d: result = %+v, %v, want offset %d", i, m, err, want)
			}
			acknowledged[m.Partition] = append(acknowledged[m.Partition], sent)
		})
	}
	if err := p.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	stored, count := map[int32][]string{}, 0
	for partition, log := range topic.read() {
		for _, r := range log {
			stored[partition] = append(stored[partition], string(r.Value))
		}
		if count += len(log); !slices.IsSorted(stored[partition]) {
			t.Errorf("partition %d is out of order: %.4q", partition, stored[partition])
		}
	}
	if count != records || len(stored) != 3 || !reflect.DeepEqual(stored, acknowledged) {
		t.Errorf("stored = %.4v, acknowledged = %.4v, want the same %d records in 3 partitions", stored, acknowledged, records)
	}
}

func suiteAutoCreation(t *testing.T, topic *testTopic) {
	topic.mustSend(newProducer(t, topic.bootstrap), "first", 0)
	topic.wantValues("first")
}

func suiteCompression(t *testing.T, topic *testTopic) {
	topic.create(1)
	codecs := []string{"none", "gzip", "snappy", "lz4", "zstd"} // in the order of their IDs
	var values []string
	for offset, codec := range codecs {
		values = append(values, strings.Repeat(codec, 1000))
		topic.mustSend(newProducer(t, topic.bootstrap, "compression.type="+codec), values[offset], int64(offset))
	}
	topic.wantValues(values...)
	for id, r := range topic.read()[0] {
		if got := int(r.Attrs.CompressionType()); got != id {
			t.Errorf("compression.type=%s: stored codec = %d, want %d", codecs[id], got, id)
		}
	}
}

func suiteExplicitPartition(t *testing.T, topic *testTopic) {
	topic.create(3)
	p := newProducer(t, topic.bootstrap)
	r := producer.Record{Topic: topic.name, Key: []byte("same key"), Partition: new(int32(3))}
	_ = mustReject(t, p, r, kerr.UnknownTopicOrPartition)
	for partition := range int32(3) {
		r.Partition, r.Value = &partition, []byte{byte(partition)}
		if got, err := p.Send(hangContext(t), r); err != nil || got.Partition != partition || got.Offset != 0 {
			t.Fatalf("Send = %+v, %v, want offset 0 of partition %d", got, err, partition)
		}
		if log := topic.read()[partition]; len(log) != 1 || !bytes.Equal(log[0].Value, r.Value) {
			t.Errorf("partition %d = %+v, want only the value %v", partition, log, r.Value)
		}
	}
}

// Nil and empty slices stay distinct, and an old timestamp does not count as a delivery timeout.
func suiteFields(t *testing.T, topic *testTopic) {
	topic.create(1, "retention.ms=-1")
	p := newProducer(t, topic.bootstrap)
	empty, text := []byte{}, []byte("größe\x00\xff")
	records := []producer.Record{
		{},
		{Key: empty},
		{Value: empty},
		{Key: text, Value: text, Timestamp: time.UnixMilli(1_000_000_000_123).Add(999 * time.Microsecond)},
		{Timestamp: time.UnixMilli(0)},
		{Headers: []producer.Header{{Key: "b", Value: text}, {Key: "a"}, {Key: "b", Value: empty}, {Key: "", Value: text}}},
	}
	before := time.Now().Truncate(time.Millisecond)
	for i := range records {
		records[i].Topic = topic.name
		p.SendAsync(hangContext(t), records[i], nil)
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	log := topic.read()[0]
	if len(log) != len(records) {
		t.Fatalf("%d records are stored, want %d", len(log), len(records))
	}
	for i, want := range records {
		got := producer.Record{Topic: log[i].Topic, Key: log[i].Key, Value: log[i].Value, Timestamp: want.Timestamp}
		for _, h := range log[i].Headers {
			got.Headers = append(got.Headers, producer.Header(h))
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("record %d = %#v, want %#v", i, got, want)
		}
		earliest, latest := want.Timestamp.Truncate(time.Millisecond), want.Timestamp
		if want.Timestamp.IsZero() {
			earliest, latest = before, time.Now()
		}
		if at := log[i].Timestamp; at.Before(earliest) || at.After(latest) {
			t.Errorf("record %d: timestamp = %v, want %v to %v", i, at, earliest, latest)
		}
	}
}

// linger.ms is too long for the test to end unless Flush and Close override it.
func suiteFlushAndClose(t *testing.T, topic *testTopic) {
	topic.create(1)
	p, ctx := newProducer(t, topic.bootstrap, "linger.ms=60000"), hangContext(t)
	p.SendAsync(ctx, topic.record("flushed"), nil)
	topic.wantValues()
	soon, cancel := context.WithTimeout(ctx, 50*time.Second)
	defer cancel()
	if err := p.Flush(soon); err != nil {
		t.Fatal(err)
	}
	topic.wantValues("flushed")
	p.SendAsync(ctx, topic.record("closed"), nil)
	if err := p.Shutdown(soon); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Send(ctx, topic.record("late")); !errors.Is(err, producer.ErrClosed) || !errors.Is(err, producer.ErrNotStored) {
		t.Errorf("Send after Shutdown = %v, want ErrClosed and ErrNotStored", err)
	}
	if err := p.Close(); err != nil {
		t.Errorf("Close after Shutdown = %v, want nil", err)
	}
	topic.wantValues("flushed", "closed")
}

func suiteFutureTimestamp(t *testing.T, topic *testTopic) {
	topic.create(1)
	p := newProducer(t, topic.bootstrap)
	topic.mustSend(p, "before", 0)
	_ = mustReject(t, p, producer.Record{Topic: topic.name, Timestamp: time.Now().AddDate(1, 0, 0)}, kerr.InvalidTimestamp)
	topic.mustSend(p, "after", 1)
	topic.wantValues("before", "after")
}

func suiteInvalidTopic(t *testing.T, topic *testTopic) {
	topic.create(1)
	p := newProducer(t, topic.bootstrap)
	for _, name := range []string{"a b", "a/b", "..", "größe", strings.Repeat("a", 250)} {
		_ = mustReject(t, p, producer.Record{Topic: name}, kerr.InvalidTopicException)
	}
	topic.mustSend(p, "valid", 0)
}

func suiteOversized(t *testing.T, topic *testTopic) {
	topic.create(1, "max.message.bytes=5000")
	p := newProducer(t, topic.bootstrap, "max.request.size=10000")
	fits, aboveTopicLimit := strings.Repeat("a", 4900), topic.record(strings.Repeat("b", 5001))
	topic.mustSend(p, fits, 0)
	if err := mustReject(t, p, topic.record(strings.Repeat("c", 10001)), kerr.MessageTooLarge); !strings.Contains(err.Error(), "max.request.size") {
		t.Errorf("error = %v, want one that names max.request.size", err)
	}
	_ = mustReject(t, p, aboveTopicLimit, kerr.MessageTooLarge)

	// The oversized record fails alone, and the others are not batched beyond the topic's limit.
	for _, r := range []producer.Record{topic.record(fits), aboveTopicLimit, topic.record(fits), topic.record(fits)} {
		p.SendAsync(hangContext(t), r, nil)
	}
	if err := p.Flush(hangContext(t)); !errors.Is(err, producer.ErrNotStored) {
		t.Errorf("Flush = %v, want ErrNotStored", err)
	}
	topic.wantValues(fits, fits, fits, fits)
}

func suiteLostResponse(t *testing.T, topic *testTopic) {
	topic.create(1)
	proxy := startLossyProxy(t, faultproxy.Options{Broker: topic.bootstrap})
	proxy.drops.Store(2)
	topic.mustSend(newProducer(t, proxy.Addr()), "once", 0)
	proxy.drops.Store(2)
	topic.mustSend(newProducer(t, proxy.Addr(), "enable.idempotence=false"), "thrice", 3)
	topic.wantValues("once", "thrice", "thrice", "thrice")
}

// If a new record reused the sequence of one that failed in doubt, the broker would acknowledge it
// as a duplicate without storing it.
func suiteNewRecordAfterInDoubt(t *testing.T, topic *testTopic) {
	topic.create(1)
	proxy := startLossyProxy(t, faultproxy.Options{Broker: topic.bootstrap})
	p := newProducer(t, proxy.Addr(), "retries=2")
	topic.mustSend(p, "before", 0)
	proxy.drops.Store(1000)
	if _, err := p.Send(hangContext(t), topic.record("in doubt")); !errors.Is(err, producer.ErrInDoubt) {
		t.Fatalf("Send without responses = %v, want ErrInDoubt", err)
	}
	proxy.drops.Store(0)
	topic.mustSend(p, "after", 2)
	topic.wantValues("before", "in doubt", "after")
}

func suiteMissingTopic(t *testing.T, topic *testTopic) {
	p := newProducer(t, topic.bootstrap, "max.block.ms=200")
	retryUntilNil(t, "send until the broker has responded in time", func(ctx context.Context) error {
		_, err := p.Send(ctx, topic.record("early"))
		if !errors.Is(err, producer.ErrTimeout) || !errors.Is(err, producer.ErrNotStored) {
			t.Fatalf("Send = %v, want ErrTimeout and ErrNotStored", err)
		}
		if errors.Is(err, kerr.UnknownTopicOrPartition) {
			return nil
		}
		return err
	})
	topic.create(1)
	retryUntilNil(t, "send to the new topic", func(ctx context.Context) error {
		_, err := p.Send(ctx, topic.record("late"))
		return err
	})
	topic.wantValues("late")
}

func suiteRecreatedTopic(t *testing.T, topic *testTopic) {
	topic.create(1)
	p := newProducer(t, topic.bootstrap)
	topic.mustSend(p, "old", 0)
	topic.delete()
	topic.create(1)
	topic.mustRecover(p)
}

func suiteDeletedTopic(t *testing.T, topic *testTopic) {
	p := newProducer(t, topic.bootstrap)
	topic.mustSend(p, "old", 0)
	topic.delete()
	topic.mustRecover(p)
}

// mustRecover checks that p can send to a new topic with the name of a deleted one. The first record
// may fail, because it is addressed to the old topic's ID.
func (tt *testTopic) mustRecover(p *producer.Producer) {
	tt.t.Helper()
	if _, err := p.Send(hangContext(tt.t), tt.record("new")); err != nil {
		if !errors.Is(err, producer.ErrNotStored) {
			tt.t.Fatalf("first Send after the deletion = %v, want nil or ErrNotStored", err)
		}
		tt.mustSend(p, "new", 0)
	}
	tt.wantValues("new")
}

func suiteExpiredProducer(t *testing.T, topic *testTopic) {
	topic.create(1)
	p := newProducer(t, topic.bootstrap)
	topic.mustSend(p, "before", 0)
	retryUntilNil(t, "wait until the producer expires", func(ctx context.Context) error {
		described, err := topic.admin.DescribeProducers(ctx, kadm.TopicsSet{topic.name: {0: {}}})
		if state, ok := described[topic.name].Partitions[0]; !ok || state.Err != nil || len(state.ActiveProducers) > 0 {
			return errors.Join(err, fmt.Errorf("producer state = %+v", state))
		}
		return nil
	})
	topic.mustSend(p, "after", 1)
	topic.wantValues("before", "after")
}
