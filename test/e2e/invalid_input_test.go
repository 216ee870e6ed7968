//go:build integration

package e2e

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	codeCorrupt             = 2
	codeUnknownTopic        = 3
	codeInvalidTopicName    = 17
	codeRequiredAcks        = 21
	codeInvalidTimestamp    = 32
	codeUnsupportedVersion  = 35
	codeTopicExists         = 36
	codeInvalidConfig       = 40
	codeInvalidRequest      = 42
	codeTransactionalDenied = 53
	codeInvalidRecord       = 87
	codeUnknownTopicID      = 100
)

// put8, put16, put32 and put64 overwrite one field of a batch and recompute the checksum.
func put8(at int, v uint8) func([]byte) []byte {
	return func(b []byte) []byte { b[at] = v; rawclient.Seal(b); return b }
}

func put16(at int, v uint16) func([]byte) []byte {
	return func(b []byte) []byte { binary.BigEndian.PutUint16(b[at:], v); rawclient.Seal(b); return b }
}

func put32(at int, v uint32) func([]byte) []byte {
	return func(b []byte) []byte { binary.BigEndian.PutUint32(b[at:], v); rawclient.Seal(b); return b }
}

func put64(at int, v uint64) func([]byte) []byte {
	return func(b []byte) []byte { binary.BigEndian.PutUint64(b[at:], v); rawclient.Seal(b); return b }
}

// edits applies several edits in order.
func edits(all ...func([]byte) []byte) func([]byte) []byte {
	return func(b []byte) []byte {
		for _, edit := range all {
			b = edit(b)
		}
		return b
	}
}

const minus1 = 1<<64 - 1

// badBatch is an edit that invalidates an in-sequence batch of 3 records, with the expected error.
type badBatch struct {
	name string
	edit func([]byte) []byte
	code int16
}

// bomb returns a batch that decompresses to 130 MiB. Callers must not modify it.
var bomb = sync.OnceValue(func() []byte {
	return codectest.Codecs[1].Compress(rawclient.Plain(make([]byte, 130<<20)).Bytes())
})

var badBatches = []badBatch{
	{"null records", func([]byte) []byte { return nil }, codeInvalidRecord},
	{"empty records", func([]byte) []byte { return []byte{} }, codeInvalidRecord},
	{"one byte", func(b []byte) []byte { return b[:1] }, codeCorrupt},
	{"truncated inside the header", func(b []byte) []byte { return b[:rawclient.BatchHeaderSize-1] }, codeCorrupt},
	{"truncated after the header", func(b []byte) []byte { return b[:rawclient.BatchHeaderSize] }, codeCorrupt},
	{"truncated by one byte", func(b []byte) []byte { return b[:len(b)-1] }, codeCorrupt},
	{"magic 0", func(b []byte) []byte { b[rawclient.FieldMagic] = 0; return b }, codeInvalidRecord},
	{"magic 1", func(b []byte) []byte { b[rawclient.FieldMagic] = 1; return b }, codeInvalidRecord},
	{"magic 3", func(b []byte) []byte { b[rawclient.FieldMagic] = 3; return b }, codeInvalidRecord},
	{"magic 1 takes precedence over a wrong length", func(b []byte) []byte { b[rawclient.FieldMagic] = 1; return b[:20] }, codeInvalidRecord},
	{"length beyond the end", put32(rawclient.FieldBatchLength, 1<<20), codeCorrupt},
	{"length of 2 GiB", put32(rawclient.FieldBatchLength, 1<<31-1), codeCorrupt},
	{"length below the header", put32(rawclient.FieldBatchLength, 48), codeCorrupt},
	{"length 0", put32(rawclient.FieldBatchLength, 0), codeCorrupt},
	{"negative length", put32(rawclient.FieldBatchLength, minus1&0xffffffff), codeCorrupt},
	{"wrong checksum", func(b []byte) []byte { b[rawclient.FieldCRC]++; return b }, codeCorrupt},
	{"a flipped bit in the payload", func(b []byte) []byte { b[len(b)-3] ^= 4; return b }, codeCorrupt},
	{"a flipped bit in the sequence", func(b []byte) []byte { b[rawclient.FieldBaseSequence+3] ^= 1; return b }, codeCorrupt},
	{"trailing byte", func(b []byte) []byte { return append(b, 0) }, codeInvalidRecord},
	{"two batches", func(b []byte) []byte { return append(b, b...) }, codeInvalidRecord},
	{"base offset 5", func(b []byte) []byte { b[rawclient.FieldBaseOffset+7] = 5; return b }, codeInvalidRecord},
	{"base offset -1", func(b []byte) []byte { binary.BigEndian.PutUint64(b, minus1); return b }, codeInvalidRecord},
	{"count above delta + 1", put32(rawclient.FieldCount, 4), codeInvalidRecord},
	{"count below delta + 1", put32(rawclient.FieldCount, 2), codeInvalidRecord},
	{"count 0, delta -1", edits(put32(rawclient.FieldCount, 0), put32(rawclient.FieldLastOffsetDelta, minus1&0xffffffff)), codeInvalidRecord},
	{"count -1, delta -2", edits(put32(rawclient.FieldCount, minus1&0xffffffff), put32(rawclient.FieldLastOffsetDelta, 1<<32-2)), codeInvalidRecord},
	{"count wraps", edits(put32(rawclient.FieldCount, 1<<31), put32(rawclient.FieldLastOffsetDelta, 1<<31-1)), codeInvalidRecord},
	{"control batch", put16(rawclient.FieldAttributes, rawclient.AttributeControl), codeInvalidRecord},
	{"transactional batch", put16(rawclient.FieldAttributes, rawclient.AttributeTransactional), codeTransactionalDenied},
	{"claims log append time", put16(rawclient.FieldAttributes, rawclient.AttributeLogAppendTime), codeInvalidTimestamp},
	{"producer id without an epoch", put16(rawclient.FieldProducerEpoch, minus1&0xffff), codeInvalidRecord},
	{"producer id with a negative epoch", put16(rawclient.FieldProducerEpoch, 1<<15), codeInvalidRecord},
	{"producer id without a sequence", put32(rawclient.FieldBaseSequence, minus1&0xffffffff), codeInvalidRecord},
	{"producer id with a negative sequence", put32(rawclient.FieldBaseSequence, 1<<31), codeInvalidRecord},
	{"producer id -2", put64(rawclient.FieldProducerID, minus1-1), codeInvalidRecord},
	{"duplicate offset delta", put8(rawclient.BatchHeaderSize+3, 2), codeInvalidRecord},
	{"a record longer than the batch", put8(rawclient.BatchHeaderSize, 0x7e), codeInvalidRecord},
	{"a value longer than its record", put8(rawclient.BatchHeaderSize+5, 0x7e), codeInvalidRecord},
	{"codec set on uncompressed records", put16(rawclient.FieldAttributes, 1), codeInvalidRecord},
	{"invalid record, compressed", edits(put8(rawclient.BatchHeaderSize+3, 2), codectest.Codecs[1].Compress), codeInvalidRecord},
	{"missing record, compressed", edits(put32(rawclient.FieldCount, 4), put32(rawclient.FieldLastOffsetDelta, 3), codectest.Codecs[5].Compress), codeInvalidRecord},
	{"too large", func(b []byte) []byte {
		h, _ := batch.ParseHeader(b)
		id := h.Identity()
		return rawclient.Idempotent(id.ID, id.Epoch, id.First, make([]byte, maxMessageBytes), nil, nil).Bytes()
	}, codeTooLarge},
	{"decompression bomb", func([]byte) []byte { return bomb() }, codeInvalidRecord},
}

// Each invalid batch gets its error code and consumes no sequence or offset: the batch after it has
// a gap, and the intact batch is stored at the next offset. It is also rejected when it comes from
// an unknown producer.
func TestInvalidBatchesAreRejectedWithoutEffect(t *testing.T) {
	t.Parallel()
	p := newProducerOn(t, sharedBroker(t))

	for i, bad := range badBatches {
		sequence := batch.Sequence(3 * i)
		for _, intact := range [][]byte{p.sibling().bytes(0, 0, 3), p.bytes(0, sequence, 3)} {
			if a := p.expect(bad.name, bad.edit(intact), bad.code, noOffset); a.Text == "" {
				t.Errorf("%s: rejection has no error message", bad.name)
			}
		}

		p.rejected(0, sequence+3, 1, codeOutOfOrder)
		p.store(0, sequence, 3)
	}
	p.mustHold(t, p.c, 0)
}

func TestInvalidProduceRequestsAreRejected(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newTopic(t, c, 2)
	id := newProducerID(t, c)
	first, second := payloads("first", 3), payloads("second", 2)
	raw := rawclient.Idempotent(id, 0, 0, first...).Bytes()
	responses := func(req *kmsg.ProduceRequest) []kmsg.ProduceResponseTopicPartition {
		t.Helper()
		a, err := rawclient.Roundtrip[*kmsg.ProduceResponse](c, req)
		if err != nil {
			t.Fatal(err)
		}
		var partitions []kmsg.ProduceResponseTopicPartition
		for _, topic := range a.Topics {
			partitions = append(partitions, topic.Partitions...)
		}
		return partitions
	}
	rejected := func(name string, req *kmsg.ProduceRequest, code int16) {
		t.Helper()
		got := responses(req)
		if len(got) == 0 {
			t.Errorf("%s: response has no partitions", name)
		}
		for _, p := range got {
			if p.ErrorCode != code || p.BaseOffset != -1 {
				t.Errorf("%s: partition %d = code %d offset %d, want code %d offset -1", name, p.Partition, p.ErrorCode, p.BaseOffset, code)
			}
		}
	}
	request := func(version int16, topic rawclient.Topic, partition int32) *kmsg.ProduceRequest {
		return rawclient.ProduceRequest(version, topic, partition, raw)
	}
	rejected("unknown topic", request(9, rawclient.Topic{Name: "no-such-topic"}, 0), codeUnknownTopic)
	rejected("unknown partition", request(9, topic, 2), codeUnknownTopic)
	rejected("negative partition", request(9, topic, -1), codeUnknownTopic)
	rejected("unknown topic id", request(13, rawclient.Topic{ID: [16]byte{1, 2, 3}}, 0), codeUnknownTopicID)
	rejected("unknown partition of a topic id", request(13, topic, 7), codeUnknownTopic)
	for _, acks := range []int16{2, -2, 32767} {
		req := request(9, topic, 0)
		req.Acks = acks
		other := req.Topics[0].Partitions[0]
		other.Partition = 1
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, other)
		if got := responses(req); len(got) != 2 {
			t.Errorf("acks %d: response has %d partitions, want 2", acks, len(got))
		}
		rejected("acks", req, codeRequiredAcks)
	}
	transactional := request(9, topic, 0)
	transactional.TransactionID = kmsg.StringPtr("t")
	rejected("transactional id", transactional, codeTransactionalDenied)
	for version := int16(0); version < 3; version++ {
		rejected("version before 3", request(version, topic, 0), codeUnsupportedVersion)
	}

	// One partition's batch is too large; the other partition's batch is stored.
	req := request(9, topic, 1)
	large := req.Topics[0].Partitions[0]
	large.Partition = 0
	large.Records = rawclient.Idempotent(id, 0, 0, bytes.Repeat([]byte("x"), maxMessageBytes)).Bytes()
	req.Topics[0].Partitions = append(req.Topics[0].Partitions, large)
	got := responses(req)
	if len(got) != 2 || got[0].Partition != 1 || got[0].ErrorCode != 0 || got[0].BaseOffset != 0 {
		t.Errorf("valid batch next to an oversized one = %+v, want partition 1 stored at 0", got)
	}
	if len(got) != 2 || got[1].Partition != 0 || got[1].ErrorCode != codeTooLarge || got[1].BaseOffset != -1 {
		t.Errorf("oversized batch = %+v, want code %d", got, codeTooLarge)
	}

	// The rejected requests had no effect on either partition.
	mustStore(t, c, topic, raw, 0)
	mustStore(t, c, topic, rawclient.Idempotent(id, 0, 3, second...).Bytes(), 3)
	mustHoldAt(t, c, rawclient.FetchVersion, topic, 0, append(slices.Clone(first), second...))
	mustHoldAt(t, c, rawclient.FetchVersion, topic, 1, first)
}

// A batch may be exactly max.message.bytes long, header included.
func TestBatchSizeLimitIsInclusive(t *testing.T) {
	t.Parallel()
	c := dial(t, sharedBroker(t))
	topic := newTopic(t, c, 1)
	// lengths from 2^13 to 2^20 take 3 bytes
	overhead := len(rawclient.Plain(bytes.Repeat([]byte("x"), 1<<19)).Bytes()) - 1<<19
	largest := bytes.Repeat([]byte("x"), maxMessageBytes-overhead)
	mustStore(t, c, topic, rawclient.Plain(largest).Bytes(), 0)
	if a := produce(t, c, topic, rawclient.Plain(append(largest, 'x')).Bytes()); a.Code != codeTooLarge {
		t.Errorf("one byte above max.message.bytes: code = %d, want %d", a.Code, codeTooLarge)
	}
	mustHold(t, c, topic, [][]byte{largest})
}

// With acks=0 there is no response. An error closes the connection; a duplicate does not.
func TestAcksZeroClosesConnectionOnError(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	id := newProducerID(t, c)
	sendAcksZero := func(c *rawclient.Client, raw []byte) {
		t.Helper()
		req := rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, raw)
		req.Acks = 0
		if err := rawtest.SendOneWay(c, req); err != nil {
			t.Fatal(err)
		}
	}
	records := payloads("silent", 3)
	raw := rawclient.Idempotent(id, 0, 0, records...).Bytes()
	sendAcksZero(c, raw)
	sendAcksZero(c, raw) // a retry
	// The next response belongs to the next request, whose batch follows the acks=0 batch.
	more := payloads("acked", 1)
	mustStore(t, c, topic, rawclient.Idempotent(id, 0, 3, more...).Bytes(), 3)
	log := append(slices.Clone(records), more...)
	mustHold(t, c, topic, log)

	for name, bad := range map[string][]byte{
		"out of order": rawclient.Idempotent(id, 0, 9, more...).Bytes(),
		"bad checksum": func() []byte { b := slices.Clone(raw); b[rawclient.FieldCRC]++; return b }(),
		"no records":   nil,
	} {
		broken := dial(t, b)
		sendAcksZero(broken, bad)
		if err := broken.AwaitClose(); err != nil {
			t.Errorf("%s with acks=0: %v", name, err)
		}
	}
	mustHold(t, c, topic, log)
}

func TestInvalidTopicsAreRejected(t *testing.T) {
	t.Parallel()
	c := dial(t, sharedBroker(t))
	create := func(edit func(*kmsg.CreateTopicsRequestTopic)) (int16, string) {
		t.Helper()
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Version, req.TimeoutMillis = 7, 30_000
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = freshName(), 1, 1
		edit(&topic)
		req.Topics = append(req.Topics, topic)
		a, err := rawclient.Roundtrip[*kmsg.CreateTopicsResponse](c, req)
		if err != nil {
			t.Fatal(err)
		}
		if len(a.Topics) != 1 {
			t.Fatalf("response has %d topics, want 1", len(a.Topics))
		}
		if a.Topics[0].ErrorMessage == nil {
			return a.Topics[0].ErrorCode, ""
		}
		return a.Topics[0].ErrorCode, *a.Topics[0].ErrorMessage
	}
	badNames := []string{"", ".", "..", "a/b", "a b", "ä", "a\x00b", string(bytes.Repeat([]byte("n"), 250))}
	for _, name := range badNames {
		if code, _ := create(func(topic *kmsg.CreateTopicsRequestTopic) { topic.Topic = name }); code != codeInvalidTopicName {
			t.Errorf("create topic %.20q: code %d, want %d", name, code, codeInvalidTopicName)
		}
	}
	existing := newTopic(t, c, 1)
	if code, _ := create(func(topic *kmsg.CreateTopicsRequestTopic) { topic.Topic = existing.Name }); code != codeTopicExists {
		t.Errorf("create a topic twice: code %d, want %d", code, codeTopicExists)
	}
	code, text := create(func(topic *kmsg.CreateTopicsRequestTopic) {
		config := kmsg.NewCreateTopicsRequestTopicConfig()
		config.Name, config.Value = "cleanup.policy", kmsg.StringPtr("compress")
		topic.Configs = append(topic.Configs, config)
	})
	if code != codeInvalidConfig || text == "" {
		t.Errorf("create with an unsupported setting: code %d message %q, want code %d and a message", code, text, codeInvalidConfig)
	}

	// Auto-creation through Metadata validates names the same way.
	for _, name := range badNames[1:] {
		req := kmsg.NewPtrMetadataRequest()
		req.Version, req.AllowAutoTopicCreation = 12, true
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = &name
		req.Topics = append(req.Topics, topic)
		a, err := rawclient.Roundtrip[*kmsg.MetadataResponse](c, req)
		if err != nil {
			t.Fatal(err)
		}
		if len(a.Topics) != 1 || a.Topics[0].ErrorCode != codeInvalidTopicName {
			t.Errorf("metadata of %.20q: %+v, want code %d", name, a.Topics, codeInvalidTopicName)
		}
	}
}
