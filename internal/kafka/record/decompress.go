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

// Codec numbers in the batch attributes.
const (
	codecNone = iota
	codecGzip
	codecSnappy
	codecLZ4
	codecZstd
)

// WindowMax is the zstd window size at the highest compression level, in bytes. To accept every
// client's batches, however small, a Decompressor needs at least this limit.
const WindowMax = 128 << 20

// maxRetainedBuffer is the largest buffer, in bytes, that a Decompressor keeps for reuse. Default
// client batches fit in it.
const maxRetainedBuffer = 2 << 20

// ErrTooLarge means that the decompressed records exceed the limit. Decompression stops there.
var ErrTooLarge = errors.New("decompressed records are too large")

// Decompressor decompresses one batch at a time, reusing its decoders and buffer.
type Decompressor struct {
	limit int
	buf   []byte

	src  bytes.Reader
	gzip gzip.Reader
	lz4  *lz4.Reader
	zstd *zstd.Decoder
}

// NewDecompressor returns a Decompressor whose output is at most limit bytes. It allocates on
// demand.
func NewDecompressor(limit int) *Decompressor { return &Decompressor{limit: limit} }

// Decompress returns the uncompressed records of a batch, given the bytes after its header. The
// result is valid until the next call; for an uncompressed batch it is the input itself. The error
// is ErrTooLarge or wraps the codec's.
func (d *Decompressor) Decompress(h batch.Header, compressed []byte) ([]byte, error) {
	if h.Codec() == codecNone {
		return compressed, nil
	}
	plain, err := d.decompress(h.Codec(), compressed)
	if errors.Is(err, ErrTooLarge) {
		return nil, ErrTooLarge
	}
	if err != nil {
		return nil, fmt.Errorf("decompress records: %w", err)
	}
	if cap(plain) <= maxRetainedBuffer {
		d.buf = plain[:0]
	}
	return plain, nil
}

func (d *Decompressor) decompress(codec int8, compressed []byte) ([]byte, error) {
	d.src.Reset(compressed)
	defer d.src.Reset(nil)
	switch codec {
	case codecGzip:
		if err := d.gzip.Reset(&d.src); err != nil {
			return nil, err
		}
		return d.read(&d.gzip)
	case codecSnappy:
		return d.decodeSnappy(compressed)
	case codecLZ4:
		if d.lz4 == nil {
			d.lz4 = lz4.NewReader(nil)
		}
		d.lz4.Reset(&d.src)
		return d.read(d.lz4)
	case codecZstd:
		return d.decodeZstd(compressed)
	default:
		return nil, fmt.Errorf("unknown codec %d", codec)
	}
}

// read reads r to EOF, up to the limit.
func (d *Decompressor) read(r io.Reader) ([]byte, error) {
	for plain := d.buf; ; {
		if len(plain) == cap(plain) {
			plain = slices.Grow(plain, min(max(len(plain), 64<<10), d.limit+1-len(plain)))
		}
		n, err := r.Read(plain[len(plain):min(cap(plain), d.limit+1)])
		plain = plain[:len(plain)+n]
		switch {
		case len(plain) > d.limit:
			return nil, ErrTooLarge
		case err == io.EOF:
			return plain, nil
		case err != nil:
			return nil, err
		}
	}
}

func (d *Decompressor) decodeZstd(compressed []byte) (plain []byte, err error) {
	if d.zstd == nil {
		if d.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(WindowMax), zstd.WithDecoderMaxMemory(uint64(d.limit))); err != nil {
			return nil, err
		}
	}
	plain, err = d.zstd.DecodeAll(compressed, d.buf)
	if errors.Is(err, zstd.ErrDecoderSizeExceeded) || errors.Is(err, zstd.ErrWindowSizeExceeded) {
		return nil, ErrTooLarge
	}
	return plain, err
}

// xerial is the magic of snappy-java's framing. It is followed by two 4-byte versions and then
// blocks, each with a 4-byte length prefix. Other clients send a single raw block, which cannot
// start with this magic.
var xerial = []byte("\x82SNAPPY\x00")

func (d *Decompressor) decodeSnappy(compressed []byte) ([]byte, error) {
	if !bytes.HasPrefix(compressed, xerial) {
		return d.appendBlock(d.buf, compressed)
	}
	if len(compressed) < len(xerial)+8 {
		return nil, io.ErrUnexpectedEOF
	}
	plain := d.buf
	for compressed = compressed[len(xerial)+8:]; len(compressed) > 0; {
		if len(compressed) < 4 || int64(binary.BigEndian.Uint32(compressed)) > int64(len(compressed)-4) {
			return nil, io.ErrUnexpectedEOF
		}
		end := 4 + int(binary.BigEndian.Uint32(compressed))
		var err error
		if plain, err = d.appendBlock(plain, compressed[4:end]); err != nil {
			return nil, err
		}
		compressed = compressed[end:]
	}
	return plain, nil
}

func (d *Decompressor) appendBlock(plain, block []byte) ([]byte, error) {
	n, err := snappy.DecodedLen(block)
	if err != nil {
		return nil, err
	}
	if n > d.limit-len(plain) {
		return nil, ErrTooLarge
	}
	plain = slices.Grow(plain, n)
	if _, err := snappy.Decode(plain[len(plain):len(plain)+n], block); err != nil {
		return nil, err
	}
	return plain[:len(plain)+n], nil
}
