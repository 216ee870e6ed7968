package codectest

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/snappy"
)

var snappyVariants = []variant{
	{"one block", Readable, snappyBlock},
	{"best compression", Readable, func(p []byte) []byte { return s2.EncodeSnappyBest(nil, p) }},
	{"copy with a 4-byte offset", Readable, snappyCopy(0x1f, 1, 0, 0, 0)},
	{"padded length", Readable, snappyPadded(5)},
	{"length of 6 bytes", Unreadable, snappyPadded(6)},
	{"S2 repeat code", Unreadable, snappyRepeat},
	{"S2 encoder", Unreadable, func(p []byte) []byte { return s2.EncodeBest(nil, p) }},
	{"2-byte offset 0", Unreadable, snappyCopy(0x0e, 1, 0, 0x0e, 0, 0)},
	{"two blocks", Unreadable, halves(snappyBlock)},
	{"trailing byte", Unreadable, around(nil, snappyBlock, 5)},
	{"stream format", Unreadable, func(p []byte) []byte {
		return written(p, func(w io.Writer) io.WriteCloser { return snappy.NewBufferedWriter(w) })
	}},

	{"xerial", Readable, xerialChunks},
	{"xerial version 2", Readable, around(xerialHeader(2, 2), xerialChunk)},
	{"xerial little-endian versions", Readable, around(xerialHeader(1<<24, 1<<24), xerialChunk)},
	{"xerial compatible version 0", Readable, around(xerialHeader(1, 0), xerialChunk)},
	{"xerial empty blocks", Readable, around(xerialHeader(1, 1), halves(around(xerialChunk(nil), xerialChunk, xerialChunk(nil)...)))},
	{"xerial version 0", Readable, around(xerialHeader(0, 0), xerialChunk)},
	{"xerial negative version", Readable, around(xerialHeader(1<<31, 1), xerialChunk)},
	{"xerial chunk of length 0", Unreadable, around(nil, xerialChunks, 0, 0, 0, 0)},
	{"xerial two streams", Unreadable, halves(xerialChunks)},
	{"xerial trailing byte", Unreadable, around(nil, xerialChunks, 0)},
	{"xerial S2 repeat code", Unreadable, around(xerialHeader(1, 1), func(p []byte) []byte { return prefixed(snappyRepeat(p)) })},
}

var (
	// snappyRepeat copies 4 bytes from offset 1, and 4 more from offset 0: S2's "same offset".
	snappyRepeat = snappyCopy(0x01, 1, 0x01, 0)
	xerialChunks = around(xerialHeader(1, 1), halves(xerialChunk))
)

func snappyBlock(plain []byte) []byte { return snappy.Encode(nil, plain) }

// snappyCopy writes literals, and in place of 8 repetitions of one byte the given elements.
func snappyCopy(elements ...byte) packer {
	literal := func(b []byte) []byte { return slices.Concat([]byte{63 << 2}, le32(len(b)-1), b) }
	return func(p []byte) []byte {
		at := bytes.Index(p, []byte("aaaaaaaaa")) + 1
		return slices.Concat(binary.AppendUvarint(nil, uint64(len(p))), literal(p[:at]), elements, literal(p[at+8:]))
	}
}

// snappyPadded writes the uncompressed length as a varint of n bytes.
func snappyPadded(n int) packer {
	return func(p []byte) []byte {
		length := make([]byte, n)
		used := binary.PutUvarint(length, uint64(len(p)))
		for i := range n - 1 {
			length[i] |= 0x80
		}
		return append(length, snappyBlock(p)[used:]...)
	}
}

func xerialHeader(version, compatible uint32) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32([]byte("\x82SNAPPY\x00"), version), compatible)
}

func xerialChunk(plain []byte) []byte { return prefixed(snappyBlock(plain)) }

func prefixed(block []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(block))), block...)
}
