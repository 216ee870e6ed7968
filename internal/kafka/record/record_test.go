package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// encode encodes records with kmsg, setting their lengths.
func encode(records ...kmsg.Record) []byte {
	var plain []byte
	for _, r := range records {
		r.Length = 0
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		plain = r.AppendTo(plain)
	}
	return plain
}

// headerFor returns the header of a batch of n records.
func headerFor(n int, base int64) batch.Header {
	return batch.Header{Count: int32(n), LastOffsetDelta: int32(n) - 1, BaseTimestamp: base, BaseOffset: 1000}
}

// sampleRecords returns three records that use every record field.
func sampleRecords() []kmsg.Record {
	return []kmsg.Record{
		{Key: []byte("k"), Value: []byte("value")},
		{OffsetDelta: 1, TimestampDelta64: 5000, Headers: []kmsg.Header{{Key: "trace", Value: []byte("id")}, {Key: "trace"}, {Value: []byte{}}}},
		{OffsetDelta: 2, TimestampDelta64: -3, Key: []byte{}, Value: bytes.Repeat([]byte("x"), 300)},
	}
}

func TestAll(t *testing.T) {
	plain, h := encode(sampleRecords()...), headerFor(3, 100)
	times, err := Check(plain, h)
	if want := (Summary{97, 5100, true}); err != nil || times != want {
		t.Fatalf("times %+v, %v, want %+v", times, err, want)
	}
	var got []string
	for r, err := range All(plain, h) {
		if err != nil {
			t.Fatal(err)
		}
		line := fmt.Sprintf("%d@%d %q %q", r.Offset, r.Timestamp, r.Key, r.Value)
		if (r.Key == nil) != (r.Offset == 1001) || (r.Value == nil) != (r.Offset == 1001) {
			t.Errorf("null key or value: %s", line)
		}
		for key, value := range r.Headers() {
			line += fmt.Sprintf(" %s=%s(%v)", key, value, value == nil)
		}
		got = append(got, line)
	}
	want := []string{
		`1000@100 "k" "value"`, `1001@5100 "" "" trace=id(false) trace=(true) =(false)`,
		fmt.Sprintf(`1002@97 "" %q`, strings.Repeat("x", 300)),
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for range All(plain, h) {
		break // stopping early must be safe
	}
}

func TestRecordsWithoutTime(t *testing.T) {
	for _, c := range []struct {
		base   int64
		deltas []int64
		want   Summary
	}{
		{-1, []int64{0, 0}, Summary{math.MaxInt64, -1, true}},
		{-1, []int64{0, 11, 6}, Summary{5, 10, true}},
		{7, []int64{0, -8}, Summary{7, 7, true}},
		{math.MaxInt64, []int64{0, math.MinInt64}, Summary{math.MaxInt64, math.MaxInt64, true}},
		{math.MinInt64, []int64{0, math.MaxInt64}, Summary{math.MinInt64, -1, true}},
	} {
		var records []kmsg.Record
		for i, d := range c.deltas {
			records = append(records, kmsg.Record{OffsetDelta: int32(i), TimestampDelta64: d})
		}
		if got, err := Check(encode(records...), headerFor(len(records), c.base)); err != nil || got != c.want {
			t.Errorf("%+v: %+v, %v", c, got, err)
		}
	}
}

// raw prefixes content with its length.
func raw(content string) string {
	return string(binary.AppendVarint(nil, int64(len(content)))) + content
}

func TestCheckRejectsMalformedRecords(t *testing.T) {
	const first = "\x0c\x00\x00\x00\x01\x01\x00" // a minimal record
	for _, c := range []struct {
		name, plain string
		count       int
		want        string
	}{
		{"nothing", "", 1, "record 0 of 1: length is malformed"},
		{"a record too few", first, 2, "record 1 of 2: length is malformed"},
		{"a record too many", first + first, 1, "expected 1 records, got 7 trailing bytes"},
		{"an offset twice", first + first, 2, "record 1 of 2: expected offset delta 1, got 0"},
		{"an offset left out", first + raw("\x00\x00\x04\x01\x01\x00"), 2, "record 1 of 2: expected offset delta 1, got 2"},
		{"a truncated offset", raw("\x00\x00\x80"), 1, "offset delta is malformed"},
		{"an offset beyond 32 bits", raw("\x00\x00\x80\x80\x80\x80\x10\x01\x01\x00"), 1, "offset delta is malformed"},
		{"an offset in six bytes", raw("\x00\x00\x80\x80\x80\x80\x80\x00\x01\x01\x00"), 1, "offset delta is malformed"},
		{"a negative length", "\x01", 1, ": length is malformed"},
		{"a length beyond the end", "\x0e\x00\x00\x00\x01\x01\x00", 1, "exceeds the batch"},
		{"length 0", "\x00", 1, "timestamp delta is malformed"},
		{"attributes alone", raw("\x00"), 1, "timestamp delta is malformed"},
		{"a time beyond 64 bits", raw("\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02\x00\x01\x01\x00"), 1, "timestamp delta is malformed"},
		{"a time out of range", raw("\x00\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00\x01\x01\x00"), 1, "timestamp is out of range: delta 9223372036854775807 ms from base timestamp 1"},
		{"a key beyond the end", raw("\x00\x00\x00\x08\x01\x00"), 1, "key length"},
		{"a key of length -2", raw("\x00\x00\x00\x03\x01\x00"), 1, "key length"},
		{"no value", raw("\x00\x00\x00\x01"), 1, "value length"},
		{"a value beyond the end", raw("\x00\x00\x00\x01\x04\x00"), 1, "value length"},
		{"no headers", raw("\x00\x00\x00\x01\x01"), 1, "headers are malformed"},
		{"-1 headers", raw("\x00\x00\x00\x01\x01\x01"), 1, "headers are malformed"},
		{"a header missing", raw("\x00\x00\x00\x01\x01\x04\x00\x00"), 1, "headers are malformed"},
		{"maximum header count", raw("\x00\x00\x00\x01\x01\xfe\xff\xff\xff\x0f"), 1, "headers are malformed"},
		{"a header without a key", raw("\x00\x00\x00\x01\x01\x02\x01\x00"), 1, "headers are malformed"},
		{"a header without a value", raw("\x00\x00\x00\x01\x01\x02\x00"), 1, "headers are malformed"},
		{"a byte after the headers", raw("\x00\x00\x00\x01\x01\x00\x00"), 1, "1 trailing bytes after the headers"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := headerFor(c.count, 1)
			if _, err := Check([]byte(c.plain), h); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
			compare(t, []byte(c.plain), h)
		})
	}
}

var errNaive = errors.New("wrong")

// naive is a reference decoder built on the standard library's varints.
func naive(plain []byte, h batch.Header) (records []Record, err error) {
	r := bytes.NewReader(plain)
	number := func(r *bytes.Reader, bytesMax int) int64 {
		left := r.Len()
		n, naiveErr := binary.ReadVarint(r)
		if err == nil && (naiveErr != nil || left-r.Len() > bytesMax || bytesMax == 5 && int64(int32(n)) != n) {
			err = errNaive
		}
		return n
	}
	part := func(r *bytes.Reader) []byte {
		n := number(r, 5)
		if err != nil || n < -1 || n > int64(r.Len()) {
			err = errNaive
		}
		if err != nil || n == -1 {
			return nil
		}
		b := make([]byte, n)
		io.ReadFull(r, b)
		return b
	}
	for i := range h.Count {
		body := bytes.NewReader(part(r))
		if _, naiveErr := body.ReadByte(); naiveErr != nil {
			return nil, errNaive
		}
		delta := number(body, 10)
		offset := number(body, 5)
		one := Record{Offset: h.BaseOffset + batch.Offset(i), Timestamp: h.BaseTimestamp + delta, Key: part(body), Value: part(body)}
		headers := number(body, 5)
		for k := int64(0); k < headers && err == nil; k++ {
			if part(body) == nil {
				err = errNaive
			}
			part(body)
		}
		if err != nil || offset != int64(i) || headers < 0 || body.Len() > 0 || delta > 0 && one.Timestamp < h.BaseTimestamp || delta < 0 && one.Timestamp > h.BaseTimestamp {
			return nil, errNaive
		}
		records = append(records, one)
	}
	if r.Len() > 0 {
		return nil, errNaive
	}
	return records, nil
}

// compare checks Check and All against naive.
func compare(t *testing.T, plain []byte, h batch.Header) {
	t.Helper()
	want, naiveErr := naive(plain, h)
	times, err := Check(plain, h)
	if (err == nil) != (naiveErr == nil) {
		t.Fatalf("%x, %d records: Check error = %v, naive error = %v", plain, h.Count, err, naiveErr)
	}
	n := 0
	for r, allErr := range All(plain, h) {
		if allErr != nil {
			if fmt.Sprint(allErr) != fmt.Sprint(err) {
				t.Fatalf("All error = %v, Check error = %v", allErr, err)
			}
			return
		}
		for range r.Headers() {
		}
		if r.headers, r.Encoded = nil, nil; err == nil && !reflect.DeepEqual(r, want[n]) {
			t.Fatalf("record %d is %+v, want %+v", n, r, want[n])
		}
		if err == nil && (r.Timestamp > times.Newest || r.Timestamp < times.Oldest && r.Timestamp != -1) {
			t.Fatalf("record %d has the timestamp %d, which is not within %+v", n, r.Timestamp, times)
		}
		n++
	}
	if err != nil || n != len(want) {
		t.Fatalf("All yields %d records and no error, want %d, %v", n, len(want), err)
	}
}

// Check agrees with naive on valid and on randomly corrupted records.
func TestCheckAgainstNaive(t *testing.T) {
	valid := 0
	for seed := range uint64(20_000) {
		rng := rand.New(rand.NewPCG(seed, 11))
		var records []kmsg.Record
		for i := range 1 + rng.IntN(4) {
			r := kmsg.Record{OffsetDelta: int32(i), TimestampDelta64: rng.Int64N(300) - 100, Value: make([]byte, rng.IntN(150))}
			for range rng.IntN(3) {
				r.Headers = append(r.Headers, kmsg.Header{Key: "h", Value: make([]byte, rng.IntN(3))})
			}
			records = append(records, r)
		}
		plain := encode(records...)
		h := headerFor(len(records), rng.Int64())
		for range rng.IntN(3) {
			plain[rng.IntN(min(len(plain), 40))] = byte(rng.Uint32())
		}
		compare(t, plain, h)
		if _, err := Check(plain, h); err == nil {
			valid++
		}
	}
	if valid < 5_000 || valid > 18_000 {
		t.Errorf("%d of 20000 inputs were valid, want 5000 to 18000", valid)
	}
}

func FuzzCheck(f *testing.F) {
	f.Add(encode(sampleRecords()...), int32(3), int64(100))
	f.Add([]byte{}, int32(1), int64(0))
	f.Fuzz(func(t *testing.T, plain []byte, count int32, base int64) {
		if count >= 1 {
			compare(t, plain, batch.Header{Count: count, BaseTimestamp: base})
		}
	})
}

func TestCheckAllocatesNothing(t *testing.T) {
	plain, h := encode(sampleRecords()...), headerFor(3, 100)
	if n := testing.AllocsPerRun(10, func() {
		if _, err := Check(plain, h); err != nil {
			t.Fatal(err)
		}
		for range All(plain, h) {
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// Append produces the same bytes as kmsg, and the resulting batch passes validation.
func TestAppend(t *testing.T) {
	long := bytes.Repeat([]byte("x"), 300)
	plain, b := []kmsg.Record(nil), make([]byte, batch.HeaderSize)
	for i := range 200 {
		r := [][2][]byte{{nil, long}, {long, nil}, {{}, {}}, {[]byte("key"), []byte("value")}}[i%4]
		plain = append(plain, kmsg.Record{OffsetDelta: int32(i), Key: r[0], Value: r[1]})
		b = Append(b, int32(i), r[0], r[1])
	}
	if want := encode(plain...); !bytes.Equal(b[batch.HeaderSize:], want) {
		t.Fatalf("got %x\nwant %x", b[batch.HeaderSize:], want)
	}
	made := batch.PutHeader(b, int32(len(plain)), 1700)
	h, fault := batch.CheckProduce(b)
	if fault != batch.FaultNone || h != made || h.MaxTimestamp != 1700 || h.ProducerID != -1 {
		t.Fatalf("%v: %+v", fault, h)
	}
	if times, err := Check(b[batch.HeaderSize:], h); err != nil || times != (Summary{1700, 1700, true}) {
		t.Fatalf("%+v, %v", times, err)
	}
}
