package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The codecs, as the attributes of a batch name them.
const (
	codecNone = iota
	codecGzip
	codecSnappy
	codecLZ4
	codecZstd
)

// WindowMax is the largest window that zstd gives a frame, at its highest level, in bytes: an Inflater that is to inflate what
// every client sends must have room for as much, however small the batches are.
const WindowMax = 128 << 20

// roomKept is the most room that an Inflater keeps for the next batch, in bytes: what clients send by default needs no more.
const roomKept = 2 << 20

// ErrTooLarge: the records would take more room than there is. What did not fit was not inflated.
var ErrTooLarge = errors.New("the records are too large when they are inflated")

// Inflater inflates the records of one batch at a time. It keeps its decoders, and some room, for the next batch.
type Decompressor struct {
	most int
	room []byte

	packed bytes.Reader
	gzip   gzip.Reader
	lz4    *lz4.Reader
	zstd   *zstd.Decoder
}

// NewInflater returns one that inflates to most bytes and no further. It takes memory as batches need it.
func NewDecompressor(most int) *Decompressor { return &Decompressor{most: most} }

// Inflate returns the records of a batch as they were before they were compressed; packed are its bytes behind the header. The
// result is valid until the next call; without compression it is packed itself. Errors are ErrTooLarge and those of the codec.
func (f *Decompressor) Decompress(h batch.Header, packed []byte) ([]byte, error) {
	if h.Codec() == codecNone {
		return packed, nil
	}
	plain, err := f.inflate(h.Codec(), packed)
	if errors.Is(err, ErrTooLarge) {
		return nil, ErrTooLarge
	}
	if err != nil {
		return nil, fmt.Errorf("the records cannot be inflated: %w", err)
	}
	if cap(plain) <= roomKept {
		f.room = plain[:0]
	}
	return plain, nil
}

func (f *Decompressor) inflate(codec int8, packed []byte) ([]byte, error) {
	f.packed.Reset(packed)
	defer f.packed.Reset(nil)
	switch codec {
	case codecGzip:
		if err := f.gzip.Reset(&f.packed); err != nil {
			return nil, err
		}
		return f.read(&f.gzip)
	case codecSnappy:
		return f.unsnap(packed)
	case codecLZ4:
		if f.lz4 == nil {
			f.lz4 = lz4.NewReader(nil)
		}
		f.lz4.Reset(&f.packed)
		return f.read(f.lz4)
	case codecZstd:
		return f.unzstd(packed)
	default:
		return nil, fmt.Errorf("codec %d is not known", codec)
	}
}

// read reads all of r.
func (f *Decompressor) read(r io.Reader) ([]byte, error) {
	for plain := f.room; ; {
		if len(plain) == cap(plain) {
			plain = slices.Grow(plain, min(max(len(plain), 64<<10), f.most+1-len(plain)))
		}
		n, err := r.Read(plain[len(plain):min(cap(plain), f.most+1)])
		plain = plain[:len(plain)+n]
		switch {
		case len(plain) > f.most:
			return nil, ErrTooLarge
		case err == io.EOF:
			return plain, nil
		case err != nil:
			return nil, err
		}
	}
}

func (f *Decompressor) unzstd(packed []byte) (plain []byte, err error) {
	if f.zstd == nil {
		if f.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(WindowMax), zstd.WithDecoderMaxMemory(uint64(f.most))); err != nil {
			return nil, err
		}
	}
	plain, err = f.zstd.DecodeAll(packed, f.room)
	if errors.Is(err, zstd.ErrDecoderSizeExceeded) || errors.Is(err, zstd.ErrWindowSizeExceeded) {
		return nil, ErrTooLarge
	}
	return plain, err
}

// xerial begins what the Java library for snappy writes: two version numbers of 4 bytes follow, and then blocks, each behind its
// length in 4 bytes. Other clients send one block and nothing else. No block can begin like this.
var xerial = []byte("\x82SNAPPY\x00")

func (f *Decompressor) unsnap(packed []byte) ([]byte, error) {
	if !bytes.HasPrefix(packed, xerial) {
		return f.appendBlock(f.room, packed)
	}
	if len(packed) < len(xerial)+8 {
		return nil, io.ErrUnexpectedEOF
	}
	plain := f.room
	for packed = packed[len(xerial)+8:]; len(packed) > 0; {
		if len(packed) < 4 || int64(binary.BigEndian.Uint32(packed)) > int64(len(packed)-4) {
			return nil, io.ErrUnexpectedEOF
		}
		end := 4 + int(binary.BigEndian.Uint32(packed))
		var err error
		if plain, err = f.appendBlock(plain, packed[4:end]); err != nil {
			return nil, err
		}
		packed = packed[end:]
	}
	return plain, nil
}

func (f *Decompressor) appendBlock(plain, block []byte) ([]byte, error) {
	n, err := snappy.DecodedLen(block)
	if err != nil {
		return nil, err
	}
	if n > f.most-len(plain) {
		return nil, ErrTooLarge
	}
	plain = slices.Grow(plain, n)
	if _, err := snappy.Decode(plain[len(plain):len(plain)+n], block); err != nil {
		return nil, err
	}
	return plain[:len(plain)+n], nil
}
