package record

import (
	"bytes"
	"slices"
	"testing"

	"github.com/klauspost/compress/snappy"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// decodeProduced applies the checks of a new batch's compressed data.
func decodeProduced(d *Decompressor, h batch.Header, compressed []byte) ([]byte, error) {
	if err := CheckFormat(h, compressed); err != nil {
		return nil, err
	}
	return d.DecompressProduced(h, compressed)
}

func split(b []byte) (batch.Header, []byte) {
	h, _ := batch.ParseHeader(b)
	return h, b[batch.HeaderSize:]
}

func TestOnlyReadableVariantsAreAccepted(t *testing.T) {
	// Only decompression shows these faults.
	hidden := []string{
		"gzip: two members", "gzip: empty first member", "gzip: wrong header checksum", "gzip: wrong checksum",
		"gzip: wrong size", "gzip: trailing byte", "gzip: trailing bytes", "gzip: name of 600 bytes",
		"lz4: wrong header checksum", "lz4: wrong block checksum", "lz4: wrong content checksum", "lz4: wrong content size",
		"zstd: content size too small", "zstd: wrong checksum",
		"zstd: compressed block expands beyond the window",
	}
	d := NewDecompressor(WindowMax)
	for _, v := range codectest.Variants() {
		h, compressed := split(v.Batch())
		_, want := split(rawclient.Plain(v.Values...).Bytes())
		readable := v.Verdict == codectest.Readable
		if plain, err := decodeProduced(d, h, compressed); (err == nil) != readable || readable && !bytes.Equal(plain, want) {
			t.Errorf("%s is %s, but decoded to %d of %d bytes, error %v", v.Name, v.Verdict, len(plain), len(want), err)
		}
		if err := CheckFormat(h, compressed); (err == nil) != (readable || slices.Contains(hidden, v.Name)) {
			t.Errorf("%s is %s, but CheckFormat = %v", v.Name, v.Verdict, err)
		}
		if n := testing.AllocsPerRun(1, func() { _ = CheckFormat(h, compressed) }); readable && n != 0 {
			t.Errorf("%s: CheckFormat made %v allocations, want 0", v.Name, n)
		}
	}
}

// Old logs can have these variants, so the broker must still read them.
func TestStoredUnreadableVariantsDecompress(t *testing.T) {
	d, variants := NewDecompressor(WindowMax), codectest.Variants()
	for _, name := range []string{
		"gzip: two members", "gzip: empty first member", "snappy: S2 repeat code", "snappy: S2 encoder",
		"snappy: xerial S2 repeat code", "lz4: linked blocks", "lz4: two frames", "lz4: leading skippable frame",
		"lz4: trailing skippable frame", "lz4: legacy frame", "lz4: empty stored block before the end",
		"lz4: block ends with a match", "zstd: block larger than its single segment",
	} {
		v := variants[slices.IndexFunc(variants, func(v codectest.Variant) bool { return v.Name == name })]
		_, want := split(rawclient.Plain(v.Values...).Bytes())
		if plain, err := d.Decompress(split(v.Batch())); err != nil || !bytes.Equal(plain, want) {
			t.Errorf("%s: decoded to %d of %d bytes, error %v", name, len(plain), len(want), err)
		}
	}
}

// No prefix of a stream with a defined end passes CheckFormat.
func TestCheckFormatRejectsTruncation(t *testing.T) {
	for _, v := range codectest.Variants() {
		if !slices.Contains([]string{"snappy: one block", "lz4: block checksums", "lz4: content size", "lz4: content checksum", "zstd: one frame"}, v.Name) {
			continue
		}
		h, compressed := split(v.Batch())
		for n := range compressed {
			if CheckFormat(h, compressed[:n:n]) == nil {
				t.Errorf("%s: the first %d of %d bytes passed", v.Name, n, len(compressed))
			}
		}
	}
}

// FuzzCheckFormat checks that no input panics, that an accepted one reads the same when it is
// stored, and that the verdict on a snappy block is that of a decoder without S2.
func FuzzCheckFormat(f *testing.F) {
	for _, v := range codectest.Variants() {
		if _, compressed := split(v.Batch()); len(compressed) < 4<<10 {
			f.Add(uint8(v.Attributes-1), compressed)
		}
	}
	const limit = 1 << 20
	d := NewDecompressor(limit)
	f.Fuzz(func(t *testing.T, which uint8, compressed []byte) {
		h := batch.Header{Attributes: int16(1 + which%4)}
		plain, err := decodeProduced(d, h, compressed)
		if plain = bytes.Clone(plain); err == nil {
			if stored, err := d.Decompress(h, compressed); err != nil || !bytes.Equal(stored, plain) {
				t.Fatalf("accepted %d bytes, but read %d, error %v", len(plain), len(stored), err)
			}
		}
		if n, err := snappy.DecodedLen(compressed); h.Codec() == codecSnappy && err == nil && n <= limit && !bytes.HasPrefix(compressed, xerial) {
			_, want := snappy.DecodeStrict(nil, compressed)
			if got := CheckFormat(h, compressed); (got == nil) != (want == nil) {
				t.Fatalf("CheckFormat = %v, but the strict decoder returns %v", got, want)
			}
		}
	})
}
