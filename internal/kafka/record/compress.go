package record

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// ErrNoRoom means that the compressed records do not fit the buffer. Compression stops there.
var ErrNoRoom = errors.New("compressed records are too large")

// Encoding is a codec, numbered as in the batch attributes, and a compression level in Kafka's
// range for that codec. The Go encoders have fewer levels, so neighboring ones may be equal.
type Encoding struct{ Codec, Level int }

// String returns the codec's name as in compression.type.
func (e Encoding) String() string { return codecNames[e.Codec] }

// WorkingBytes returns an upper bound on the memory of a Compressor for e.
func (e Encoding) WorkingBytes() int {
	switch {
	case e.Codec == codecNone:
		return 0
	case e.Codec != codecZstd:
		return 2 << 20
	case zstd.EncoderLevelFromZstd(e.Level) == zstd.SpeedBestCompression:
		return 48 << 20
	default:
		return 12 << 20
	}
}

// CompressedBytesMax returns an upper bound on the compressed size of n bytes, in any Encoding.
func CompressedBytesMax(n int) int { return n + n/64 + 256 }

// Compressor compresses one batch at a time, in the formats that Kafka's broker writes. It reuses
// its encoder.
type Compressor struct {
	out     fixedBuffer
	encoder encoder
}

type encoder interface {
	io.WriteCloser
	Reset(io.Writer)
}

// NewCompressor returns a Compressor for e. It fails if the codec or level is out of range.
func NewCompressor(e Encoding) (*Compressor, error) {
	var c Compressor
	var err error
	switch e.Codec {
	case codecNone:
	case codecGzip:
		c.encoder, err = gzip.NewWriterLevel(nil, e.Level)
	case codecSnappy:
		c.encoder = new(xerialWriter)
	case codecLZ4:
		w := lz4.NewWriter(nil)
		c.encoder, err = w, w.Apply(lz4.BlockSizeOption(lz4.Block64Kb), lz4.ChecksumOption(false),
			lz4.CompressionLevelOption(lz4Level(e.Level)))
	case codecZstd:
		c.encoder, err = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false),
			zstd.WithWindowSize(1<<20), zstd.WithEncoderLevel(zstd.EncoderLevelFromZstd(e.Level)))
	default:
		err = errors.New("unknown codec")
	}
	if err != nil {
		return nil, fmt.Errorf("create encoder for codec %d at level %d: %w", e.Codec, e.Level, err)
	}
	return &c, nil
}

// lz4Level maps Kafka's levels 1 to 17 to the encoder's nine. As in Kafka, the default level 9
// selects the fast algorithm instead.
func lz4Level(level int) lz4.CompressionLevel {
	if level == 9 {
		return lz4.Fast
	}
	return lz4.Level1 << (max(level-1, 0) / 2)
}

// Compress writes the compressed form of plain to dst and returns its length. It retains neither
// slice. It fails with ErrNoRoom if dst is too short.
func (c *Compressor) Compress(dst, plain []byte) (int, error) {
	return c.compress(dst, len(plain), func(w io.Writer) error {
		_, err := w.Write(plain)
		return err
	})
}

// CompressRecord is Compress for what AppendWithHeaders appends as the first record of a batch. It
// makes no uncompressed copy of the record, which can be a thousand times the size of the result.
func (c *Compressor) CompressRecord(dst, key, value []byte, headers iter.Seq2[[]byte, []byte]) (int, error) {
	count, headerBytes := measureHeaders(headers)

	return c.compress(dst, Size(0, key, value, headers), func(out io.Writer) error {
		w := bufio.NewWriterSize(out, xerialBlockBytes) // it keeps its first error for Flush
		writeNumber := func(n int) { _, _ = w.Write(binary.AppendVarint(w.AvailableBuffer(), int64(n))) }
		writeField := func(field []byte) {
			if field == nil {
				writeNumber(-1)
				return
			}
			writeNumber(len(field))
			_, _ = w.Write(field)
		}

		writeNumber(sizeUpToHeaders(0, key, value) + headerBytes)
		_, _ = w.Write([]byte{0, 0, 0}) // attributes, timestamp delta and offset delta
		writeField(key)
		writeField(value)

		writeNumber(int(count))
		for name, value := range headers {
			writeField(name)
			writeField(value)
		}
		return w.Flush()
	})
}

// compress is Compress for the size bytes that write produces.
func (c *Compressor) compress(dst []byte, size int, write func(io.Writer) error) (int, error) {
	c.out = fixedBuffer{dst: dst}
	defer func() { c.out.dst = nil }()
	if c.encoder == nil {
		err := write(&c.out)
		return c.out.used, err
	}

	if z, ok := c.encoder.(*zstd.Encoder); ok {
		z.ResetContentSize(&c.out, int64(size)) // saves librdkafka guessing the size
	} else {
		c.encoder.Reset(&c.out)
	}

	err := write(c.encoder)
	if err == nil {
		err = c.encoder.Close()
	}
	return c.out.used, err
}

// fixedBuffer is a writer that never grows.
type fixedBuffer struct {
	dst  []byte
	used int
}

func (b *fixedBuffer) Write(p []byte) (int, error) {
	if len(p) > len(b.dst)-b.used {
		return 0, ErrNoRoom
	}
	b.used += copy(b.dst[b.used:], p)
	return len(p), nil
}

// xerialWriter writes snappy-java's framing, with its block size. Each Write ends a block.
type xerialWriter struct {
	out     io.Writer
	chunk   []byte
	started bool // the stream has its header
}

const xerialBlockBytes = 32 << 10

func (w *xerialWriter) Reset(out io.Writer) { *w = xerialWriter{out: out, chunk: w.chunk} }

func (w *xerialWriter) Close() error { return nil }

func (w *xerialWriter) Write(plain []byte) (int, error) {
	if w.chunk == nil {
		w.chunk = make([]byte, 4+s2.MaxEncodedLen(xerialBlockBytes))
	}
	if !w.started {
		w.started = true
		header := append(append(w.chunk[:0], xerial...), 0, 0, 0, 1, 0, 0, 0, 1)
		if _, err := w.out.Write(header); err != nil {
			return 0, err
		}
	}

	for block := range slices.Chunk(plain, xerialBlockBytes) {
		n := len(s2.EncodeSnappy(w.chunk[4:], block))
		binary.BigEndian.PutUint32(w.chunk, uint32(n))
		if _, err := w.out.Write(w.chunk[:4+n]); err != nil {
			return 0, err
		}
	}
	return len(plain), nil
}
