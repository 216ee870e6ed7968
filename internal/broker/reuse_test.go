package broker_test

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// sequencedProducer sends batches of one record with the sequences that a test chooses.
type sequencedProducer struct {
	conflictClient
	topic string
	id    int64
	sends int64
}

// sequencedProducer stores the value 0 in partition 0, by which it waits for a leader.
func (c conflictClient) sequencedProducer(topic string) *sequencedProducer {
	c.want("first record", c.produce(topic, payment(0, "0", "0")), nil)

	id, _, err := c.as("User:admin").Kafka.ProducerID(c.t.Context())
	c.want("get a producer ID", err, nil)
	return &sequencedProducer{conflictClient: c, topic: topic, id: id}
}

// send sends a payment to partition 0 with its value as idempotency key. Each call has another
// timestamp.
func (p *sequencedProducer) send(sequence int32, value string) error {
	p.sends++
	r := kmsg.Record{TimestampDelta64: p.sends, Value: []byte(value), Headers: []kmsg.Header{{Key: "idempotency-key", Value: []byte(value)}}}
	r.Length = int32(len(r.AppendTo(nil)) - 1)
	now := time.Now().UnixMilli()
	kb := kmsg.RecordBatch{
		Magic: 2, NumRecords: 1, FirstTimestamp: now, MaxTimestamp: now + p.sends,
		ProducerID: p.id, FirstSequence: sequence, Records: r.AppendTo(nil),
	}
	data := kb.AppendTo(nil)
	batch.SetCodec(data, 0) // for the length and the CRC

	topics, err := p.Admin.ListTopics(p.t.Context(), p.topic)
	p.want("find the topic", err, nil)
	request := kmsg.NewPtrProduceRequest()
	request.Acks, request.TimeoutMillis = -1, 30000
	request.Topics = []kmsg.ProduceRequestTopic{{Topic: p.topic, TopicID: topics[p.topic].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: data}}}}

	// The metadata of the other nodes may not name the leader yet, so each node is tried.
	for node := range p.brokers {
		response, err := request.RequestWith(p.t.Context(), p.Kafka.Broker(node+1))
		p.want("produce", err, nil)
		if code := response.Topics[0].Partitions[0].ErrorCode; code != kerr.NotLeaderForPartition.Code {
			return kerr.ErrorForCode(code)
		}
	}
	return kerr.NotLeaderForPartition
}

func (c conflictClient) wantValues(topic, want string) {
	c.t.Helper()
	consumer := c.as("User:admin", kgo.ConsumeTopics(topic))
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()

	var values []string
	for ctx.Err() == nil {
		consumer.Kafka.PollFetches(ctx).EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	slices.Sort(values)
	if got := strings.Join(values, " "); got != want {
		c.t.Fatalf("values of %s = %q, want %q", topic, got, want)
	}
}

func TestPaymentsWithReusedSequencesAreStoredOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		for _, scope := range []string{"partition", "topic"} {
			c.create(scope, scope)
			c.want("original in another partition", c.produce(scope, payment(1, "x", "x")), nil)

			// As kafkajs does when responses are lost: a is sent again after b has taken its
			// sequence, and c then takes the sequence of that resend.
			p := c.sequencedProducer(scope)
			for _, s := range []struct {
				sequence int32
				value    string
			}{{0, "a"}, {0, "a"}, {0, "b"}, {0, "b"}, {1, "a"}, {1, "c"}, {1, "a"}, {2, "b"}, {2, "x"}, {3, "d"}} {
				c.want("send "+s.value, p.send(s.sequence, s.value), nil)
			}

			c.wantValues(scope, map[string]string{"partition": "0 a b c d x x", "topic": "0 a b c d x"}[scope])
			c.wantConflicts(scope, "")
		}
	})
}

// startWithOriginal returns a cluster and a producer that has stored the value a at sequence 0 of the
// topic plain, which has no idempotency keys.
func startWithOriginal(t *testing.T) (conflictClient, *sequencedProducer) {
	t.Helper()
	c := startConflictCluster(t)
	_, err := c.Admin.CreateTopic(t.Context(), 1, 3, map[string]*string{"cleanup.policy": new("delete")}, "plain")
	c.want("create", err, nil)
	p := c.sequencedProducer("plain")
	c.want("original", p.send(0, "a"), nil)
	return c, p
}

func TestReusedSequencesAreRejectedByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := startWithOriginal(t)
		c.want("other records by default", p.send(0, "b"), kerr.OutOfOrderSequenceNumber)
		c.want("retry", p.send(0, "a"), nil)

		c.want("alter", c.alter("plain", "producer.sequence.reuse", "acknowledge"), nil)
		time.Sleep(time.Second) // the other nodes learn of the change
		c.want("other records", p.send(0, "b"), nil)
		c.wantValues("plain", "0 a")
	})
}

func TestReusedSequencesAreRejectedAfterTheOriginalIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, p := startWithOriginal(t)
		time.Sleep(time.Second) // all nodes learn of the leader

		var all kadm.Offsets
		all.AddOffset("plain", 0, -1, -1)
		deleted, err := c.Admin.DeleteRecords(t.Context(), all)
		c.want("delete records", errors.Join(err, deleted.Error()), nil)
		time.Sleep(time.Minute) // the segment is removed

		c.want("other records", p.send(0, "b"), kerr.OutOfOrderSequenceNumber)
		c.want("retry", p.send(0, "a"), nil)
		c.wantValues("plain", "")
	})
}

func TestConflictsWithEqualCRCsAreKept(t *testing.T) {
	amount := func(n int) string {
		value := binary.BigEndian.AppendUint32(nil, uint32(n))
		return string(binary.LittleEndian.AppendUint32(value, crc32.Checksum(value, crc32.MakeTable(crc32.Castagnoli))))
	}

	synctest.Test(t, func(t *testing.T) {
		c := startConflictCluster(t)
		for scope, partitions := range map[string]int{"partition": 1, "topic": 3} {
			c.create(scope, scope)
			for n := range 21 {
				c.want("another amount", c.produce(scope, payment(int32(n%partitions), "invoice", amount(n))), nil)
				c.want("a duplicate", c.produce(scope, payment(int32(n%partitions), "invoice", amount(0))), nil)
			}

			page, err := c.page(adminapi.ConflictsArguments{Topic: scope})
			if err != nil || len(page.Conflicts) != 20 {
				t.Errorf("scope %s: %d conflicts, %v; want 20", scope, len(page.Conflicts), err)
			}
			c.wantValues(scope, amount(0))
		}
	})
}
