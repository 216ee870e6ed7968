package keyrules

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
)

// A batch is written with one word for each record. "b=2" has the idempotency key b and the value
// 2, "a" is short for "a=1", and "-" has no idempotency key.

var testCodecs Codecs

// store stands in for the key index.
type store map[keyindex.Fingerprint]keyindex.Row

func (s store) lookup(_ int, fp keyindex.Fingerprint) (keyindex.Row, bool) {
	row, ok := s[fp]
	return row, ok
}

// payments returns the records that text describes.
func payments(text string) (records []kmsg.Record) {
	for word := range strings.FieldsSeq(text) {
		id, value, found := strings.Cut(strings.TrimPrefix(word, "-"), "=")
		if !found {
			value = "1"
		}
		records = append(records, payment(id, value))
	}
	return records
}

// decideAfter decides on a batch after "old a b c" was stored at offsets 9 to 12. The floor is 10.
func decideAfter(t *testing.T, settings Settings, text string) (Verdict, error) {
	s, stored := stateWith(settings), store{}
	s.Apply(Change{Settings: s.Settings(), Secret: testSecret(), Floor: 10})
	for _, k := range extract(t, s.Scheme(), payments("old a b c")...).List {
		stored[k.Fingerprint] = keyindex.Row{Fingerprint: k.Fingerprint, Offset: 9 + batch.Offset(k.Delta), Checksum: k.Checksum}
	}
	k := extract(t, s.Scheme(), payments(text)...)
	before := slices.Clone(k.List)
	v, err := s.Decide(k, stored.lookup, nil)
	if !slices.Equal(k.List, before) {
		t.Errorf("%q: Decide has modified the keys", text)
	}
	return v, err
}

func TestDecide(t *testing.T) {
	type deltas = []int32
	for _, c := range []struct {
		batch          string
		outcome        Outcome
		added, dropped deltas
		response       batch.Offset
		conflicts      int32
	}{
		{"x y", AllNew, deltas{0, 1}, nil, 0, 0},
		{"- -", AllNew, nil, nil, 0, 0},
		{"old=2", AllNew, deltas{0}, nil, 0, 0},
		{"a x y", Mixed, deltas{1, 2}, deltas{0}, 0, 0},
		{"x b y c", Mixed, deltas{0, 2}, deltas{1, 3}, 0, 0},
		{"a b -", Mixed, nil, deltas{0, 1}, 0, 0},
		{"x x y x=2", Mixed, deltas{0, 2}, deltas{1, 3}, 0, 1},
		{"old=2 old=2", Mixed, deltas{0}, deltas{1}, 0, 0},
		{"a b c", DuplicatesOnly, nil, deltas{0, 1, 2}, 10, 0},
		{"c=2", DuplicatesOnly, nil, deltas{0}, 12, 1},
		{"a c", DuplicatesOnly, nil, deltas{0, 1}, NoOffset, 0},
		{"b a", DuplicatesOnly, nil, deltas{0, 1}, NoOffset, 0},
		{"a a c", DuplicatesOnly, nil, deltas{0, 1, 2}, NoOffset, 0},
		{"a=2 a", DuplicatesOnly, nil, deltas{0, 1}, NoOffset, 1}, // both are compared with the stored one
	} {
		v, err := decideAfter(t, testSettings(), c.batch)
		if err != nil || v.Outcome != c.outcome || v.Response != c.response || v.Conflicts != c.conflicts || !slices.Equal(v.Dropped, c.dropped) ||
			!slices.EqualFunc(v.Added, c.added, func(k Key, delta int32) bool { return k.Delta == delta }) || v.NeedsFrame() == (c.batch == "- -") {
			t.Errorf("Decide = %+v, %v, want %+v", v, err, c)
		}
	}
}

func TestRejections(t *testing.T) {
	strict := testSettings()
	strict.Missing, strict.Conflict = MissingReject, ConflictReject
	for _, c := range []struct {
		batch string
		want  error
		text  string
	}{
		{"a x x old=2", nil, ""},
		{"x - -", ErrMissingKey, `record 1 of 3 has no value in a header "id"`},
		{"x b=2 c=2", ErrConflict, "record 1 of 3 differs from the record at offset 11"},
		{"x x=2", ErrConflict, "record 1 of 2 differs from an earlier record of the batch"},
	} {
		if _, err := decideAfter(t, strict, c.batch); !errors.Is(err, c.want) || err != nil && !strings.Contains(err.Error(), c.text) {
			t.Errorf("%q: error = %v, want %v with %q", c.batch, err, c.want, c.text)
		}
	}
}

// checkRewrite checks that Rewrite changes nothing but the records, their count and their maximum
// timestamp, and that all clients can read the result.
func checkRewrite(t *testing.T, b []byte, dropped []int32) []byte {
	t.Helper()
	decode := func(b []byte) ([]record.Record, batch.Header) {
		h, err := batch.CheckCompacted(b)
		must(t, err)
		plain, err := record.NewFilter(record.WindowMax).Parse(b, h)
		must(t, err)
		var records []record.Record
		for r := range record.All(plain, h) {
			records = append(records, r)
		}
		return records, h
	}
	input := slices.Clone(b)
	all, h := decode(b)
	out, header, err := Rewrite(&testCodecs, input, h, dropped, 1<<30)
	must(t, err)
	must(t, record.CheckFormat(header, out[batch.HeaderSize:]))
	got, stored := decode(out)
	want := slices.DeleteFunc(all, func(r record.Record) bool { return slices.Contains(dropped, int32(r.Offset)) })
	h.Size, h.CRC, h.Count, h.MaxTimestamp = len(out), header.CRC, int32(len(want)), want[0].Timestamp
	for _, r := range want {
		h.MaxTimestamp = max(h.MaxTimestamp, r.Timestamp)
	}
	if header != h || stored != h || !bytes.Equal(input, b) {
		t.Fatalf("without %v: header = %+v, want %+v and an unchanged input", dropped, header, h)
	}
	if !slices.EqualFunc(got, want, func(a, b record.Record) bool { return a.Offset == b.Offset && bytes.Equal(a.Encoded, b.Encoded) }) {
		t.Fatalf("without %v: records = %+v, want %+v", dropped, got, want)
	}
	return out
}

func TestRewriteLeavesGapsAnywhereInEveryCodec(t *testing.T) {
	records := payments("a b c d")
	records[0].TimestampDelta64, records[1].TimestampDelta64, records[3].TimestampDelta64 = -5, 900, 30
	plain, _ := encode(t, records...)
	batches := [][]byte{plain}
	for _, codec := range codectest.Codecs {
		batches = append(batches, codec.Compress(plain))
	}
	for _, b := range batches {
		for mask := 1; mask < 15; mask++ {
			dropped := slices.DeleteFunc([]int32{0, 1, 2, 3}, func(i int32) bool { return mask>>i&1 == 0 })
			out := checkRewrite(t, b, dropped)
			h := batch.SetAppendTime(out, 42)
			if _, err := batch.CheckCompacted(out); err != nil || h.AppendTime() != 42 || h.Identity().Last != 23 {
				t.Fatalf("with LogAppendTime: header %+v, error %v", h, err)
			}
		}
	}
}

// The client's window finds a repetition that the broker's does not.
func TestRewrittenBatchMayGrowUpToTheLimit(t *testing.T) {
	value := make([]byte, 1100<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(2<<20), zstd.WithEncoderLevel(zstd.SpeedBetterCompression))
	must(t, err)
	b, _ := encode(t, payment("a", ""), payment("b", string(value)), payment("c", string(value)))
	b = encoder.EncodeAll(b[batch.HeaderSize:], b[:batch.HeaderSize:batch.HeaderSize])
	h := batch.SetCodec(b, 4)
	if out := checkRewrite(t, b, []int32{0}); len(out) <= len(b) {
		t.Fatalf("%d bytes became %d, want more", len(b), len(out))
	}
	if _, _, err := Rewrite(&testCodecs, b, h, []int32{0}, len(b)); !errors.Is(err, record.ErrNoRoom) {
		t.Errorf("above the limit: error = %v, want ErrNoRoom", err)
	}
}

func TestMissingKeyErrorNamesTheHeaders(t *testing.T) {
	settings := testSettings()
	settings.Missing = MissingReject
	s := stateWith(settings)

	secret := []byte("secret")
	for want, headers := range map[string][]kmsg.Header{
		`(its headers: none)`:                  nil,
		`(its headers: "i_d", "trace")`:        {{Key: "i_d", Value: secret}, {Key: "trace", Value: secret}},
		`(its headers: "id" (empty))`:          {{Key: "id", Value: []byte{}}},
		`(its headers: "\x1b[2J\n\xff\u202e")`: {{Key: "\x1b[2J\n\xff\u202e", Value: secret}},
		`\x00\x00"... and 998 more)`:           slices.Repeat([]kmsg.Header{{Key: strings.Repeat("\x00", 1000), Value: secret}}, 1000),
	} {
		keys := extract(t, s.Scheme(), payment("a", "1"), kmsg.Record{Headers: headers}, payment("", "2"))
		_, err := s.Decide(keys, nil, nil)
		if !errors.Is(err, ErrMissingKey) {
			t.Fatalf("error = %v, want %v", err, ErrMissingKey)
		}

		text := err.Error()
		named := strings.Contains(text, `record 1 of 3 has no value in a header "id"`) && strings.Contains(text, want)
		if !named || len(text) > 750 || strings.Contains(text, string(secret)) {
			t.Errorf("error = %q, want at most 750 bytes with %q and no value", text, want)
		}
	}
}
