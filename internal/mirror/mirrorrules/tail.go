package mirrorrules

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// Tail finds a log's last record below an offset. Fillers and compaction can leave any number of
// offsets after that record, and a log can only be read forward. So the Tail reads ever longer
// ranges, each of which ends where the one before it began.
type Tail struct {
	decompressor *record.Decompressor
	start, end   batch.Offset
	from, to     batch.Offset // the range that is being read
	next         batch.Offset
	length       batch.Offset // of the next range

	holesEnd batch.Offset // every offset from here to end lies within a batch

	last      batch.Offset // -1 until a record is found
	digest    digest
	batchSize int
}

// NewTail returns a Tail for the offsets from start, which lies within the log, to before end.
func NewTail(start, end batch.Offset, d *record.Decompressor) *Tail {
	t := &Tail{decompressor: d, start: start, end: end, from: end, length: 1, last: -1}
	t.stepBack()
	return t
}

func (t *Tail) stepBack() {
	t.to = t.from
	t.from = min(max(t.to-t.length, t.start), t.to)
	t.next = t.from
	t.length = min(4*t.length, OffsetGapMax)
}

// Next returns the offset to fetch.
func (t *Tail) Next() batch.Offset { return t.next }

// Done reports whether the Tail has found the record, or that there is none.
func (t *Tail) Done() bool { return t.next >= t.to }

// Last returns the offset of the record, or -1.
func (t *Tail) Last() batch.Offset { return t.last }

// BatchSize returns the size of the batch with the record, or 0.
func (t *Tail) BatchSize() int { return t.batchSize }

// Add takes the response to a fetch at Next.
func (t *Tail) Add(r recordclient.Response) error {
	batches, err := stableBatches(r, t.next)
	if len(batches) == 0 {
		return err
	}

	t.from = min(t.from, batches[0].BaseOffset)
	for _, b := range batches {
		// A gap marker with a leader epoch stands for the end of a batch that the mirror still has.
		withinBatch := b.IsGapMarker() && b.Term != batch.NoTerm
		if b.BaseOffset > t.next && t.next < t.end && !withinBatch {
			t.holesEnd = max(t.holesEnd, b.BaseOffset)
		}
		t.next = b.NextOffset()
	}

	for _, b := range slices.Backward(batches) {
		if !b.Visible() || b.BaseOffset >= t.to {
			continue
		}
		found, err := t.search(b)
		if err != nil {
			return err
		}
		if found {
			break
		}
	}

	if t.Done() && t.last < 0 {
		t.stepBack()
	}
	return nil
}

// search notes the last record of a batch that lies within the log.
func (t *Tail) search(b recordclient.Batch) (found bool, _ error) {
	var last record.Record
	err := b.EachRecord(t.decompressor, func(r record.Record) {
		if r.Offset >= t.start && r.Offset < t.end {
			last = r
			found = true
		}
	})
	if err != nil || !found {
		return false, err
	}

	t.last = last.Offset
	t.digest = digestOf(last)
	t.batchSize = b.Size
	return true, nil
}

type digest [sha256.Size]byte

// digestOf hashes all that a consumer sees of a record. The encoded record is not comparable,
// because Kafka's cleaner changes its timestamp delta.
func digestOf(r record.Record) digest {
	h := sha256.New()
	writeNumber := func(n int64) { h.Write(binary.AppendVarint(nil, n)) }
	writeField := func(field []byte) {
		if field == nil {
			writeNumber(-1)
			return
		}
		writeNumber(int64(len(field)))
		h.Write(field)
	}

	writeNumber(r.Timestamp)
	writeField(r.Key)
	writeField(r.Value)
	for key, value := range r.Headers() {
		writeField(key)
		writeField(value)
	}
	return digest(h.Sum(nil))
}
