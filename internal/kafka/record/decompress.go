package record

import (
	"bytes"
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

var codecNames = [...]string{"uncompressed", "gzip", "snappy", "lz4", "zstd"}

// WindowMax is the zstd window size at the highest compression level, in bytes. To accept every
// client's batches, however small, a Decompressor needs at least this limit.
const WindowMax = 128 << 20

// UsualBytesMax is the uncompressed size that almost no batch exceeds.
const UsualBytesMax = 8 << 20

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
	// firstMember is the uncompressed size of the first member of the latest gzip input.
	firstMember int
}

// NewDecompressor returns a Decompressor whose output is at most limit bytes. It allocates on
// demand.
func NewDecompressor(limit int) *Decompressor { return &Decompressor{limit: limit} }

// NewDecompressorInto returns a Decompressor that writes to buf instead of growing a buffer. buf
// must be larger than limit.
func NewDecompressorInto(buf []byte, limit int) *Decompressor {
	return &Decompressor{limit: limit, buf: buf[:0]}
}

// DecompressProduced is like Decompress for a new batch that has passed CheckFormat. It also
// rejects records after the first gzip member, which librdkafka does not read.
func (d *Decompressor) DecompressProduced(h batch.Header, compressed []byte) ([]byte, error) {
	plain, err := d.Decompress(h, compressed)
	if err == nil && h.Codec() == codecGzip && d.firstMember < len(plain) {
		return nil, formatError(codecGzip, errors.New("data follows the first member: send exactly one member"))
	}
	return plain, err
}

// Decompress returns the uncompressed records of a batch, given the bytes after its header. The
// result is valid until the next call; for an uncompressed batch it is the input itself. The error
// is ErrTooLarge or wraps the codec's.
//
// It accepts formats that CheckFormat rejects, because old logs can have such batches.
func (d *Decompressor) Decompress(h batch.Header, compressed []byte) ([]byte, error) {
	if h.Codec() == codecNone {
		return compressed, nil
	}
	plain, err := d.decodeByCodec(h.Codec(), compressed)
	if errors.Is(err, ErrTooLarge) {
		return nil, ErrTooLarge
	}
	if err != nil {
		return nil, fmt.Errorf("decompress records: %w", truncatedAtEOF(err))
	}
	if cap(plain) <= maxRetainedBuffer {
		d.buf = plain[:0]
	}
	return plain, nil
}

func (d *Decompressor) decodeByCodec(codec int8, compressed []byte) ([]byte, error) {
	d.src.Reset(compressed)
	defer d.src.Reset(nil)
	switch codec {
	case codecGzip:
		return d.decodeGzip()
	case codecSnappy:
		return d.decodeSnappy(compressed)
	case codecLZ4:
		if d.lz4 == nil {
			d.lz4 = lz4.NewReader(nil)
		}
		d.lz4.Reset(&d.src)
		return d.read(d.buf, d.lz4)
	case codecZstd:
		return d.decodeZstd(compressed)
	default:
		return nil, fmt.Errorf("unknown codec %d", codec)
	}
}

// decodeGzip decodes all members in d.src.
func (d *Decompressor) decodeGzip() ([]byte, error) {
	if err := d.gzip.Reset(&d.src); err != nil {
		return nil, err
	}
	d.gzip.Multistream(false)
	plain, err := d.read(d.buf, &d.gzip)
	d.firstMember = len(plain)
	if err != nil || d.src.Len() == 0 {
		return plain, err
	}
	if err := d.gzip.Reset(&d.src); err != nil {
		return nil, err
	}
	return d.read(plain, &d.gzip)
}

// read appends r to plain until EOF, up to the limit.
func (d *Decompressor) read(plain []byte, r io.Reader) ([]byte, error) {
	for {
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

func (d *Decompressor) decodeSnappy(compressed []byte) ([]byte, error) {
	plain := d.buf
	err := eachSnappyBlock(compressed, func(block []byte) (err error) {
		plain, err = d.appendBlock(plain, block)
		return err
	})
	return plain, err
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

// truncatedAtEOF replaces a codec's EOF, which a client would take for a broken connection.
func truncatedAtEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errTruncated
	}
	return err
}
