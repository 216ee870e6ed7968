package recordclient

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// Response is one partition, without an error code, of the response to a fetch.
type Response struct {
	*kmsg.FetchResponseTopicPartition
	// First means that no earlier partition of the response has records. A broker then returns a
	// whole batch, whatever the request's limits (KIP-74).
	First bool
}

// LastStable returns the last stable offset.
func (r Response) LastStable() batch.Offset { return batch.Offset(r.LastStableOffset) }

// BadBatchError means that a batch cannot be read or copied.
type BadBatchError struct {
	Offset batch.Offset
	Reason string
}

func (e BadBatchError) Error() string {
	return fmt.Sprintf("bad batch at offset %d: %s", e.Offset, e.Reason)
}

// Batch is a whole batch of a response, with a valid header and CRC.
type Batch struct {
	batch.Header
	Bytes []byte
	// Aborted is never set for a marker, nor without Fetch.Committed.
	Aborted bool
}

// Visible reports whether the batch has records for applications.
func (b Batch) Visible() bool { return !b.Aborted && !b.Control() && b.Count > 0 }

// EachRecord calls visit for the records of a batch, which are valid until d is used again. The error
// is a BadBatchError.
func (b Batch) EachRecord(d *record.Decompressor, visit func(record.Record)) error {
	plain, err := d.Decompress(b.Header, b.Bytes[batch.HeaderSize:])
	if err != nil {
		return BadBatchError{Offset: b.BaseOffset, Reason: err.Error()}
	}

	for r, err := range record.All(plain, b.Header) {
		if err != nil {
			return BadBatchError{Offset: b.BaseOffset, Reason: err.Error()}
		}
		visit(r)
	}
	return nil
}

// Batches yields the batches of the response to a fetch at the offset from. It leaves out a last one
// that Kafka has cut off at the request's limit, and ends with a BadBatchError at an invalid one.
func (r Response) Batches(from batch.Offset) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		aborts := newAborts(r.AbortedTransactions)
		next, mustBeWhole := from, r.First

		for rest := r.RecordBatches; len(rest) > 0; mustBeWhole = false {
			h, fault := batch.CheckFetched(rest)
			if !mustBeWhole && (fault == batch.FaultShort || fault == batch.FaultLengthBeyondEnd) {
				return
			}
			if reason := checkHeader(h, fault); reason != "" {
				yield(Batch{}, BadBatchError{Offset: next, Reason: reason})
				return
			}

			b := Batch{Header: h, Bytes: rest[:h.Size:h.Size]}
			if err := aborts.classify(&b); !yield(b, err) || err != nil {
				return
			}
			rest = rest[h.Size:]
			next = h.NextOffset()
		}
	}
}

// checkHeader returns what is wrong with a batch, or "".
func checkHeader(h batch.Header, fault batch.Fault) string {
	switch {
	case fault == batch.FaultMagic:
		return "it has records in a format older than v2"
	case fault != batch.FaultNone:
		return fault.String()
	case h.BaseOffset < 0 || h.BaseOffset > batch.MaxBaseOffset-batch.SpanMax:
		return "its base offset is out of range"
	case h.LastOffsetDelta < 0 || h.LastOffsetDelta == batch.SpanMax:
		return "its last offset delta is out of range"
	case h.Count < 0 || h.Count-1 > h.LastOffsetDelta:
		return "its record count does not fit its offsets"
	}
	return ""
}

// aborts follows the aborted transactions through the batches of a response, as consumers do.
type aborts struct {
	later []kmsg.FetchResponseTopicPartitionAbortedTransaction // by first offset
	open  map[batch.ProducerID]bool
}

func newAborts(listed []kmsg.FetchResponseTopicPartitionAbortedTransaction) aborts {
	if len(listed) == 0 {
		return aborts{}
	}

	later := slices.Clone(listed)
	slices.SortFunc(later, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	return aborts{later: later, open: make(map[batch.ProducerID]bool)}
}

// classify marks the next batch if it is aborted.
func (a *aborts) classify(b *Batch) error {
	for len(a.later) > 0 && batch.Offset(a.later[0].FirstOffset) <= b.LastOffset() {
		a.open[batch.ProducerID(a.later[0].ProducerID)] = true
		a.later = a.later[1:]
	}
	if !a.open[b.ProducerID] {
		return nil
	}
	if !b.Control() {
		b.Aborted = b.Transactional()
		return nil
	}

	// The marker's type has no fixed position, because Kafka's cleaner can enlarge its timestamp
	// delta.
	const abortType = 0
	for r, err := range record.All(b.Bytes[batch.HeaderSize:], b.Header) {
		if err != nil {
			return BadBatchError{Offset: b.BaseOffset, Reason: err.Error()}
		}
		if len(r.Key) >= 4 && binary.BigEndian.Uint16(r.Key[2:]) == abortType {
			delete(a.open, b.ProducerID)
		}
	}
	return nil
}
