package record

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// inflated inflates what a codec has packed.
func inflated(f *Decompressor, codec rawclient.Codec, packed []byte) ([]byte, error) {
	return f.Decompress(batch.Header{Attributes: int16(codec.Attributes)}, packed)
}

// Every codec gives back what was packed, whatever it was, and whatever the Inflater did before.
func TestInflate(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	noise := make([]byte, 300_000)
	for i := range noise {
		noise[i] = byte(rng.Uint32())
	}
	const room = 8 << 20
	f := NewDecompressor(room)
	for range 2 {
		for _, plain := range [][]byte{nil, []byte("a"), noise, make([]byte, room), noise[:70_000], bytes.Repeat([]byte(`{"id":17,"state":"paid"}`), 20_000)} {
			for _, codec := range rawclient.Codecs {
				got, err := inflated(f, codec, codec.Pack(plain))
				if err != nil || !bytes.Equal(got, plain) {
					t.Errorf("%s of %d bytes: %d bytes, %v", codec.Name, len(plain), len(got), err)
				}
			}
		}
	}
}

// What takes more room than there is, is refused, and nothing behind the room is written.
func TestBombs(t *testing.T) {
	const room = 8 << 20
	zeros := make([]byte, 64<<20)
	for _, codec := range rawclient.Codecs[1:] {
		t.Run(codec.Name, func(t *testing.T) {
			f := NewDecompressor(room)
			for _, size := range []int{room + 1, room + 1000, 2 * room, 3*room + 77, len(zeros)} {
				if got, err := inflated(f, codec, codec.Pack(zeros[:size])); !errors.Is(err, ErrTooLarge) {
					t.Errorf("%d of %d bytes, %v", len(got), size, err)
				}
			}
			if cap(f.room) > roomKept {
				t.Errorf("room for %d bytes", cap(f.room))
			}
			if got, err := inflated(f, codec, codec.Pack([]byte("small"))); err != nil || string(got) != "small" {
				t.Errorf("afterwards: %q, %v", got, err)
			}
		})
	}
}

// At its highest level zstd names a window of 128 MiB, however small the batch is.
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
	if err != nil || string(got) != "paymentpaymentpayment" || cap(f.room) > 1<<20 {
		t.Errorf("%q, %v, room for %d bytes", got, err, cap(f.room))
	}
}

func TestInflateRefuses(t *testing.T) {
	f := NewDecompressor(8 << 20)
	plain := bytes.Repeat([]byte("some text, "), 10_000)
	for _, codec := range rawclient.Codecs[1:] {
		packed := codec.Pack(plain)
		for name, b := range map[string][]byte{
			"cut": packed[:len(packed)/2], "another codec": []byte("plain text, and no codec at all"), "junk behind": slices.Concat(packed, []byte("\x05junk")),
		} {
			if got, err := inflated(f, codec, b); err == nil {
				t.Errorf("%s, %s: %d bytes", codec.Name, name, len(got))
			}
		}
	}
	if _, err := f.Decompress(batch.Header{Attributes: 5}, nil); err == nil {
		t.Error("codec 5 is known")
	}
}

// FuzzInflate: no input panics or takes more room than there is, and the next batch is inflated as if nothing had been.
func FuzzInflate(f *testing.F) {
	var next [][]byte // by codec
	for i, codec := range rawclient.Codecs {
		next = append(next, codec.Pack([]byte("next")))
		f.Add(uint8(i), codec.Pack([]byte("some text")))
		f.Add(uint8(i), codec.Pack(make([]byte, 1<<18)))
	}
	const room = 8 << 20
	inflater := NewDecompressor(room)
	f.Fuzz(func(t *testing.T, which uint8, packed []byte) {
		i := int(which) % len(next)
		codec := rawclient.Codecs[i]
		if got, err := inflated(inflater, codec, packed); err == nil && codec.Attributes != 0 && len(got) > room {
			t.Fatalf("%d bytes", len(got))
		}
		if got, err := inflated(inflater, codec, next[i]); err != nil || string(got) != "next" {
			t.Fatalf("afterwards %q, %v", got, err)
		}
	})
}
