package mirrorrules

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// Response is one partition, without an error code, of the response to a read_committed fetch.
type Response struct {
	*kmsg.FetchResponseTopicPartition
	// First means that no earlier partition of the response has records. A broker then returns a
	// whole batch, whatever the request's limits (KIP-74).
	First bool
}

func (r Response) lastStable() batch.Offset { return batch.Offset(r.LastStableOffset) }

// BadBatchError means that a batch cannot be read or copied.
type BadBatchError struct {
	Offset batch.Offset
	Reason string
}

func (e BadBatchError) Error() string {
	return fmt.Sprintf("bad batch at offset %d: %s", e.Offset, e.Reason)
}

// fetched is a stable batch of a response.
type fetched struct {
	batch.Header
	bytes   []byte
	aborted bool
}

// committed reports whether the batch has records for applications.
func (b fetched) committed() bool { return !b.aborted && !b.Control() && b.Count > 0 }

// batches returns the whole and stable batches of the response to a fetch at the offset from. With
// an error, it returns those that precede the bad one.
func (r Response) batches(from batch.Offset) ([]fetched, error) {
	var list []fetched
	aborts := newAborts(r.AbortedTransactions)

	for rest, next := r.RecordBatches, from; len(rest) > 0; {
		h, fault := batch.CheckFetched(rest)
		truncated := fault == batch.FaultShort || fault == batch.FaultLengthBeyondEnd
		if truncated && (len(list) > 0 || !r.First) {
			break
		}
		if reason := checkHeader(h, fault); reason != "" {
			return list, BadBatchError{Offset: next, Reason: reason}
		}

		// The CRC does not cover the base offset, so either batch of an overlap may be the wrong
		// one.
		if h.LastOffset() < from || len(list) > 0 && h.BaseOffset < next {
			reason := fmt.Sprintf("it has the offsets %d to %d, which overlap the previous batch", h.BaseOffset, h.LastOffset())
			return list[:max(len(list)-1, 0)], BadBatchError{Offset: next, Reason: reason}
		}

		// Kafka notes the last stable offset before it reads, so the batches can go beyond it.
		if h.BaseOffset >= r.lastStable() && len(list) == 0 && from < r.lastStable() {
			reason := fmt.Sprintf("it starts at offset %d, but the last stable offset is %d", h.BaseOffset, r.lastStable())
			return nil, BadBatchError{Offset: next, Reason: reason}
		}
		if h.LastOffset() >= r.lastStable() {
			break
		}

		b := fetched{Header: h, bytes: rest[:h.Size:h.Size]}
		if err := aborts.classify(&b); err != nil {
			return list, BadBatchError{Offset: h.BaseOffset, Reason: err.Error()}
		}
		list = append(list, b)
		rest = rest[h.Size:]
		next = h.NextOffset()
	}
	return list, nil
}

// checkHeader returns what is wrong with a batch, or "".
func checkHeader(h batch.Header, fault batch.Fault) string {
	switch {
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
func (a *aborts) classify(b *fetched) error {
	for len(a.later) > 0 && batch.Offset(a.later[0].FirstOffset) <= b.LastOffset() {
		a.open[batch.ProducerID(a.later[0].ProducerID)] = true
		a.later = a.later[1:]
	}
	if !a.open[b.ProducerID] {
		return nil
	}
	if !b.Control() {
		b.aborted = b.Transactional()
		return nil
	}

	// The marker's type has no fixed position, because Kafka's cleaner can enlarge its timestamp
	// delta.
	const abortType = 0
	for r, err := range record.All(b.bytes[batch.HeaderSize:], b.Header) {
		if err != nil {
			return err
		}
		if len(r.Key) >= 4 && binary.BigEndian.Uint16(r.Key[2:]) == abortType {
			delete(a.open, b.ProducerID)
		}
	}
	return nil
}

// eachRecord calls visit for the records of a batch.
func (b fetched) eachRecord(d *record.Decompressor, visit func(record.Record)) error {
	plain, err := d.Decompress(b.Header, b.bytes[batch.HeaderSize:])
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
