// Package sourcelog models the log of a Kafka partition, as the source of a mirror. It can hold
// what OnceMQ never writes, and shares no code with the copier.
package sourcelog

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// Record is a record as a consumer sees it. An empty Key or Value is null.
type Record struct {
	Offset, Timestamp int64
	Key, Value        string
}

func (r Record) String() string { return fmt.Sprintf("%d:%s=%.20s", r.Offset, r.Key, r.Value) }

// Kind says what a batch is.
type Kind int

// The values of Kind.
const (
	Plain Kind = iota
	Transactional
	Commit
	Abort
)

// Batch covers the offsets from Base to Last, whichever of its records are left.
type Batch struct {
	Kind       Kind
	Producer   int64
	Base, Last int64
	Records    []Record
	Codec      *codectest.Codec // nil for none
	// Horizon means that Kafka's cleaner has set a delete horizon.
	Horizon bool
	// Corrupt, if not nil, changes the encoded batch.
	Corrupt func([]byte) []byte
}

// Log is a partition. The zero value is empty.
type Log struct {
	Start, End int64
	Batches    []*Batch
}

// Append adds a batch with a record for each key and value in pairs, or a marker without any.
func (l *Log) Append(kind Kind, producer int64, pairs ...string) *Batch {
	b := &Batch{Kind: kind, Producer: producer, Base: l.End}
	for pair := range slices.Chunk(pairs, 2) {
		offset := b.Base + int64(len(b.Records))
		b.Records = append(b.Records, Record{Offset: offset, Timestamp: 1000 + offset%100, Key: pair[0], Value: pair[1]})
	}

	l.End += int64(max(len(b.Records), 1))
	b.Last = l.End - 1
	l.Batches = append(l.Batches, b)
	return b
}

// Truncate removes the batches from an offset on.
func (l *Log) Truncate(end int64) {
	l.Batches = slices.DeleteFunc(l.Batches, func(b *Batch) bool { return b.Base >= end })
	l.End = end
}

// marker returns the marker that decides the transactional batch with an index, or nil.
func (l *Log) marker(index int) *Batch {
	for _, b := range l.Batches[index:] {
		if b.Kind >= Commit && b.Producer == l.Batches[index].Producer {
			return b
		}
	}
	return nil
}

// LastStable returns the last stable offset.
func (l *Log) LastStable() int64 {
	for i, b := range l.Batches {
		if b.Kind == Transactional && l.marker(i) == nil {
			return max(b.Base, l.Start)
		}
	}
	return l.End
}

// Committed returns what a read_committed consumer gets from the log start offset on.
func (l *Log) Committed() (records []Record) {
	stable := l.LastStable()
	for i, b := range l.Batches {
		if b.Last < stable && (b.Kind == Plain || b.Kind == Transactional && l.marker(i) != nil && l.marker(i).Kind == Commit) {
			records = append(records, b.Records...)
		}
	}
	return slices.DeleteFunc(records, func(r Record) bool { return r.Offset < l.Start })
}

// Fetch responds to a read_committed fetch. It cuts the batches after maxBytes, but not the first if
// whole is set.
func (l *Log) Fetch(offset int64, maxBytes int, whole bool) kmsg.FetchResponseTopicPartition {
	p := kmsg.NewFetchResponseTopicPartition()
	p.LogStartOffset = l.Start
	p.LastStableOffset = l.LastStable()
	p.HighWatermark = l.End

	listed := make(map[*Batch]bool)
	for i, b := range l.Batches {
		if marker := l.marker(i); b.Kind == Transactional && marker != nil && marker.Kind == Abort && marker.Base >= offset && !listed[marker] {
			listed[marker] = true
			aborted := kmsg.FetchResponseTopicPartitionAbortedTransaction{ProducerID: b.Producer, FirstOffset: b.Base}
			p.AbortedTransactions = slices.Insert(p.AbortedTransactions, 0, aborted) // in no useful order
		}

		if b.Last >= offset && b.Last < p.LastStableOffset && len(p.RecordBatches) <= maxBytes {
			p.RecordBatches = append(p.RecordBatches, b.Encode()...)
			if whole {
				maxBytes = max(maxBytes, len(p.RecordBatches))
				whole = false
			}
		}
	}
	p.RecordBatches = p.RecordBatches[:min(len(p.RecordBatches), maxBytes)]
	return p
}

// Encode returns the batch in format v2.
func (b *Batch) Encode() []byte {
	const transactional, control, horizon = 1 << 4, 1 << 5, 1 << 6
	out := kmsg.RecordBatch{
		FirstOffset: b.Base, Magic: 2, LastOffsetDelta: int32(b.Last - b.Base),
		FirstTimestamp: 1000, ProducerID: b.Producer, ProducerEpoch: 3, FirstSequence: 7,
	}

	records := b.Records
	switch b.Kind {
	case Transactional:
		out.Attributes = transactional
	case Commit, Abort:
		out.Attributes = transactional | control
		key := map[Kind]string{Abort: "\x00\x00\x00\x00", Commit: "\x00\x00\x00\x01"}[b.Kind]
		records = []Record{{Offset: b.Base, Timestamp: 1000, Key: key, Value: "\x00\x00\x00\x00\x00\x00"}}
	}
	if b.Horizon {
		out.Attributes |= horizon
		out.FirstTimestamp = 1 << 40
	}

	for _, r := range records {
		out.Records = r.appendTo(out.Records, b.Base, out.FirstTimestamp)
		out.MaxTimestamp = max(out.MaxTimestamp, r.Timestamp)
		out.NumRecords++
	}
	if b.Codec != nil && len(b.Records) > 0 {
		out.Attributes |= int16(b.Codec.Attributes)
		out.Records = b.Codec.Pack(out.Records)
	}
	out.Length = int32(49 + len(out.Records))

	encoded := kafkatest.Seal(out.AppendTo(nil))
	if b.Corrupt != nil {
		encoded = b.Corrupt(encoded)
	}
	return encoded
}

func (r Record) appendTo(dst []byte, baseOffset, baseTimestamp int64) []byte {
	body := binary.AppendVarint([]byte{0}, r.Timestamp-baseTimestamp)
	body = binary.AppendVarint(body, r.Offset-baseOffset)
	for _, field := range []string{r.Key, r.Value} {
		length := int64(len(field))
		if length == 0 {
			length = -1
		}
		body = append(binary.AppendVarint(body, length), field...)
	}
	body = append(body, 0) // no headers
	return append(binary.AppendVarint(dst, int64(len(body))), body...)
}
