package producer

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/oncemqtest"
)

// keyedTopic is what a scriptedBroker says of every topic.
type keyedTopic struct {
	by, header string // empty as in Apache Kafka
	describe   int16  // the error code of DescribeConfigs
	metadata   int16  // the error code of Metadata
	scope      string
	partitions int
	id         byte
	end        int64 // the high watermark
}

func byHeader() keyedTopic { return keyedTopic{by: "header", header: "op", partitions: 1, id: 1} }

func (k *keyedTopic) fill(request kmsg.Request, response kmsg.Response) {
	switch response := response.(type) {
	case *kmsg.ApiVersionsResponse:
		for i, api := range response.ApiKeys {
			if api.ApiKey == kmsg.Produce.Int16() || api.ApiKey == kmsg.Metadata.Int16() {
				response.ApiKeys[i].MaxVersion = 13
			}
		}
		response.ApiKeys = append(response.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: kmsg.ListOffsets.Int16(), MaxVersion: 7})
	case *kmsg.MetadataResponse:
		for i := range response.Topics {
			topic := &response.Topics[i]
			topic.Topic, topic.TopicID, topic.Partitions = new("t"), [16]byte{k.id}, nil
			topic.ErrorCode = k.metadata
			for p := range int32(k.partitions) {
				topic.Partitions = append(topic.Partitions, kmsg.MetadataResponseTopicPartition{Partition: p})
			}
		}
	case *kmsg.DescribeConfigsResponse:
		response.Resources = []kmsg.DescribeConfigsResponseResource{{ErrorCode: k.describe}}
		if k.by != "" {
			response.Resources[0].Configs = []kmsg.DescribeConfigsResponseResourceConfig{
				{Name: "dedup.by", Value: &k.by}, {Name: "dedup.header", Value: &k.header}, {Name: "dedup.scope", Value: &k.scope},
			}
		}
	case *kmsg.ListOffsetsResponse:
		response.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: "t"}}
		for _, p := range request.(*kmsg.ListOffsetsRequest).Topics[0].Partitions {
			response.Topics[0].Partitions = append(response.Topics[0].Partitions, kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition, Offset: k.end})
		}
	}
}

func startKeyed(t *testing.T, topic keyedTopic, properties string, options ...Option) (*scriptedBroker, *Producer) {
	b := startScripted(t)
	b.keyed.Store(&topic)
	return b, open(t, b.addr(), eager+properties, options...)
}

// exchange sends r to topic t and acknowledges its batch, if there is one, with base.
func exchange(t *testing.T, b *scriptedBroker, p *Producer, r Record, base int64) (a attempt, stored Metadata, err error) {
	done := make(chan struct{})
	r.Topic = "t"
	p.SendAsync(t.Context(), r, func(m Metadata, sendErr error) {
		stored, err = m, sendErr
		close(done)
	})
	select {
	case a = <-b.attempts:
		a.storeAt(base)
		<-done
	case <-done:
	}
	return a, stored, err
}

func TestDuplicateIsClaimedOnlyWithProof(t *testing.T) {
	t.Parallel()
	const noOffset = -1 << 31
	type step struct {
		key       string
		base      int64
		duplicate bool
	}
	for properties, steps := range map[string][]step{
		"": {
			{key: "below the high watermark at the start", base: 9, duplicate: true},
			{key: "at it", base: 10},
			{key: "behind a gap", base: 15},
			{key: "this producer's own", base: 15, duplicate: true},
			{key: "negative", base: noOffset, duplicate: true},
			{key: "next", base: 16},
			{key: "late retry", base: -1},
			{key: "", base: noOffset, duplicate: true},
			{key: "", base: 3},
		},
		// A failover can lose such records, and reuse their offsets.
		"acks=1": {{key: "a", base: 20}, {key: "b", base: 10}, {key: "c", base: 9, duplicate: true}},
	} {
		topic := byHeader()
		topic.end = 10
		b, p := startKeyed(t, topic, properties)
		for i, s := range steps {
			a, stored, err := exchange(t, b, p, Record{IdempotencyKey: s.key}, s.base)
			if want := (Metadata{Topic: "t", Offset: max(s.base, -1), Duplicate: s.duplicate}); err != nil || stored != want {
				t.Errorf("%q, %+v: got %+v, %v", properties, s, stored, err)
			}
			if properties == "" && (int(a.FirstSequence) != i || a.ProducerEpoch != 0) {
				t.Errorf("%+v: sequence %d in epoch %d, want %d in 0", s, a.FirstSequence, a.ProducerEpoch, i)
			}
		}
		result := sendLater(t, p, "rejected")
		(<-b.attempts).respond(kerr.InvalidRecord)
		if err := <-result; properties == "" {
			wantOutcome(t, err, ErrNotStored, kerr.InvalidRecord)
		}
	}
}

// The settings and offsets of a deleted topic say nothing about the next topic of that name.
func TestViewOfRecreatedTopicIsNotUsed(t *testing.T) {
	t.Parallel()
	b, p := startKeyed(t, byHeader(), "")
	if _, _, err := exchange(t, b, p, Record{IdempotencyKey: "a"}, 100); err != nil {
		t.Fatal(err)
	}

	again := byHeader()
	again.id++
	b.keyed.Store(&again)
	p.mu.Lock()
	p.sender.updateTopic(p.sender.topics["t"], &kmsg.MetadataResponseTopic{TopicID: [16]byte{again.id}})
	p.mu.Unlock()

	_, _, err := exchange(t, b, p, Record{IdempotencyKey: "b"}, 0)
	wantOutcome(t, err, ErrNotStored, kerr.UnknownTopicID)

	a, stored, err := exchange(t, b, p, Record{IdempotencyKey: "b"}, 0)
	if err != nil || stored.Duplicate || a.ProducerEpoch == 0 {
		t.Errorf("got %+v, %v in epoch %d, want a new record in a new epoch", stored, err, a.ProducerEpoch)
	}
}

func TestIdempotencyKeySelectsThePartitionLast(t *testing.T) {
	t.Parallel()
	topic := byHeader()
	topic.partitions = 7
	b, p := startKeyed(t, topic, "")
	java := func(key string) int32 {
		return int32(kgo.StickyKeyPartitioner(nil).ForTopic("t").Partition(&kgo.Record{Key: []byte(key)}, topic.partitions))
	}
	for i := range 10 {
		key := fmt.Sprint("order-", i)
		for want, r := range map[int32]Record{
			java(key): {Headers: []Header{{"op", []byte("earlier")}}}, java("user"): {Key: []byte("user")}, 6: {Key: []byte("user"), Partition: new(int32(6))},
		} {
			r.IdempotencyKey = key
			a, stored, err := exchange(t, b, p, r, int64(i))
			if err != nil || stored.Partition != want || !bytes.HasSuffix(a.Records, fmt.Appendf(nil, "op%c%s", 2*len(key), key)) {
				t.Errorf("%+v: got %+v, %v and records %q, want partition %d and the key as the last header", r, stored, err, a.Records, want)
			}
		}
	}
}

func TestSendFailsIfTheKeyWouldBeIgnored(t *testing.T) {
	t.Parallel()
	b, p := startKeyed(t, byHeader(), "")
	for want, topic := range map[string]keyedTopic{
		"Apache Kafka":         {},
		"--idempotency-keys`":  {by: "none", header: "op"},
		"has dedup.by=content": {by: "content", header: "op"},
		"does not exist":       {describe: kerr.UnknownTopicOrPartition.Code},
		"DESCRIBE_CONFIGS":     {describe: kerr.TopicAuthorizationFailed.Code},
	} {
		b.keyed.Store(&topic)
		_, _, err := exchange(t, b, p, Record{IdempotencyKey: "a"}, 0)
		if wantOutcome(t, err, ErrNotStored, ErrKeyIgnored); !strings.Contains(err.Error(), want) || errors.Is(err, ErrAuthorization) != (want == "DESCRIBE_CONFIGS") {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
	b.keyed.Store(new(byHeader()))
	if _, _, err := exchange(t, b, p, Record{IdempotencyKey: "a"}, 0); err != nil {
		t.Errorf("after the topic was corrected: %v", err)
	}
}

func TestProducerFollowsChangesOfTheTopic(t *testing.T) {
	t.Parallel()
	resized := make(chan int, 1)
	b, p := startKeyed(t, byHeader(), "metadata.max.age.ms=10",
		Option(producerconfig.NewOption(func(o *producerconfig.Options) { o.OnResize = func(n int) { resized <- n } })))
	sendUntil := func(topic keyedTopic, done func(attempt, error) bool) {
		b.keyed.Store(&topic)
		for {
			a, _, err := exchange(t, b, p, Record{IdempotencyKey: "a"}, 0)
			if done(a, err) {
				return
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	topic := byHeader()
	sendUntil(topic, func(_ attempt, err error) bool { return err == nil })
	topic.header = "renamed"
	sendUntil(topic, func(a attempt, _ error) bool { return bytes.Contains(a.Records, []byte("renamed")) })
	topic.partitions = 2
	sendUntil(topic, func(attempt, error) bool { return len(resized) > 0 })
	topic.by = "none"
	sendUntil(topic, func(_ attempt, err error) bool { return errors.Is(err, ErrKeyIgnored) })
}

// Settings that cannot be confirmed are not relied on for ever.
func TestSendWaitsForStaleSettings(t *testing.T) {
	t.Parallel()
	b, p := startKeyed(t, byHeader(), "metadata.max.age.ms=10;max.block.ms=100")
	topic := byHeader()
	for stored := false; ; {
		_, _, err := exchange(t, b, p, Record{IdempotencyKey: "a"}, 0)
		if err != nil && stored {
			wantOutcome(t, err, ErrNotStored, ErrTimeout)
			return
		}
		if err == nil && !stored {
			stored, topic.describe = true, kerr.RequestTimedOut.Code
			b.keyed.Store(&topic)
		}
	}
}

// Two producers race through the same keys on a real broker, which loses responses.
func TestRacingProducersStoreEachKeyOnce(t *testing.T) {
	t.Parallel()
	const keys = 300
	cluster := oncemqtest.Start(t)
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(cluster.Addrs()...))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	if _, err := admin.CreateTopic(t.Context(), 3, 1, map[string]*string{"dedup.by": new("header")}, "t"); err != nil {
		t.Fatal(err)
	}
	var duplicates, others [keys]atomic.Int32
	sendAll := func() {
		p := open(t, cluster.BootstrapServers(), eager+"batch.size=512")
		cluster.DropNextProduceResponse()
		for i := range keys {
			p.SendAsync(t.Context(), Record{Topic: "t", Value: fmt.Append(nil, i), IdempotencyKey: fmt.Sprint(i)}, func(m Metadata, err error) {
				switch {
				case err != nil:
					t.Error(err)
				case m.Duplicate:
					duplicates[i].Add(1)
				default:
					others[i].Add(1)
				}
			})
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
	var racing sync.WaitGroup
	racing.Go(sendAll)
	racing.Go(sendAll)
	racing.Wait()
	sendAll()
	stored := make(map[string]int)
	for _, r := range cluster.Records("t") {
		stored[string(r.Value)]++
	}
	told := 0
	for i := range keys {
		// The send that stored the record is never called a duplicate.
		if told += int(duplicates[i].Load()); stored[fmt.Sprint(i)] != 1 || others[i].Load() == 0 {
			t.Errorf("key %d: stored %d times, %d of 3 sends are duplicates", i, stored[fmt.Sprint(i)], duplicates[i].Load())
		}
	}
	if told == 0 {
		t.Error("no duplicate was told")
	}
}
