package replicatest

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// Batch returns a record batch that claims n records and has payload as its record bytes. Replicas
// do not decode records, so payload is arbitrary.
func Batch(id batch.ProducerID, epoch batch.Epoch, first batch.Sequence, n int32, payload []byte) []byte {
	b := make([]byte, batch.HeaderSize, batch.HeaderSize+len(payload))
	b = append(b, payload...)
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	binary.BigEndian.PutUint32(b[12:], ^uint32(0))
	b[16] = 2
	binary.BigEndian.PutUint32(b[23:], uint32(n-1))
	binary.BigEndian.PutUint64(b[43:], uint64(id))
	binary.BigEndian.PutUint16(b[51:], uint16(epoch))
	binary.BigEndian.PutUint32(b[53:], uint32(first))
	binary.BigEndian.PutUint32(b[57:], uint32(n))
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// WithTimestamp sets the timestamps of a batch.
func WithTimestamp(b []byte, at time.Time) []byte {
	binary.BigEndian.PutUint64(b[27:], uint64(at.UnixMilli()))
	binary.BigEndian.PutUint64(b[35:], uint64(at.UnixMilli()))
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// Keyed returns a batch of records such as "a=1 b", where b is a tombstone. An id of -1 makes it
// anonymous.
func Keyed(id batch.ProducerID, first batch.Sequence, at time.Time, records string) []byte {
	var payload []byte
	words := strings.Fields(records)
	for i, word := range words {
		var value []byte
		key, text, valued := strings.Cut(word, "=")
		if valued {
			value = []byte(text)
		}
		payload = record.Append(payload, int32(i), []byte(key), value)
	}
	if id < 0 {
		return WithTimestamp(Batch(-1, -1, -1, int32(len(words)), payload), at)
	}
	return WithTimestamp(Batch(id, 0, first, int32(len(words)), payload), at)
}

// Reader is the part of a partition's replica that a consumer needs.
type Reader interface {
	Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error)
}

// Consume reads one batch at a time until a read is empty, and returns records such as "0:a=1 3:b"
// with the next offset.
func Consume(p Reader, from batch.Offset) (records string, next batch.Offset, err error) {
	var words []string
	for {
		data, err := p.Read(nil, from, 1, true)
		if err != nil || len(data) == 0 {
			return strings.Join(words, " "), from, err
		}
		h, err := batch.CheckCompacted(data)
		if err != nil || h.Size != len(data) || h.NextOffset() <= from {
			return "", from, fmt.Errorf("read from %d returned %d bytes with header %+v: %w", from, len(data), h, err)
		}
		for r, err := range record.All(data[batch.HeaderSize:], h) {
			switch {
			case err != nil:
				return "", from, err
			case r.Offset < from:
			case r.Value == nil:
				words = append(words, fmt.Sprintf("%d:%s", r.Offset, r.Key))
			default:
				words = append(words, fmt.Sprintf("%d:%s=%s", r.Offset, r.Key, r.Value))
			}
		}
		from = h.NextOffset()
	}
}

// Stored returns a batch of one record without a producer ID, with its offset and term set.
func Stored(offset batch.Offset, term batch.Term, payload string) []byte {
	b := Batch(-1, -1, -1, 1, []byte(payload))
	batch.SetOffsetAndTerm(b, offset, term)
	return b
}
