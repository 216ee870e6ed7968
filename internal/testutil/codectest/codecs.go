package codectest

import (
	"bytes"
	"encoding/binary"
	"io"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Codec is a compression codec for record batches.
type Codec struct {
	Name       string
	Attributes uint16
	Pack       func(plain []byte) []byte
}

// Codecs lists every encoding that clients use. Snappy has two: librdkafka and the Go clients send
// one block, and the Java client uses xerial framing.
var Codecs = []Codec{
	{"none", 0, func(plain []byte) []byte { return plain }},
	{"gzip", 1, func(plain []byte) []byte {
		return written(plain, func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) })
	}},
	{"snappy", 2, func(plain []byte) []byte { return snappy.Encode(nil, plain) }},
	{"snappy-xerial", 2, xerial},
	{"lz4", 3, func(plain []byte) []byte {
		return written(plain, func(w io.Writer) io.WriteCloser { return lz4.NewWriter(w) })
	}},
	{"zstd", 4, func(plain []byte) []byte {
		return written(plain, func(w io.Writer) io.WriteCloser {
			encoder, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1))
			if err != nil {
				panic(err) // invalid option
			}
			return encoder
		})
	}},
}

// Compress returns a copy of the batch with compressed records.
func (c Codec) Compress(raw []byte) []byte {
	packed := append(bytes.Clone(raw[:rawclient.BatchHeaderSize]), c.Pack(raw[rawclient.BatchHeaderSize:])...)
	binary.BigEndian.PutUint16(packed[rawclient.FieldAttributes:], c.Attributes)
	binary.BigEndian.PutUint32(packed[rawclient.FieldBatchLength:], uint32(len(packed)-rawclient.FieldLeaderEpoch))
	rawclient.Seal(packed)
	return packed
}

// xerial encodes with snappy-java's framing, in blocks of 32 KiB.
func xerial(plain []byte) []byte {
	packed := []byte("\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01")
	for len(plain) > 0 {
		n := min(len(plain), 32<<10)
		block := snappy.Encode(nil, plain[:n])
		packed = binary.BigEndian.AppendUint32(packed, uint32(len(block)))
		packed = append(packed, block...)
		plain = plain[n:]
	}
	return packed
}
