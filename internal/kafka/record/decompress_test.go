package record

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
)

func decompressWith(f *Decompressor, codec codectest.Codec, compressed []byte) ([]byte, error) {
	return f.Decompress(batch.Header{Attributes: int16(codec.Attributes)}, compressed)
}

// Every codec round-trips any input, whatever the Decompressor processed before.
func TestDecompressRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	noise := make([]byte, 300_000)
	for i := range noise {
		noise[i] = byte(rng.Uint32())
	}
	const limit = 8 << 20
	f := NewDecompressor(limit)
	for range 2 {
		for _, plain := range [][]byte{nil, []byte("a"), noise, make([]byte, limit), noise[:70_000], bytes.Repeat([]byte(`{"id":17,"state":"paid"}`), 20_000)} {
			for _, codec := range codectest.Codecs {
				got, err := decompressWith(f, codec, codec.Pack(plain))
				if err != nil || !bytes.Equal(got, plain) {
					t.Errorf("%s of %d bytes: %d bytes, %v", codec.Name, len(plain), len(got), err)
				}
			}
		}
	}
}

// At its highest level zstd declares a 128 MiB window, however small the batch.
func TestZstdWithLargeWindow(t *testing.T) {
	var b bytes.Buffer
	w, err := zstd.NewWriter(&b, zstd.WithWindowSize(WindowMax), zstd.WithSingleSegment(false), zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		w.Write([]byte("payment"))
		w.Flush()
	}
	w.Close()
	var h zstd.Header
	if err := h.Decode(b.Bytes()); err != nil || h.WindowSize != WindowMax {
		t.Fatalf("%+v, %v", h, err)
	}
	if _, err := NewDecompressor(8<<20).Decompress(batch.Header{Attributes: codecZstd}, b.Bytes()); !errors.Is(err, ErrTooLarge) {
		t.Error(err)
	}
	f := NewDecompressor(WindowMax)
	got, err := f.Decompress(batch.Header{Attributes: codecZstd}, b.Bytes())
	if err != nil || string(got) != "paymentpaymentpayment" || cap(f.buf) > 1<<20 {
		t.Errorf("got %q, %v, with a retained buffer of %d bytes", got, err, cap(f.buf))
	}
}

func TestDecompressRejectsInvalidInput(t *testing.T) {
	f := NewDecompressor(8 << 20)
	plain := bytes.Repeat([]byte("some text, "), 10_000)
	for _, codec := range codectest.Codecs[1:] {
		compressed := codec.Pack(plain)
		for name, b := range map[string][]byte{
			"cut": compressed[:len(compressed)/2], "another codec": []byte("plain text, and no codec at all"), "trailing junk": slices.Concat(compressed, []byte("\x05junk")),
		} {
			if got, err := decompressWith(f, codec, b); err == nil {
				t.Errorf("%s, %s: got %d bytes, want an error", codec.Name, name, len(got))
			}
		}
	}
	if _, err := f.Decompress(batch.Header{Attributes: 5}, nil); err == nil {
		t.Error("Decompress accepted codec 5")
	}
}

// FuzzDecompress checks that no input panics, exceeds the limit or affects the next batch.
func FuzzDecompress(f *testing.F) {
	var next [][]byte // by codec
	for i, codec := range codectest.Codecs {
		next = append(next, codec.Pack([]byte("next")))
		f.Add(uint8(i), codec.Pack([]byte("some text")))
		f.Add(uint8(i), codec.Pack(make([]byte, 1<<18)))
	}
	const limit = 8 << 20
	decompressor := NewDecompressor(limit)
	f.Fuzz(func(t *testing.T, which uint8, compressed []byte) {
		i := int(which) % len(next)
		codec := codectest.Codecs[i]
		if got, err := decompressWith(decompressor, codec, compressed); err == nil && codec.Attributes != 0 && len(got) > limit {
			t.Fatalf("output of %d bytes exceeds the limit", len(got))
		}
		if got, err := decompressWith(decompressor, codec, next[i]); err != nil || string(got) != "next" {
			t.Fatalf("next batch = %q, %v; want \"next\"", got, err)
		}
	})
}

// The error becomes the message of INVALID_RECORD, where "EOF" would suggest a broken connection.
func TestTruncatedInputIsNotReportedAsEOF(t *testing.T) {
	d := NewDecompressor(1 << 20)
	for _, codec := range codectest.Codecs {
		h, compressed := batch.Header{Attributes: int16(codec.Attributes)}, codec.Pack(text(200))
		for size := range compressed {
			if _, err := decodeProduced(d, h, compressed[:size]); err != nil && strings.Contains(err.Error(), "EOF") {
				t.Errorf("%s, %d of %d bytes: %v", codec.Name, size, len(compressed), err)
				break
			}
		}
	}
}
