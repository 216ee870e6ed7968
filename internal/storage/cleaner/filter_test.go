package cleaner

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
)

// checkFilter removes the records whose position has a bit in mask, and reports whether the batch
// has changed. Whatever is rewritten must be readable by all clients.
func checkFilter(t *testing.T, f *record.Filter, b []byte, mask uint64) bool {
	t.Helper()
	h, err := batch.CheckCompacted(b)
	must(t, err)
	decode := func(b []byte) (records []record.Record) {
		h, _ := batch.ParseHeader(b)
		if plain, err := f.Parse(b, h); err == nil {
			for r := range record.All(slices.Clone(plain), h) {
				records = append(records, r)
			}
		}
		return records
	}
	keep := func(r *record.Record) bool { return mask>>((r.Offset-h.BaseOffset)%64)&1 == 0 }
	original, all := slices.Clone(b), decode(b)
	want := slices.DeleteFunc(slices.Clone(all), func(r record.Record) bool { return !keep(&r) })
	changes := f.RemovesAny(b, h, keep)
	out := f.Compact(b, h, keep)
	switch {
	case !bytes.Equal(b, original) || changes != (len(want) < len(all)):
		t.Fatalf("the input has changed, or RemovesAny = %t for %d of %d records", changes, len(want), len(all))
	case !changes && bytes.Equal(out, b) || changes && len(want) == 0 && out == nil:
		return changes
	}
	got, err := batch.CheckCompacted(out)
	must(t, err)
	must(t, record.CheckFormat(got, out[batch.HeaderSize:]))
	if !slices.EqualFunc(decode(out), want, func(a, b record.Record) bool {
		return a.Offset == b.Offset && a.Timestamp == b.Timestamp && bytes.Equal(a.Encoded, b.Encoded)
	}) {
		t.Fatalf("records = %+v, want %+v", decode(out), want)
	}
	h.Size, h.CRC, h.Count, h.LastOffsetDelta = len(out), got.CRC, int32(len(want)), int32(want[len(want)-1].Offset-h.BaseOffset)
	if logAppendTime := h.Attributes&8 != 0; !logAppendTime {
		h.MaxTimestamp = want[0].Timestamp
		for _, r := range want {
			h.MaxTimestamp = max(h.MaxTimestamp, r.Timestamp)
		}
	}
	if got != h {
		t.Fatalf("header = %+v, want %+v", got, h)
	}
	return true
}

func mixedBatch() []byte {
	return encode(100,
		kmsg.Record{Key: []byte("a"), Value: []byte("1"), TimestampDelta64: 5},
		kmsg.Record{Key: []byte{}, TimestampDelta64: 900, Headers: []kmsg.Header{{Key: "h", Value: []byte("v")}, {Key: "null"}}},
		kmsg.Record{Value: bytes.Repeat([]byte("long"), 50), TimestampDelta64: -7},
		kmsg.Record{Key: []byte("b"), Value: []byte{}})
}

func TestFilterInEveryCodec(t *testing.T) {
	f, stamped := record.NewFilter(record.WindowMax), mixedBatch()
	batch.SetAppendTime(stamped, 42)
	for _, plain := range [][]byte{mixedBatch(), stamped} {
		batches := [][]byte{plain}
		for _, codec := range codectest.Codecs {
			batches = append(batches, codec.Compress(plain))
		}
		for _, b := range batches {
			for mask := range uint64(16) {
				if changed := checkFilter(t, f, b, mask); changed != (mask != 0) {
					t.Fatalf("attributes %d, mask %b: changed = %t", b[22], mask, changed)
				}
			}
			h, _ := batch.ParseHeader(b)
			withGaps := slices.Clone(f.Compact(b, h, func(r *record.Record) bool { return r.Offset%2 == 1 }))
			if !checkFilter(t, f, withGaps, 0b1000) {
				t.Fatalf("attributes %d: a batch with gaps is not filtered again", b[22])
			}
		}
	}
}

// Old logs have batches in all these formats, some of which do not parse.
func TestFilterOfUnusualCompression(t *testing.T) {
	f := record.NewFilter(record.WindowMax)
	for _, v := range codectest.Variants() {
		if !checkFilter(t, f, v.Batch(), 1) && v.Verdict == codectest.Readable {
			t.Errorf("%s: not filtered", v.Name)
		}
	}
}

func TestBatchesThatDoNotParseAreKept(t *testing.T) {
	f := record.NewFilter(200)
	garbage := mixedBatch()
	batch.SetCodec(garbage, 4)
	for name, b := range map[string][]byte{
		"trailing byte": malformed(mixedBatch()), "wrong codec": garbage, "too large": snappy.Compress(mixedBatch()),
	} {
		if checkFilter(t, f, b, 0b1111) {
			t.Errorf("%s: filtered", name)
		}
	}
}

// The client's window finds a repetition that the broker's does not.
func TestSurvivorsMayCompressWorse(t *testing.T) {
	value := make([]byte, 1100<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(2<<20), zstd.WithEncoderLevel(zstd.SpeedBetterCompression))
	must(t, err)
	codec := codectest.Codec{Attributes: 4, Pack: func(plain []byte) []byte { return encoder.EncodeAll(plain, nil) }}
	f, b := record.NewFilter(record.WindowMax), codec.Compress(encode(0, keyed(0, 4, value)...))
	h, _ := batch.ParseHeader(b)
	if n := len(f.Compact(b, h, func(r *record.Record) bool { return r.Offset > 0 })); !checkFilter(t, f, b, 1) || n <= 2*len(b) {
		t.Errorf("a batch of %d bytes was filtered into one of %d", len(b), n)
	}
}

func FuzzFilter(f *testing.F) {
	f.Add(mixedBatch(), uint64(0b0101))
	for _, codec := range codectest.Codecs {
		f.Add(codec.Compress(mixedBatch()), uint64(0b1001))
	}
	filter := record.NewFilter(1 << 20)
	f.Fuzz(func(t *testing.T, b []byte, mask uint64) {
		if len(b) < batch.HeaderSize {
			return
		}
		b = slices.Clone(b)
		batch.SetCodec(b, int8(b[22]&7%5)) // repairs the length and the CRC
		if _, err := batch.CheckCompacted(b); err == nil {
			checkFilter(t, filter, b, mask)
		}
	})
}

// Producers wait for the shared decompressor, so a pass must not hold it while it rests.
func TestLargeBatchesUseTheSharedDecompressor(t *testing.T) {
	h := newHistory(t, memfs.New(), "/log")
	h.store(snappy.Compress(encode(0, keyed(0, 2, make([]byte, record.UsualBytesMax/2))...)))
	h.store(snappy.Compress(encode(2, keyed(0, 2, []byte("new"))...)))
	r, uses, held := newReplica(h), 0, false
	o := Options{MapBytes: 1, FileBytes: 1 << 20} // one key per round
	o.DecompressLarge = func(b []byte, header batch.Header) ([]byte, func(), error) {
		if held || header.BaseOffset != 0 {
			t.Errorf("call for the batch at offset %d, held = %t", header.BaseOffset, held)
		}
		uses, held = uses+1, true
		plain, err := record.NewDecompressor(record.WindowMax).Decompress(header, b[batch.HeaderSize:])
		return plain, func() { clear(plain); held = false }, err
	}
	o.Pace = func(int, int) error {
		if held {
			t.Error("the shared decompressor is held during Pace")
		}
		return nil
	}
	r.clean(Goal{Target: 4}, o)
	if got := offsetsOf(r.read(0)); !slices.Equal(got, []batch.Offset{2, 3}) || uses == 0 || held {
		t.Errorf("offsets = %v after %d uses, held = %t; want 2 and 3 after some, released", got, uses, held)
	}
}
