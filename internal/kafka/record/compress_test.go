package record

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
)

// encodings has each codec at its lowest, default and highest level.
var encodings = []Encoding{
	{codecNone, 0}, {codecSnappy, 0}, {codecGzip, 1}, {codecGzip, -1}, {codecGzip, 9},
	{codecLZ4, 1}, {codecLZ4, 9}, {codecLZ4, 17}, {codecZstd, -131072}, {codecZstd, 3}, {codecZstd, 9}, {codecZstd, 22},
}

func newCompressor(t testing.TB, e Encoding) *Compressor {
	t.Helper()
	c, err := NewCompressor(e)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// roundTrip compresses plain within CompressedBytesMax, checks that the broker would accept the
// result, and returns its size.
func roundTrip(t *testing.T, c *Compressor, d *Decompressor, e Encoding, plain []byte) int {
	t.Helper()
	dst := make([]byte, CompressedBytesMax(len(plain)))
	n, err := c.Compress(dst, plain)
	if err != nil {
		t.Fatalf("%v level %d, %d bytes: %v", e, e.Level, len(plain), err)
	}
	if got, err := decodeProduced(d, batch.Header{Attributes: int16(e.Codec)}, dst[:n]); err != nil || !bytes.Equal(got, plain) {
		t.Fatalf("%v level %d: decoded to %d of %d bytes, error %v", e, e.Level, len(got), len(plain), err)
	}
	return n
}

func text(size int) (b []byte) {
	rng := rand.New(rand.NewPCG(3, 4))
	for len(b) < size {
		b = fmt.Appendf(b, `{"customer":"c-%d","amount":"%d.%02d","state":"paid"}`, rng.IntN(300), rng.IntN(50), rng.IntN(100))
	}
	return b
}

func TestCompressRecordEqualsTheAppendedRecord(t *testing.T) {
	d := NewDecompressor(8 << 20)
	long := text(100_000)

	for _, e := range encodings {
		c := newCompressor(t, e)
		for _, fields := range [][3][]byte{{nil, nil, nil}, {{}, long, []byte("a")}, {long, {}, long}} {
			key, value := fields[0], fields[1]
			headers := func(yield func(name, value []byte) bool) {
				_ = yield([]byte("first"), fields[2]) && yield([]byte("last"), []byte("b"))
			}
			want := AppendWithHeaders(nil, 0, key, value, headers)

			dst := make([]byte, CompressedBytesMax(len(want)))
			n, err := c.CompressRecord(dst, key, value, headers)
			if err != nil {
				t.Fatalf("%v level %d: %v", e, e.Level, err)
			}
			if got, err := decodeProduced(d, batch.Header{Attributes: int16(e.Codec)}, dst[:n]); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%v level %d: decoded to %d of %d bytes, error %v", e, e.Level, len(got), len(want), err)
			}
			if _, err := c.CompressRecord(dst[:n/2], key, value, headers); !errors.Is(err, ErrNoRoom) {
				t.Errorf("%v level %d: into half the room: error = %v, want ErrNoRoom", e, e.Level, err)
			}
		}
	}
}

// Output fits a buffer of exactly its size and no shorter one, and a failure leaves no trace.
func TestCompressRoundTrip(t *testing.T) {
	noise := make([]byte, 140_000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	d := NewDecompressor(8 << 20)
	for _, e := range encodings {
		c := newCompressor(t, e)
		for _, plain := range [][]byte{[]byte("a"), noise, make([]byte, 128<<10), text(5000)} {
			n := roundTrip(t, c, d, e, plain)
			for _, room := range []int{0, n - 1} {
				if _, err := c.Compress(make([]byte, room), plain); !errors.Is(err, ErrNoRoom) {
					t.Errorf("%v level %d: %d bytes into %d: error = %v, want ErrNoRoom", e, e.Level, n, room, err)
				}
			}
			if got, err := c.Compress(make([]byte, n), plain); got != n || err != nil {
				t.Errorf("%v level %d: Compress = %d, %v, want %d", e, e.Level, got, err, n)
			}
		}
	}
}

func TestHigherLevelsCompressBetter(t *testing.T) {
	plain, d := text(30_000), NewDecompressor(8<<20)
	for _, c := range []struct{ codec, fast, small int }{{codecGzip, 1, 9}, {codecLZ4, 9, 17}, {codecZstd, 1, 19}} {
		fast, small := Encoding{c.codec, c.fast}, Encoding{c.codec, c.small}
		if a, b := roundTrip(t, newCompressor(t, fast), d, fast, plain), roundTrip(t, newCompressor(t, small), d, small, plain); b >= a {
			t.Errorf("%v: %d bytes at level %d, %d at level %d, want fewer", fast, a, c.fast, b, c.small)
		}
	}
}

// FuzzCompress checks that the broker accepts its own output, and that of the encoders that the Go
// clients use. The input is repeated, to reach the ends of full blocks.
func FuzzCompress(f *testing.F) {
	var compressors []*Compressor
	for i, e := range encodings {
		compressors = append(compressors, newCompressor(f, e))
		f.Add(uint8(i), text(200), uint32(66_000))
	}
	d := NewDecompressor(8 << 20)
	f.Fuzz(func(t *testing.T, which uint8, data []byte, size uint32) {
		size %= 140_000
		plain := bytes.Repeat(append(data[:len(data):len(data)], 0), int(size)/(len(data)+1)+1)[:size+1]
		i := int(which) % len(encodings)
		roundTrip(t, compressors[i], d, encodings[i], plain)
		codec := codectest.Codecs[int(which)%len(codectest.Codecs)]
		if _, err := decodeProduced(d, batch.Header{Attributes: int16(codec.Attributes)}, codec.Pack(plain)); err != nil {
			t.Fatalf("%s: %v", codec.Name, err)
		}
	})
}
