package record

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Summary describes the records of a batch.
type Summary struct {
	// Oldest and Newest are the smallest and largest timestamp, in Unix milliseconds. Oldest ignores
	// records without a timestamp (-1), and is math.MaxInt64 if no record has one.
	Oldest, Newest int64
	// Keyless means that a record's key is null.
	Keyless bool
}

// Check validates all records of a batch. plain is the uncompressed data after the header, and is
// neither modified nor retained. The error is sent to the client; it names the invalid record,
// counted from 0, and the problem.
func Check(plain []byte, h batch.Header) (Summary, error) {
	oldest, newest, keyLengths := int64(math.MaxInt64), int64(math.MinInt64), int64(0)
	at, delta, gaps := 0, int32(-1), h.HasGaps()
	for i := range h.Count {
		delta++
		if gaps {
			delta = skipGap(plain, at, delta, h.LastOffsetDelta-(h.Count-1-i))
		}
		end, timestamp, keyLength, err := next(plain, at, delta, h.BaseTimestamp)
		if err != nil {
			return Summary{}, recordError(i, h, err)
		}
		at = end
		keyLengths |= keyLength // negative once a key is null
		newest = max(newest, timestamp)
		if timestamp != -1 {
			oldest = min(oldest, timestamp)
		}
	}
	if at != len(plain) {
		return Summary{}, trailingError(plain, at, h)
	}
	return Summary{oldest, newest, keyLengths < 0}, nil
}

// Record is one record of a batch. Its slices alias the input.
type Record struct {
	Offset batch.Offset
	// Timestamp is in Unix milliseconds: the batch's log append time, or else as set by the client.
	// -1 means none.
	Timestamp int64
	// Key and Value are nil if null.
	Key, Value []byte
	// Encoded is the whole record, including its length.
	Encoded []byte
	headers []byte // encoded, starting with the count
}

// All yields the records in plain. At the first invalid one it yields the error that Check would
// return, and stops.
func All(plain []byte, h batch.Header) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		at, delta, gaps := 0, int32(-1), h.HasGaps()
		for i := range h.Count {
			delta++
			if gaps {
				delta = skipGap(plain, at, delta, h.LastOffsetDelta-(h.Count-1-i))
			}
			end, timestamp, _, err := next(plain, at, delta, h.BaseTimestamp)
			if err != nil {
				yield(Record{}, recordError(i, h, err))
				return
			}
			r := Record{Offset: h.BaseOffset + batch.Offset(delta), Timestamp: cmp.Or(h.AppendTime(), timestamp), Encoded: plain[at:end]}
			r.parseFields(plain[at:end])
			if !yield(r, nil) {
				return
			}
			at = end
		}
		if at != len(plain) {
			yield(Record{}, trailingError(plain, at, h))
		}
	}
}

// skipGap returns the offset delta of the record at b[at] if it lies between lowest and highest.
// Otherwise it returns lowest, and next rejects the record.
func skipGap(b []byte, at int, lowest, highest int32) int32 {
	if _, at = varint(b, at); at < 0 {
		return lowest
	}
	_, at = varlong(b, at+1)
	if delta, _ := varint(b, at); delta > int64(lowest) && delta <= int64(highest) {
		return int32(delta)
	}
	return lowest
}

// parseFields sets the key, value and headers from a validated record.
func (r *Record) parseFields(b []byte) {
	_, at := varint(b, 0)      // length
	_, at = varlong(b, at+1)   // attributes, timestamp delta
	_, at = varint(b, at)      // offset delta
	r.Key, at = field(b, at)   //
	r.Value, at = field(b, at) //
	r.headers = b[at:len(b):len(b)]
}

// Headers yields the record's headers in order. Keys may repeat, and a null value is nil.
func (r Record) Headers() iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		n, at := varint(r.headers, 0)
		for range n {
			var key, value []byte
			key, at = field(r.headers, at)
			value, at = field(r.headers, at)
			if !yield(key, value) {
				return
			}
		}
	}
}

// LastHeader returns the value of the record's last header with the given key, or nil.
func (r *Record) LastHeader(key string) (value []byte) {
	for k, v := range r.Headers() {
		if string(k) == key {
			value = v
		}
	}
	return value
}

func recordError(i int32, h batch.Header, err error) error {
	return fmt.Errorf("record %d of %d: %w", i, h.Count, err)
}

func trailingError(plain []byte, at int, h batch.Header) error {
	return fmt.Errorf("expected %d records, got %d trailing bytes", h.Count, len(plain)-at)
}

var (
	errLength  = errors.New("length is malformed or exceeds the batch")
	errTime    = errors.New("timestamp delta is malformed")
	errOffset  = errors.New("offset delta is malformed")
	errKey     = errors.New("key length is malformed or exceeds the record")
	errValue   = errors.New("value length is malformed or exceeds the record")
	errHeaders = errors.New("headers are malformed or exceed the record")
)

// next validates the record at b[at], whose offset delta must be i, and returns its end position,
// timestamp and key length. It runs for every produced record, so it reads only what it must and
// inlines the common one- and two-byte varints, which cuts the time to a third.
func next(b []byte, at int, i int32, base int64) (end int, timestamp, keyLength int64, err error) {
	size, p := short(b, at)
	if p < 0 {
		size, p = varint(b, at)
	}
	if p < 0 || size < 0 || size > int64(len(b)-p) {
		return 0, 0, 0, errLength
	}
	end = p + int(size)
	b = b[:end]
	at = p + 1 // skip the unused attributes
	timestampDelta, p := short(b, at)
	if p < 0 {
		if timestampDelta, p = varlong(b, at); p < 0 {
			return 0, 0, 0, errTime
		}
	}
	at = p
	delta, p := short(b, at)
	if p < 0 {
		if delta, p = varint(b, at); p < 0 {
			return 0, 0, 0, errOffset
		}
	}
	n, at := short(b, p)
	if at < 0 {
		n, at = varint(b, p)
	}
	keyLength = n
	if p = skipBytes(b, n, at); p < 0 {
		return 0, 0, 0, errKey
	}
	if n, at = short(b, p); at < 0 {
		n, at = varint(b, p)
	}
	if at = skipBytes(b, n, at); at < 0 {
		return 0, 0, 0, errValue
	}
	timestamp = base + timestampDelta
	switch {
	case delta != int64(i):
		return 0, 0, 0, fmt.Errorf("expected offset delta %d, got %d", i, delta)
	case (timestamp < base) != (timestampDelta < 0):
		return 0, 0, 0, fmt.Errorf("timestamp is out of range: delta %d ms from base timestamp %d", timestampDelta, base)
	case at+1 == end && b[at] == 0: // no headers
		return end, timestamp, keyLength, nil
	default:
		return end, timestamp, keyLength, checkHeaders(b, at)
	}
}

// checkHeaders validates the headers at b[at:], which must end exactly at the end of b.
func checkHeaders(b []byte, at int) error {
	n, at := varint(b, at)
	if at < 0 || n < 0 {
		return errHeaders
	}
	for range n {
		var key []byte
		if key, at = field(b, at); key == nil {
			return errHeaders
		}
		if at = skip(b, at); at < 0 {
			return errHeaders
		}
	}
	if at != len(b) {
		return fmt.Errorf("%d trailing bytes after the headers", len(b)-at)
	}
	return nil
}

// Append appends a record with the given offset delta, a timestamp delta of 0 and no headers to
// dst. A nil key or value is encoded as null.
func Append(dst []byte, offsetDelta int32, key, value []byte) []byte {
	return append(appendUpToHeaders(dst, offsetDelta, key, value, 1), 0)
}

// AppendWithHeaders is Append for a record with headers, over which it iterates twice.
func AppendWithHeaders(dst []byte, offsetDelta int32, key, value []byte, headers iter.Seq2[[]byte, []byte]) []byte {
	count, size := measureHeaders(headers)
	dst = binary.AppendVarint(appendUpToHeaders(dst, offsetDelta, key, value, size), count)
	for name, value := range headers {
		dst = appendField(appendField(dst, name), value)
	}
	return dst
}

// Size returns the number of bytes that AppendWithHeaders appends.
func Size(offsetDelta int32, key, value []byte, headers iter.Seq2[[]byte, []byte]) int {
	_, size := measureHeaders(headers)
	size += sizeUpToHeaders(offsetDelta, key, value)
	return varintSize(int64(size)) + size
}

// measureHeaders returns the number of headers, and their encoded size including that number.
func measureHeaders(headers iter.Seq2[[]byte, []byte]) (count int64, size int) {
	for name, value := range headers {
		count, size = count+1, size+fieldSize(name)+fieldSize(value)
	}
	return count, varintSize(count) + size
}

func sizeUpToHeaders(offsetDelta int32, key, value []byte) int {
	const fixed = 2 // attributes, timestamp delta
	return fixed + varintSize(int64(offsetDelta)) + fieldSize(key) + fieldSize(value)
}

func appendUpToHeaders(dst []byte, offsetDelta int32, key, value []byte, headerBytes int) []byte {
	dst = binary.AppendVarint(dst, int64(sizeUpToHeaders(offsetDelta, key, value)+headerBytes))
	dst = binary.AppendVarint(append(dst, 0, 0), int64(offsetDelta))
	return appendField(appendField(dst, key), value)
}

func appendField(dst, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(field))), field...)
}

func fieldSize(field []byte) int {
	if field == nil {
		return varintSize(-1)
	}
	return varintSize(int64(len(field))) + len(field)
}

func varintSize(n int64) int {
	var b [binary.MaxVarintLen64]byte
	return binary.PutVarint(b[:], n)
}

// These functions decode a zigzag varint, or a length-prefixed field, at b[at] and return the
// position after it. The position is negative if the input is malformed or at is negative.

// short decodes a one- or two-byte varint. It fails on the last byte of b.
func short(b []byte, at int) (int64, int) {
	if at < 0 || at+1 >= len(b) || b[at]&b[at+1] >= 0x80 {
		return 0, -1
	}
	u := int64(b[at])
	at++
	if u >= 0x80 {
		u += int64(b[at])<<7 - 0x80
		at++
	}
	return u>>1 ^ -(u & 1), at
}

// varint decodes a 32-bit varint of at most five bytes, the most that clients read.
func varint(b []byte, at int) (int64, int) {
	u, at := uvarint(b, at, 5)
	if u > math.MaxUint32 {
		return 0, -1
	}
	return int64(u>>1) ^ -int64(u&1), at
}

// varlong decodes a 64-bit varint of at most ten bytes.
func varlong(b []byte, at int) (int64, int) {
	u, at := uvarint(b, at, 10)
	return int64(u>>1) ^ -int64(u&1), at
}

func uvarint(b []byte, at, limit int) (u uint64, next int) {
	if at < 0 {
		return 0, -1
	}
	for i := range min(limit, len(b)-at) {
		c := b[at+i]
		if i == 9 && c > 1 {
			break // overflows 64 bits
		}
		u |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			return u, at + i + 1
		}
	}
	return 0, -1
}

// skip skips a length-prefixed field. A length of -1 is null.
func skip(b []byte, at int) int {
	n, at := varint(b, at)
	return skipBytes(b, n, at)
}

// skipBytes skips n bytes; n is -1 for null.
func skipBytes(b []byte, n int64, at int) int {
	if at < 0 || n < -1 || n > int64(len(b)-at) {
		return -1
	}
	return at + int(max(n, 0))
}

// field returns a length-prefixed field, or nil if it is null.
func field(b []byte, at int) ([]byte, int) {
	end := skip(b, at)
	if n, p := varint(b, at); end >= 0 && n >= 0 {
		return b[p:end:end], end
	}
	return nil, end
}
