// Package codectest builds the variants of each compression format, and states which of them the
// broker must accept. test/javaclient checks each verdict against the Java client and librdkafka.
package codectest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"slices"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Verdict says how consumers and the broker treat a variant.
type Verdict string

// The verdicts. The broker accepts only Readable variants.
const (
	// Readable: the Java client and librdkafka both return all records.
	Readable Verdict = "readable"
	// Unreadable: at least one of the two fails or loses records.
	Unreadable Verdict = "unreadable"
	// Tolerated: both return all records, but Go clients do not.
	Tolerated Verdict = "tolerated"
)

// Variant is one way to compress the records of a batch.
type Variant struct {
	Codec
	Verdict Verdict
	// Values are the record values for which the codec's Pack is written.
	Values [][]byte
}

// Batch returns a compressed batch of the variant's values, without a producer ID.
func (v Variant) Batch() []byte { return v.Compress(rawclient.Plain(v.Values...).Bytes()) }

type variant struct {
	name    string
	verdict Verdict
	pack    func(plain []byte) []byte
}

// Variants returns the variants of all four codecs. Their names are unique.
func Variants() []Variant {
	var all []Variant
	add := func(codec string, number uint16, variants []variant, values [][]byte) {
		for _, v := range variants {
			c := Codec{Name: codec + ": " + v.name, Attributes: number, Pack: v.pack}
			all = append(all, Variant{c, v.verdict, values})
		}
	}
	add("gzip", 1, gzipVariants, payments())
	add("snappy", 2, snappyVariants, payments())
	add("lz4", 3, lz4Variants, payments())
	add("lz4", 3, lz4FullVariants, [][]byte{bytes.Repeat([]byte("a"), 66_000)})
	add("zstd", 4, zstdVariants, payments())
	return all
}

// payments returns about 3 KB of values, each with a run of one letter.
func payments() [][]byte {
	var values [][]byte
	for i := range 40 {
		values = append(values, fmt.Appendf(nil, `{"id":%d,"amount":"%d.%02d","state":"paid","note":"%s"}`,
			1000+i, i*31%500, i, bytes.Repeat([]byte("a"), 20)))
	}
	return values
}

type packer = func(plain []byte) []byte

// halves compresses each half of the input on its own.
func halves(pack packer) packer {
	return func(p []byte) []byte { return slices.Concat(pack(p[:len(p)/2]), pack(p[len(p)/2:])) }
}

// around puts fixed bytes before and after the output of pack.
func around(before []byte, pack packer, after ...byte) packer {
	return func(p []byte) []byte { return slices.Concat(before, pack(p), after) }
}

// flip inverts bits of one byte of the output. A negative position counts from the end.
func flip(pack packer, at int, bits byte) packer {
	return func(p []byte) []byte {
		b := pack(p)
		b[(at+len(b))%len(b)] ^= bits
		return b
	}
}

// cut removes the last n bytes of the output.
func cut(pack packer, n int) packer {
	return func(p []byte) []byte {
		b := pack(p)
		return b[:len(b)-n]
	}
}

func le32(n int) []byte { return binary.LittleEndian.AppendUint32(nil, uint32(n)) }

// skippableFrame is the same in lz4 and zstd.
var skippableFrame = []byte("\x50\x2a\x4d\x18\x04\x00\x00\x00skip")

// written returns the output of a compressing writer.
func written(plain []byte, open func(io.Writer) io.WriteCloser) []byte {
	var b bytes.Buffer
	w := open(&b)
	_, err := w.Write(plain)
	must(err)
	must(w.Close())
	return b.Bytes()
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
