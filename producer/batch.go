package producer

import (
	"bytes"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// batchState says whether a batch is buffered, in flight or finished.
type batchState int

const (
	batchOpen      batchState = iota // takes further records
	batchQueued                      // waits for a request
	batchTaken                       // is in a request that is not written yet
	batchWritten                     // waits for its response
	batchStored                      // is acknowledged
	batchAbandoned                   // has failed, and no response is awaited
)

// recordBatch holds consecutive records of one partition until their results are final. The producer's
// mutex guards it.
type recordBatch struct {
	batchResult
	state    batchState
	created  time.Time // linger.ms and delivery.timeout.ms count from here
	failures int       // attempts that count toward retries

	// data has room for the header, followed by the uncompressed records.
	data           []byte
	bytesMax       int // limits data, except for the first record
	payloadBytes   int // of the keys, values and headers
	firstTimestamp int64
	maxTimestamp   int64

	// id and sequence are set for the first attempt, and never change.
	id       producerID
	sequence batch.Sequence
	// encoded is what every attempt sends. Only the request that has taken the batch uses it.
	encoded []byte
}

// newBatch returns an open batch, to which the caller must add a record.
func newBatch(p *partition, number uint64, now time.Time) *recordBatch {
	// A batch that is still buffered is a good guess at the size of the next. The size of an older one
	// could make the batches of many partitions take far more than buffer.memory.
	bytes, records := batch.HeaderSize, 1
	if n := len(p.batches); n > 0 {
		bytes, records = len(p.batches[n-1].data), len(p.batches[n-1].sends)
	}

	return &recordBatch{
		batchResult:  batchResult{partition: p, number: number, sends: sendPool.get(records)},
		created:      now,
		data:         dataPool.get(bytes)[:batch.HeaderSize],
		maxTimestamp: math.MinInt64,
		id:           noProducerID,
		sequence:     unknown,
	}
}

// add appends a record, unless the batch has no room for it. If r has no timestamp, it gets now,
// which is in Unix nanoseconds.
func (b *recordBatch) add(r *encodableRecord, now int64, s send) bool {
	timestamp := now / int64(time.Millisecond)
	if !r.Timestamp.IsZero() {
		timestamp = r.Timestamp.UnixMilli()
	}
	if len(b.sends) == 0 {
		b.firstTimestamp = timestamp
	}

	const attributesBytes = 1
	offsetDelta := int32(len(b.sends))
	timestampDelta := timestamp - b.firstTimestamp
	length := attributesBytes + kbin.VarlongLen(timestampDelta) + kbin.VarintLen(offsetDelta) + r.fieldBytes
	size := kbin.VarintLen(int32(length)) + length
	if len(b.sends) > 0 && len(b.data)+size > b.bytesMax {
		return false
	}

	data := kbin.AppendVarint(dataPool.withRoom(b.data, size), int32(length))
	data = kbin.AppendVarlong(append(data, 0), timestampDelta)
	data = kbin.AppendVarint(data, offsetDelta)
	data = kbin.AppendVarintBytes(data, r.Key)
	data = kbin.AppendVarintBytes(data, r.Value)
	data = kbin.AppendVarint(data, int32(len(r.Headers)))
	for _, h := range r.Headers {
		data = kbin.AppendVarintBytes(kbin.AppendVarintString(data, h.Key), h.Value)
	}

	b.data = data
	b.payloadBytes += r.payloadBytes
	b.sends = append(sendPool.withRoom(b.sends, 1), s)
	b.maxTimestamp = max(b.maxTimestamp, timestamp)
	return true
}

var scratchPool = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// encode sets b.encoded unless an earlier attempt has. compressor is nil without compression.
func (b *recordBatch) encode(compressor kgo.Compressor) {
	if b.encoded != nil {
		return
	}

	header := kmsg.RecordBatch{
		PartitionLeaderEpoch: unknown,
		Magic:                2,
		LastOffsetDelta:      int32(len(b.sends) - 1),
		FirstTimestamp:       b.firstTimestamp,
		MaxTimestamp:         b.maxTimestamp,
		ProducerID:           b.id.id,
		ProducerEpoch:        b.id.epoch,
		FirstSequence:        int32(b.sequence),
		NumRecords:           int32(len(b.sends)),
	}
	header.AppendTo(b.data[:0])

	b.encoded = b.data
	codec := kgo.CodecNone
	if compressor != nil {
		plain := b.data[batch.HeaderSize:]
		scratch := scratchPool.Get().(*bytes.Buffer)
		defer scratchPool.Put(scratch)

		scratch.Reset()
		if compressed, used := compressor.Compress(scratch, plain); compressed != nil && len(compressed) < len(plain) {
			b.encoded = slices.Concat(b.data[:batch.HeaderSize], compressed)
			codec = used
		}
	}
	batch.SetCodec(b.encoded, int8(codec)) // also sets the length and the CRC
}

// originals returns the records as they were sent, with their final timestamps. They share their
// bytes with the batch.
func (b *recordBatch) originals() []Record {
	records := make([]Record, len(b.sends))
	rest := b.data[batch.HeaderSize:]

	for i, s := range b.sends {
		var decoded kmsg.Record
		err := decoded.ReadFrom(rest)
		invariant.Check(err == nil, "decode record %d of a buffered batch: %v", i, err)
		rest = rest[kbin.VarintLen(decoded.Length)+int(decoded.Length):]

		r := &records[i]
		*r = Record{
			Topic:     b.partition.topic.name,
			Key:       decoded.Key,
			Value:     decoded.Value,
			Timestamp: time.UnixMilli(b.firstTimestamp + decoded.TimestampDelta64),
		}
		if s.pinned {
			r.Partition = &b.partition.index
		}
		for at, h := range decoded.Headers {
			if s.hasKey && at == len(decoded.Headers)-1 {
				r.IdempotencyKey = string(h.Value)
			} else {
				r.Headers = append(r.Headers, Header(h))
			}
		}
	}
	return records
}
