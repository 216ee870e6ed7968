package codectest

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"

	"github.com/pierrec/lz4/v4"
)

// Descriptor bytes of an lz4 frame: version 1 with independent blocks, of at most 64 KiB.
const (
	lz4Flags = 0x60
	lz4Max64 = 0x40
)

var lz4Variants = []variant{
	{"one block", Readable, lz4Plain},
	{"two blocks", Readable, lz4Frame(lz4Flags, lz4Max64, halves(lz4Block))},
	{"stored block", Readable, lz4Frame(lz4Flags, lz4Max64, lz4Stored)},
	{"256 KiB blocks", Readable, lz4Frame(lz4Flags, 0x50, lz4Block)},
	{"1 MiB blocks", Readable, lz4Frame(lz4Flags, 0x60, lz4Block)},
	{"4 MiB blocks", Readable, lz4Frame(lz4Flags, 0x70, lz4Block)},
	{"content checksum", Readable, lz4Frame(lz4Flags|0x04, lz4Max64, halves(lz4Block))},
	{"content size", Readable, lz4Frame(lz4Flags|0x08, lz4Max64, lz4Block)},
	{"block checksums", Readable, lz4Frame(lz4Flags|0x10, lz4Max64, halves(lz4Summed))},
	{"empty stored last block", Readable, lz4Frame(lz4Flags, lz4Max64, around(nil, lz4Block, lz4Stored(nil)...))},
	{"empty stored last block with content checksum", Readable, lz4Frame(lz4Flags|0x04, lz4Max64, around(nil, lz4Block, lz4Stored(nil)...))},
	{"empty compressed last block", Readable, lz4Frame(lz4Flags, lz4Max64, around(nil, lz4Block, 1, 0, 0, 0, 0))},
	{"5 literals after the last match", Readable, lz4Frame(lz4Flags, lz4Max64, lz4Ending(5))},

	{"linked blocks", Unreadable, lz4Frame(lz4Flags&^0x20, lz4Max64, halves(lz4Block))},
	{"linked flag on one block", Unreadable, lz4Frame(lz4Flags&^0x20, lz4Max64, lz4Block)},
	{"two frames", Unreadable, halves(lz4Plain)},
	{"empty second frame", Unreadable, around(nil, lz4Plain, lz4Frame(lz4Flags, lz4Max64, bytes.Clone)(nil)...)},
	{"leading skippable frame", Unreadable, around(skippableFrame, lz4Plain)},
	{"trailing skippable frame", Unreadable, around(nil, lz4Plain, skippableFrame...)},
	{"legacy frame", Unreadable, around([]byte("\x02\x21\x4c\x18"), lz4Block)},
	{"no frame", Unreadable, func(p []byte) []byte { return lz4Block(p)[4:] }},
	{"dictionary ID", Unreadable, lz4Frame(lz4Flags|0x01, lz4Max64, lz4Block)},
	{"version 2", Unreadable, lz4Frame(lz4Flags^0xc0, lz4Max64, lz4Block)},
	{"reserved flag", Unreadable, lz4Frame(lz4Flags|0x02, lz4Max64, lz4Block)},
	{"reserved low bit of the block size", Unreadable, lz4Frame(lz4Flags, lz4Max64|0x01, lz4Block)},
	{"reserved high bit of the block size", Unreadable, lz4Frame(lz4Flags, lz4Max64|0x80, lz4Block)},
	{"block size 3", Unreadable, lz4Frame(lz4Flags, 0x30, lz4Block)},
	{"wrong header checksum", Unreadable, flip(lz4Plain, 6, 1)},
	{"wrong block checksum", Unreadable, flip(lz4Frame(lz4Flags|0x10, lz4Max64, lz4Summed), -5, 1)},
	{"wrong content checksum", Unreadable, flip(lz4Frame(lz4Flags|0x04, lz4Max64, lz4Block), -1, 1)},
	{"wrong content size", Unreadable, func(p []byte) []byte {
		return lz4Frame(lz4Flags|0x08, lz4Max64, func([]byte) []byte { return lz4Block(p) })(p[1:])
	}},
	{"no end mark", Unreadable, cut(lz4Plain, 4)},
	{"trailing byte", Unreadable, around(nil, lz4Plain, 0)},
	{"trailing zeros", Unreadable, around(nil, lz4Plain, 0, 0, 0, 0)},
	{"empty stored block before the end", Unreadable, lz4Frame(lz4Flags, lz4Max64, halves(around(nil, lz4Block, lz4Stored(nil)...)))},
	{"empty compressed block before the end", Unreadable, lz4Frame(lz4Flags, lz4Max64, halves(around(nil, lz4Block, 1, 0, 0, 0, 0)))},
	{"1 literal after the last match", Unreadable, lz4Frame(lz4Flags, lz4Max64, lz4Ending(1))},
	{"4 literals after the last match", Unreadable, lz4Frame(lz4Flags, lz4Max64, lz4Ending(4))},
	{"block ends with a match", Unreadable, lz4Frame(lz4Flags, lz4Max64, lz4Ending(0))},
}

// lz4FullVariants need more than 64 KiB of one letter.
var lz4FullVariants = []variant{
	{"match 12 bytes before the end of a full block", Readable, lz4Frame(lz4Flags, lz4Max64, lz4Full(12))},
	{"match 11 bytes before the end of a full block", Unreadable, lz4Frame(lz4Flags, lz4Max64, lz4Full(11))},
	{"block expands beyond the block size", Unreadable, lz4Plain},
	{"stored block beyond the block size", Unreadable, lz4Frame(lz4Flags, lz4Max64, lz4Stored)},
}

var lz4Plain = lz4Frame(lz4Flags, lz4Max64, lz4Block)

// lz4Frame writes a frame with the given descriptor bytes around the output of blocks.
func lz4Frame(flags, blockSize byte, blocks packer) packer {
	return func(p []byte) []byte {
		descriptor := []byte{flags, blockSize}
		if flags&0x08 != 0 {
			descriptor = binary.LittleEndian.AppendUint64(descriptor, uint64(len(p)))
		}
		if flags&0x01 != 0 {
			descriptor = append(descriptor, le32(7)...)
		}
		frame := slices.Concat([]byte("\x04\x22\x4d\x18"), descriptor, xxh32(descriptor)[1:2], blocks(p), le32(0))
		if flags&0x04 != 0 {
			frame = append(frame, xxh32(p)...)
		}
		return frame
	}
}

// xxh32 returns lz4's checksum of b. The library exports it only as the end of a frame.
func xxh32(b []byte) []byte {
	frame := written(b, func(w io.Writer) io.WriteCloser {
		z := lz4.NewWriter(w)
		must(z.Apply(lz4.BlockSizeOption(lz4.Block64Kb)))
		return z
	})
	return frame[len(frame)-4:]
}

func lz4Block(plain []byte) []byte {
	block := make([]byte, lz4.CompressBlockBound(len(plain)))
	n, err := lz4.CompressBlock(plain, block, nil)
	must(err)
	return append(le32(n), block[:n]...)
}

func lz4Stored(plain []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(nil, 1<<31|uint32(len(plain))), plain...)
}

func lz4Summed(plain []byte) []byte {
	block := lz4Block(plain)
	return append(block, xxh32(block[4:])...)
}

// lz4Full writes a first block of 64 KiB whose last match, of 4 bytes, starts tail bytes before its
// end.
func lz4Full(tail int) packer {
	return func(p []byte) []byte {
		const full, head = 64 << 10, 100
		more := full - head - tail - 4 - 15 // the first match's length beyond its token's
		block := slices.Concat([]byte{0xff, head - 15}, p[:head], []byte{1, 0},
			bytes.Repeat([]byte{255}, more/255), []byte{byte(more % 255)},
			[]byte{0, 1, 0, byte(tail-4) << 4}, p[full-tail+4:full])
		return slices.Concat(le32(len(block)), block, lz4Block(p[full:]))
	}
}

// lz4Ending writes a first block that ends with a match of 8 bytes and that many literals.
func lz4Ending(literals int) packer {
	return func(p []byte) []byte {
		at := bytes.Index(p, []byte("aaaaaaaaa")) + 1 // between 15 and 269
		end := at + 8 + literals
		block := slices.Concat([]byte{0xf4, byte(at - 15)}, p[:at], []byte{1, 0})
		if literals > 0 {
			block = slices.Concat(block, []byte{byte(literals << 4)}, p[at+8:end])
		}
		return slices.Concat(le32(len(block)), block, lz4Block(p[end:]))
	}
}
