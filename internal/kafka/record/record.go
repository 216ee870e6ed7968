package record

import (
	"errors"
	"fmt"
	"iter"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Times are the smallest and the largest timestamp of the records of a batch, in milliseconds since 1970. Records without
// one (-1) do not count for the smallest, which is math.MaxInt64 when no record has one.
type Times struct{ Oldest, Newest int64 }

// Check reads all records of a batch from plain: its bytes behind the header, inflated when they are compressed. It changes and
// keeps nothing. The error is for the person who runs the client: it says which record is wrong, counted from 0, and how.
func Check(plain []byte, h batch.Header) (Times, error) {
	times := Times{Oldest: math.MaxInt64, Newest: math.MinInt64}
	at := 0
	for i := range h.Count {
		end, timestamp, err := next(plain, at, i, h.BaseTimestamp)
		if err != nil {
			return times, wrong(i, h, err)
		}
		at = end
		times.Newest = max(times.Newest, timestamp)
		if timestamp != -1 {
			times.Oldest = min(times.Oldest, timestamp)
		}
	}
	if at != len(plain) {
		return times, trailing(plain, at, h)
	}
	return times, nil
}

// Record is one record of a batch. Its slices are parts of the bytes that it was read from.
type Record struct {
	Offset batch.Offset
	// Timestamp is in milliseconds since 1970, as the client chose it; -1: none.
	Timestamp int64
	// Key and Value are nil where they are null.
	Key, Value []byte
	headers    []byte // their number first
}

// All reads the records of a batch from plain, as Check does, and yields them up to the first that is wrong, and then the error
// of Check.
func All(plain []byte, h batch.Header) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		at := 0
		for i := range h.Count {
			end, timestamp, err := next(plain, at, i, h.BaseTimestamp)
			if err != nil {
				yield(Record{}, wrong(i, h, err))
				return
			}
			r := Record{Offset: h.BaseOffset + batch.Offset(i), Timestamp: timestamp}
			r.open(plain[at:end])
			if !yield(r, nil) {
				return
			}
			at = end
		}
		if at != len(plain) {
			yield(Record{}, trailing(plain, at, h))
		}
	}
}

// open finds key, value and headers in the bytes of a record that is right.
func (r *Record) open(b []byte) {
	_, at := varint(b, 0)      // length
	_, at = varlong(b, at+1)   // attributes, timestamp delta
	_, at = varint(b, at)      // offset delta
	r.Key, at = field(b, at)   //
	r.Value, at = field(b, at) //
	r.headers = b[at:len(b):len(b)]
}

// Headers are the record's headers in their order; a key may come more than once. A value is nil where it is null.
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

func wrong(i int32, h batch.Header, err error) error {
	return fmt.Errorf("record %d of %d: %w", i, h.Count, err)
}

func trailing(plain []byte, at int, h batch.Header) error {
	return fmt.Errorf("expected %d records, got %d bytes more", h.Count, len(plain)-at)
}

var (
	errLength  = errors.New("its length is malformed, or reaches beyond the end of the batch")
	errTime    = errors.New("its timestamp delta is malformed")
	errOffset  = errors.New("its offset delta is malformed")
	errKey     = errors.New("the length of its key is malformed, or reaches beyond its end")
	errValue   = errors.New("the length of its value is malformed, or reaches beyond its end")
	errHeaders = errors.New("its headers are malformed, or reach beyond its end")
)

// next checks record i of a batch, which begins at b[at], and returns where it ends, and its timestamp. Every record that is
// produced comes through here, so nothing is read that is not needed, and numbers of one or two bytes, which most are, are
// read without a call: that takes a third of the time.
func next(b []byte, at int, i int32, base int64) (end int, timestamp int64, err error) {
	size, p := short(b, at)
	if p < 0 {
		size, p = varint(b, at)
	}
	if p < 0 || size < 0 || size > int64(len(b)-p) {
		return 0, 0, errLength
	}
	end = p + int(size)
	b = b[:end]
	at = p + 1 // behind the attributes, of which none has a meaning yet
	late, p := short(b, at)
	if p < 0 {
		if late, p = varlong(b, at); p < 0 {
			return 0, 0, errTime
		}
	}
	at = p
	delta, p := short(b, at)
	if p < 0 {
		if delta, p = varint(b, at); p < 0 {
			return 0, 0, errOffset
		}
	}
	n, at := short(b, p)
	if at < 0 {
		n, at = varint(b, p)
	}
	if p = pass(b, n, at); p < 0 {
		return 0, 0, errKey
	}
	if n, at = short(b, p); at < 0 {
		n, at = varint(b, p)
	}
	if at = pass(b, n, at); at < 0 {
		return 0, 0, errValue
	}
	timestamp = base + late
	switch {
	case delta != int64(i):
		return 0, 0, fmt.Errorf("expected offset delta %d, got %d", i, delta)
	case (timestamp < base) != (late < 0):
		return 0, 0, fmt.Errorf("its timestamp is out of range: %d ms after the batch's base timestamp, %d", late, base)
	case at+1 == end && b[at] == 0: // no headers
		return end, timestamp, nil
	default:
		return end, timestamp, checkHeaders(b, at)
	}
}

// checkHeaders checks the headers that begin at b[at]: they must end with b.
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
		return fmt.Errorf("%d bytes follow its headers", len(b)-at)
	}
	return nil
}
