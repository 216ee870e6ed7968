//go:build integration

package nodesim

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/klauspost/compress/s2"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// sourceLog is a partition of the source, as Kafka would store it. It also remembers the records
// that it has removed, so it is the model against which a mirror is checked. It shares no code with
// the copier.
type sourceLog struct {
	batches    []*sourceBatch
	start, end int64
	open       []*sourceTransaction // oldest first

	leader nodeID
	epoch  int32
	// A new leader has an outdated high watermark until settledAt.
	outdatedEnd int64
	settledAt   time.Duration

	// records has every record that was written and not truncated. forks has what it was before each
	// truncation.
	records []*sourceRecord
	forks   [][]*sourceRecord
}

// content is what a consumer gets of a record.
type content struct {
	offset    int64
	value     int64 // also the idempotency key
	key       string
	tombstone bool
	timestamp int64 // in Unix milliseconds
}

func (c content) String() string {
	if c.tombstone {
		return fmt.Sprintf("@%d %s deleted by %d", c.offset, c.key, c.value)
	}
	return fmt.Sprintf("@%d %s=%d", c.offset, c.key, c.value)
}

type sourceRecord struct {
	content
	ackedAt     time.Duration
	transaction *sourceTransaction // nil: none
	removed     bool               // by compaction or with the start of the log
}

type sourceTransaction struct {
	producer      int64
	first, marker int64 // offsets
	open, aborted bool
}

func (r *sourceRecord) aborted() bool { return r.transaction != nil && r.transaction.aborted }

func (r *sourceRecord) committed() bool {
	return r.transaction == nil || !r.transaction.open && !r.transaction.aborted
}

func (r *sourceRecord) String() string {
	switch {
	case r.aborted():
		return r.content.String() + " (aborted)"
	case r.removed:
		return r.content.String() + " (removed)"
	}
	return r.content.String()
}

type sourceBatch struct {
	first, last int64
	epoch       int32
	transaction *sourceTransaction
	marker      bool
	records     []*sourceRecord
	encoded     []byte // nil: outdated
}

// append writes a batch, and gives its records their offsets.
func (l *sourceLog) append(txn *sourceTransaction, records ...*sourceRecord) {
	b := &sourceBatch{first: l.end, epoch: l.epoch, transaction: txn, records: records}
	for _, r := range records {
		r.offset, r.transaction = l.end, txn
		l.end++
	}
	b.last = l.end - 1

	l.batches = append(l.batches, b)
	l.records = append(l.records, records...)
}

// transactionOf returns a producer's open transaction. A new one begins with the next batch.
func (l *sourceLog) transactionOf(producer int64) (txn *sourceTransaction, isNew bool) {
	if i := slices.IndexFunc(l.open, func(t *sourceTransaction) bool { return t.producer == producer }); i >= 0 {
		return l.open[i], false
	}
	txn = &sourceTransaction{producer: producer, first: l.end, open: true}
	l.open = append(l.open, txn)
	return txn, true
}

// decide writes the marker of a transaction, unless it has one.
func (l *sourceLog) decide(txn *sourceTransaction, abort bool) {
	if !txn.open {
		return
	}
	txn.open, txn.aborted, txn.marker = false, abort, l.end
	l.open = slices.DeleteFunc(l.open, func(t *sourceTransaction) bool { return t == txn })

	l.batches = append(l.batches, &sourceBatch{first: l.end, last: l.end, epoch: l.epoch, transaction: txn, marker: true})
	l.end++
}

// everWritten returns the records of the present log and of all former ones.
func (l *sourceLog) everWritten() []*sourceRecord {
	return append(slices.Concat(l.forks...), l.records...)
}

// mayRemove is false after a truncation. A copier cannot notice that the source has diverged once
// the records that differ are gone.
func (l *sourceLog) mayRemove() bool { return len(l.forks) == 0 }

func (l *sourceLog) lastStable() int64 {
	if len(l.open) > 0 {
		return l.open[0].first
	}
	return l.end
}

// deleteBefore advances the log start offset, which may then lie inside a batch.
func (l *sourceLog) deleteBefore(offset int64) {
	l.start = max(l.start, min(offset, l.lastStable()))
	l.batches = slices.DeleteFunc(l.batches, func(b *sourceBatch) bool { return b.last < l.start })
	for _, r := range l.records {
		r.removed = r.removed || r.offset < l.start
	}
}

// compact removes aborted and replaced records, and tombstones from before a time. Like Kafka, it
// keeps the last batch and some empty ones, and a marker as long as its transaction has a batch.
func (l *sourceLog) compact(tombstonesBefore time.Duration) {
	newest := map[string]int64{}
	for _, r := range l.records {
		if r.committed() && r.offset < l.lastStable() {
			newest[r.key] = r.offset
		}
	}
	obsolete := func(r *sourceRecord) bool {
		return r.aborted() || r.offset < newest[r.key] || r.tombstone && r.ackedAt < tombstonesBefore
	}

	hasBatch := map[*sourceTransaction]bool{}
	l.batches = filter(l.batches, func(b *sourceBatch) bool {
		if b.last >= min(l.lastStable(), l.end-1) {
			return true
		}
		if b.marker {
			return hasBatch[b.transaction]
		}

		for _, r := range filter(b.records, obsolete) {
			r.removed, b.encoded = true, nil
		}
		b.records = slices.DeleteFunc(b.records, obsolete)

		kept := len(b.records) > 0 || b.first%4 == 0
		hasBatch[b.transaction] = hasBatch[b.transaction] || kept
		return kept
	})
}

// elect gives the partition a new leader, whose high watermark lacks the last batch at first.
func (l *sourceLog) elect(leader nodeID, settledAt time.Duration) {
	l.leader, l.settledAt, l.outdatedEnd = leader, settledAt, l.end
	l.epoch++
	if n := len(l.batches); n > 0 {
		l.outdatedEnd = max(l.start, l.batches[n-1].first)
	}
}

// truncate aborts the open transactions, and loses the batches from an offset on, as an unclean
// election does. It keeps more where it would separate a transaction from its marker.
func (l *sourceLog) truncate(offset int64) {
	for len(l.open) > 0 {
		l.decide(l.open[0], true)
	}

	kept, end := 0, l.start
	for ; kept < len(l.batches) && l.batches[kept].first < offset; kept++ {
		b := l.batches[kept]
		end = b.last + 1
		if b.transaction != nil {
			offset = max(offset, b.transaction.marker+1)
		}
	}

	l.forks = append(l.forks, l.records)
	l.records = filter(l.records, func(r *sourceRecord) bool { return r.offset < end })
	l.batches, l.end = l.batches[:kept], end
}

// read returns up to n batches for a read_committed fetch, and the aborted transactions among them.
func (l *sourceLog) read(from, stable int64, n int) (batches [][]byte, aborted []*sourceTransaction) {
	last := int64(-1)
	for _, b := range l.batches {
		if b.last < from {
			continue
		}
		if b.last < stable && len(batches) < n {
			batches, last = append(batches, b.bytes()), b.last
		}
		if b.marker && b.transaction.aborted && b.transaction.first <= last {
			aborted = append(aborted, b.transaction)
		}
	}
	return batches, aborted
}

// bytes returns the batch in format v2. Every third one with records is compressed.
func (b *sourceBatch) bytes() []byte {
	const snappyCodec, controlAttribute = 2, 1 << 5
	if b.encoded != nil {
		return b.encoded
	}

	header := kmsg.RecordBatch{
		FirstOffset: b.first, LastOffsetDelta: int32(b.last - b.first), PartitionLeaderEpoch: b.epoch, Magic: 2,
		FirstTimestamp: -1, MaxTimestamp: -1, FirstSequence: int32(b.first % 1000),
	}
	add := func(r kmsg.Record) {
		r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
		header.Records = r.AppendTo(header.Records)
		header.NumRecords++
	}

	if b.transaction != nil {
		header.Attributes, header.ProducerID = rawclient.AttributeTransactional, b.transaction.producer
	}
	if b.marker {
		key := kmsg.ControlRecordKey{Type: kmsg.ControlRecordKeyTypeCommit}
		if b.transaction.aborted {
			key.Type = kmsg.ControlRecordKeyTypeAbort
		}
		header.Attributes |= controlAttribute
		add(kmsg.Record{Key: key.AppendTo(nil), Value: new(kmsg.EndTxnMarker).AppendTo(nil)})
	}

	for _, r := range b.records {
		header.FirstTimestamp, header.MaxTimestamp = b.records[0].timestamp, max(header.MaxTimestamp, r.timestamp)
		add(r.encode(b.first, header.FirstTimestamp))
	}
	if len(b.records) > 0 && b.first%3 == 0 {
		header.Attributes |= snappyCodec
		header.Records = s2.EncodeSnappy(nil, header.Records)
	}

	b.encoded = header.AppendTo(nil)
	binary.BigEndian.PutUint32(b.encoded[rawclient.FieldBatchLength:], uint32(len(b.encoded)-rawclient.FieldLeaderEpoch))
	rawclient.Seal(b.encoded)
	return b.encoded
}

// encode gives a record the payload that a writer would, so that a resend is no conflict.
func (c content) encode(firstOffset, firstTimestamp int64) kmsg.Record {
	number := fmt.Append(nil, c.value)
	r := kmsg.Record{
		OffsetDelta: int32(c.offset - firstOffset), TimestampDelta64: c.timestamp - firstTimestamp,
		Key: []byte(c.key), Headers: []kmsg.Header{{Key: "idempotency-key", Value: number}},
	}
	if !c.tombstone {
		r.Value = slices.Concat(number, make([]byte, usualPadding(c.value)))
	}
	return r
}
