package recordclient

import (
	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// Span is a range of offsets of one partition that is being read.
type Span struct {
	Partition int32
	// Next is the first offset that has not been visited, and Until the first that is not wanted.
	// A FetchFunc may lower Until to the end of the log, unless it is Fixed.
	Next, Until int64
	Fixed       bool
	Stopped     bool  // the visitor has declined the record at Next
	Err         error // why the partition cannot be read
	Unreadable  error // why the records of a batch were not decoded
}

// Done reports whether the span has been read to its end, or cannot advance.
func (s *Span) Done() bool { return s.Stopped || s.Err != nil || s.Next >= s.Until }

// NextRead returns the Read with which the span continues.
func (s *Span) NextRead(t *Topic, bytesMax int) Read {
	at := adminclient.TopicPartition{Topic: t.Name, Partition: s.Partition}
	return Read{At: at, TopicID: t.ID, Offset: batch.Offset(s.Next), BytesMax: bytesMax}
}

// Entry is a record with the header of its batch.
type Entry struct {
	record.Record
	Batch *batch.Header
	// Unreadable means that only the offset and the timestamp of the batch are known.
	Unreadable bool
}

// Visitor gets the records of a span in order, and returns false to end the span before e. The
// slices of e are valid only during the call.
type Visitor func(s *Span, e *Entry) bool

// VisitBatch advances the span through a batch. plain and err are the result of decompressing it, and
// matter only if it is Visible.
func (s *Span) VisitBatch(b *Batch, plain []byte, err error, visit Visitor) {
	if b.Visible() {
		if err == nil {
			err = s.visitRecords(plain, &b.Header, visit)
		}
		if err != nil {
			s.visitUnreadable(&b.Header, err, visit)
		}
	}

	if !s.Stopped { // this also passes an offset gap at the end of the batch
		s.Next = max(s.Next, min(int64(b.NextOffset()), s.Until))
	}
}

// offer passes e to visit if it lies in the span, and reports whether later records are wanted.
func (s *Span) offer(e *Entry, visit Visitor) bool {
	switch offset := int64(e.Offset); {
	case offset < s.Next:
	case offset >= s.Until:
		return false
	case visit(s, e):
		s.Next = offset + 1
	default:
		s.Next = offset
		s.Stopped = true
	}
	return !s.Stopped
}

func (s *Span) visitRecords(plain []byte, h *batch.Header, visit Visitor) error {
	e := Entry{Batch: h}
	for r, err := range record.All(plain, *h) {
		e.Record = r
		if err != nil || !s.offer(&e, visit) {
			return err
		}
	}
	return nil
}

// visitUnreadable offers an entry for each remaining record of a batch that the broker stored
// without checking its records, so that the batch neither vanishes nor blocks what follows it.
//
// A mirror's batch can have billions of offsets more than records. Their places are unknown, so
// they count as its first offsets, and a span that starts behind those gets one entry.
func (s *Span) visitUnreadable(h *batch.Header, reason error, visit Visitor) {
	s.Unreadable = reason
	e := Entry{Batch: h, Unreadable: true}
	e.Offset = max(h.BaseOffset, batch.Offset(s.Next))
	e.Timestamp = h.MaxTimestamp

	lastRecord := h.BaseOffset + batch.Offset(h.Count) - 1
	last := min(max(lastRecord, e.Offset), h.LastOffset())
	for e.Offset <= last && s.offer(&e, visit) {
		e.Offset++
	}
}
