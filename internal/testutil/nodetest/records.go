package nodetest

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security"
)

// Acks receives the results of submissions. It needs a buffer for each of them.
type Acks chan partition.Ack

// ReleaseBuffer does nothing, because tests do not reuse their batches.
func (Acks) ReleaseBuffer() {}

// Done delivers a result.
func (d Acks) Done(a partition.Ack) { d <- a }

// Await waits up to a minute for a result.
func Await(t testing.TB, d Acks) partition.Ack {
	t.Helper()
	select {
	case a := <-d:
		return a
	case <-time.After(time.Minute):
		t.Error("no response within a minute")
		return partition.Ack{Err: raftgroup.ErrStopped}
	}
}

// ProducerID returns a new producer ID for an anonymous client.
func ProducerID(t testing.TB, n *Node) batch.ProducerID {
	t.Helper()
	id, err := n.ProducerIDFor(t.Context(), security.Anonymous)
	MustSucceed(t, err)
	return id
}

// Text16KiB is the text of a large batch.
var Text16KiB = strings.Repeat("0123456789abcdef", 1<<10)

// Submission returns a single-record batch with the current time. d receives its result.
func Submission(t testing.TB, id batch.ProducerID, sequence batch.Sequence, d Acks) *partition.Submission {
	t.Helper()
	return SubmissionOf(t, id, sequence, d, "record")
}

// SubmissionOf is Submission with text in place of the record's bytes.
func SubmissionOf(
	t testing.TB, id batch.ProducerID, sequence batch.Sequence, d Acks, text string,
) *partition.Submission {
	t.Helper()
	b := append(make([]byte, batch.HeaderSize), text...)
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	b[16] = 2
	binary.BigEndian.PutUint64(b[27:], uint64(time.Now().UnixMilli()))
	binary.BigEndian.PutUint64(b[35:], uint64(time.Now().UnixMilli()))
	binary.BigEndian.PutUint64(b[43:], uint64(id))
	binary.BigEndian.PutUint32(b[53:], uint32(sequence))
	binary.BigEndian.PutUint32(b[57:], 1)
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	h, fault := batch.CheckProduce(b)
	if fault != batch.FaultNone {
		t.Fatal(fault)
	}
	return &partition.Submission{Batch: b, Header: h, Done: d}
}

// KeyedBatch returns a batch with one record for each number, which is its record key.
func KeyedBatch(numbers ...int) []byte {
	b := make([]byte, batch.HeaderSize)
	for i, number := range numbers {
		r := kmsg.Record{OffsetDelta: int32(i), Key: fmt.Append(nil, number)}
		body := r.AppendTo(nil)[1:] // without the length 0
		b = append(binary.AppendVarint(b, int64(len(body))), body...)
	}

	batch.PutHeader(b, int32(len(numbers)), time.Now().UnixMilli())
	return b
}

// Numbers returns the numbers from first to next-1.
func Numbers(first, next int) (all []int) {
	for number := first; number < next; number++ {
		all = append(all, number)
	}
	return all
}

// Submit submits a batch to n's replica of partition 0, without waiting for the result.
func Submit(t testing.TB, n *Node, topic *metadata.Topic, s *partition.Submission) {
	t.Helper()
	p, ok := n.Partition(topic.ID, 0)
	if !ok {
		t.Fatalf("topic %s has no partition 0 here", topic.Name)
	}
	MustSucceed(t, p.Submit(s))
}

// SubmitTo submits a batch to a partition's replica on a node, and returns where its result
// arrives.
func (c *Cluster) SubmitTo(id int32, topic *metadata.Topic, index int32, b []byte, writer *txn.Writer) Acks {
	c.T.Helper()
	p, open := c.Node(id).Partition(topic.ID, index)
	header, valid := batch.ParseHeader(b)
	if !open || !valid {
		c.T.Fatalf("replica is open: %t, batch is valid: %t", open, valid)
	}

	result := make(Acks, 1)
	s := &partition.Submission{Batch: b, Header: header, Transaction: writer, Done: result, Acks: -1}
	MustSucceed(c.T, p.Submit(s))
	return result
}

// Produce submits a single-record batch to partition 0 and returns the result. Unlike ProduceAt, it
// ignores min.insync.replicas.
func Produce(t testing.TB, n *Node, topic *metadata.Topic, id batch.ProducerID, sequence batch.Sequence) partition.Ack {
	t.Helper()
	d := make(Acks, 1)
	Submit(t, n, topic, Submission(t, id, sequence, d))
	return <-d
}

// ProduceAt produces a single-record batch with acks=all and returns the result.
func ProduceAt(
	t testing.TB, n *Node, topic *metadata.Topic, partition int32, id batch.ProducerID, sequence int32,
) partition.Ack {
	t.Helper()
	p, ok := n.Partition(topic.ID, partition)
	if !ok {
		t.Fatalf("node %d has no replica of %s/%d", n.NodeID(), topic.Name, partition)
	}

	d := make(Acks, 1)
	s := Submission(t, id, batch.Sequence(sequence), d)
	s.Acks = -1
	MustSucceed(t, p.Submit(s))
	return <-d
}

// FillAndTrim writes count single-record batches of one producer and moves the log start.
func FillAndTrim(
	t *testing.T, n *Node, topic *metadata.Topic, count batch.Sequence, start batch.Offset,
) batch.ProducerID {
	t.Helper()
	id := ProducerID(t, n)
	for i := range count {
		if a := Produce(t, n, topic, id, i); a.Err != nil {
			t.Fatal(a.Err)
		}
	}

	p, _ := n.Partition(topic.ID, 0)
	Eventually(t, "all batches committed", func() bool { return p.Status().HighWatermark == batch.Offset(count) })
	if _, err := p.DeleteRecords(t.Context(), start); err != nil {
		t.Fatal(err)
	}
	return id
}

// CommitOffset appends a commit to partition 0 of __consumer_offsets. Offset -1 deletes it.
func CommitOffset(t *testing.T, n *Node, name string, topic *metadata.Topic, index int32, offset int64) {
	t.Helper()
	offsets, err := n.InternalTopic(t.Context(), metadata.OffsetsTopic)
	MustSucceed(t, err)

	key := kmsg.OffsetCommitKey{Version: 1, Group: name, Topic: topic.Name, Partition: index}
	var value []byte
	if offset >= 0 {
		commit := kmsg.OffsetCommitValue{Version: 4, Offset: offset, TopicID: topic.ID, Metadata: "record"}
		value = commit.AppendTo(nil)
	}

	b := record.Append(make([]byte, batch.HeaderSize), 0, key.AppendTo(nil), value)
	d := make(Acks, 1)
	Submit(t, n, offsets, &partition.Submission{Batch: b, Header: batch.PutHeader(b, 1, 1000), Done: d})
	if a := <-d; a.Err != nil {
		t.Fatal(a.Err)
	}
}

// ReadAt reads one batch from n's replica of partition 0, and returns only the error.
func ReadAt(n *Node, topic *metadata.Topic, offset batch.Offset) error {
	p, _ := n.Partition(topic.ID, 0)
	_, err := p.Read(nil, offset, 1, true)
	return err
}

// ReadAll returns the bytes and base offsets of all batches in partition 0 of a topic.
func ReadAll(t testing.TB, n *Node, topic *metadata.Topic) (all []byte, offsets []batch.Offset) {
	t.Helper()
	p, ok := n.Partition(topic.ID, 0)
	if !ok {
		t.Fatalf("topic %s has no partition 0 here", topic.Name)
	}

	all, err := p.Read(nil, p.Status().LogStart, 1<<30, true)
	if err != nil {
		t.Fatalf("read %s: %v", topic.Name, err)
	}

	for left := all; len(left) > 0; left = left[12+binary.BigEndian.Uint32(left[8:]):] {
		offsets = append(offsets, batch.Offset(binary.BigEndian.Uint64(left)))
	}
	return all, offsets
}

// PutKeys writes one batch with the keys from first to end. A nil value deletes them.
func PutKeys(t *testing.T, n *Node, topic *metadata.Topic, first, end int, value []byte) {
	t.Helper()
	b := make([]byte, batch.HeaderSize)
	for key := first; key < end; key++ {
		b = record.Append(b, int32(key-first), fmt.Append(nil, key), value)
	}
	d := make(Acks, 1)
	Submit(t, n, topic, &partition.Submission{Batch: b, Header: batch.PutHeader(b, int32(end-first), time.Now().UnixMilli()), Done: d, Acks: -1})
	if a := <-d; a.Err != nil {
		t.Fatal(a.Err)
	}
}

// StoredOffsets returns the offsets of all records of partition 0 on a node.
func StoredOffsets(t *testing.T, n *Node, topic *metadata.Topic) (offsets []batch.Offset) {
	t.Helper()
	p, _ := n.Partition(topic.ID, 0)
	for from := p.Status().LogStart; from < p.Status().HighWatermark; {
		b, err := p.Read(nil, from, 1, true)
		h, ok := batch.ParseHeader(b)
		if err != nil || !ok {
			t.Fatalf("read offset %d: %d bytes, %v", from, len(b), err)
		}
		for r := range record.All(b[batch.HeaderSize:h.Size], h) {
			offsets = append(offsets, r.Offset)
		}
		from = h.NextOffset()
	}
	return offsets
}

// CheckStored checks the result of StoredOffsets.
func CheckStored(t *testing.T, n *Node, topic *metadata.Topic, want ...batch.Offset) {
	t.Helper()
	if got := StoredOffsets(t, n, topic); !slices.Equal(got, want) {
		t.Fatalf("node %d has offsets %v, want %v", n.NodeID(), got, want)
	}
}

// NumberedBatch returns a batch without a producer ID. Each number is a record's idempotency key,
// and modulo 5 its record key. A negative number gives a record without an idempotency key.
func NumberedBatch(numbers ...int) []byte {
	b := make([]byte, batch.HeaderSize)
	for i, number := range numbers {
		r := kmsg.Record{
			OffsetDelta: int32(i), Key: fmt.Append(nil, number%5), Value: fmt.Appendf(nil, "<%d>", number),
			Headers: []kmsg.Header{{Key: "idempotency-key", Value: fmt.Append(nil, number)}},
		}
		if number < 0 {
			r.Headers = nil
		}
		body := r.AppendTo(nil)[1:] // without the length 0
		b = append(binary.AppendVarint(b, int64(len(body))), body...)
	}

	batch.PutHeader(b, int32(len(numbers)), time.Now().UnixMilli())
	return b
}

// SendNumbered submits a NumberedBatch to partition 0, and returns the response.
func SendNumbered(t *testing.T, n *Node, topic *metadata.Topic, numbers ...int) partition.Ack {
	t.Helper()
	b := NumberedBatch(numbers...)
	header, _ := batch.ParseHeader(b)

	d := make(Acks, 1)
	Submit(t, n, topic, &partition.Submission{Batch: b, Header: header, Done: d, Acks: -1})
	return <-d
}

// WantStored sends the numbers below next one by one, and checks which of them are stored.
func WantStored(t *testing.T, n *Node, topic *metadata.Topic, next int, want []int) {
	t.Helper()
	p, _ := n.Partition(topic.ID, 0)
	var stored []int
	for number := range next {
		end := p.Status().HighWatermark
		if a := SendNumbered(t, n, topic, number); a.Err != nil {
			t.Fatalf("key %d: %v", number, a.Err)
		} else if a.Base == end {
			stored = append(stored, number)
		}
	}
	if !slices.Equal(stored, want) {
		t.Fatalf("of the keys below %d, node %d has stored %v, want %v", next, n.NodeID(), stored, want)
	}
}
