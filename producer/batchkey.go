package producer

import (
	"bytes"
	"hash/crc32"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// batchKey identifies a batch within its partition by its first record. The ledger takes batches
// with the same key for attempts of one batch, which can only add doubt.
type batchKey struct {
	timestamp int64  // Unix milliseconds
	content   uint32 // checksum of the key, the value and the headers' values
}

// keyOf returns the key of a batch that starts with r.
func keyOf(r *kgo.Record) batchKey {
	sum := addChecksum(0, r.Key, r.Value)
	for _, h := range r.Headers {
		sum = addChecksum(sum, h.Value)
	}
	return batchKey{r.Timestamp.UnixMilli(), sum}
}

func addChecksum(sum uint32, parts ...[]byte) uint32 {
	for _, part := range parts {
		sum = crc32.Update(sum, castagnoli, part)
	}
	return sum
}

// batchContent describes the records of a batch.
type batchContent struct {
	first   uint32 // see batchKey.content
	records int
}

// parseContent reads the uncompressed records of a batch. It fails unless the first one has the
// batch's base timestamp.
func parseContent(records []byte) (c batchContent, ok bool) {
	var first kmsg.Record
	if first.UnsafeReadFrom(records) != nil || first.TimestampDelta64 != 0 {
		return c, false
	}
	c.first = addChecksum(0, first.Key, first.Value)
	for _, h := range first.Headers {
		c.first = addChecksum(c.first, h.Value)
	}
	r := kbin.Reader{Src: records}
	for ; len(r.Src) > 0 && r.Ok(); c.records++ {
		r.Span(int(r.Varint()))
	}
	return c, r.Ok()
}

// watchingCompressor shows the ledger each batch that franz-go encodes. franz-go calls it under the
// lock that it needs to fail the batch, so no record can fail unnoticed between encoding and the
// write.
type watchingCompressor struct {
	codec  kgo.Compressor // nil without compression
	ledger *ledger
}

// Compress implements kgo.Compressor.
func (c watchingCompressor) Compress(dst *bytes.Buffer, src []byte, flags ...kgo.CompressFlag) ([]byte, kgo.CompressionCodecType) {
	payload, codec := src, kgo.CodecNone
	if c.codec != nil {
		// franz-go writes src unless the compression saves bytes.
		if compressed, used := c.codec.Compress(dst, src, flags...); compressed != nil && len(compressed) < len(src) {
			payload, codec = compressed, used
		}
	}
	if content, ok := parseContent(src); ok {
		c.ledger.noteEncoded(addChecksum(0, payload), content)
	} else {
		c.ledger.doubtAll()
	}
	return payload, codec
}
