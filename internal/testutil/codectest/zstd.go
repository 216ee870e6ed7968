package codectest

import (
	"encoding/binary"
	"slices"

	"github.com/klauspost/compress/zstd"
)

// zstdWindow64 is the window descriptor for 64 KiB.
const zstdWindow64 = 6 << 3

var zstdVariants = []variant{
	{"one frame", Readable, zstdEncoded},
	{"no checksum", Readable, cut(flip(zstdEncoded, 4, 0x04), 4)},
	{"no content size", Readable, zstdPlain},
	{"content size", Readable, zstdSized(0)},
	{"window of 128 MiB", Readable, zstdFrame(zstdRaw, 0, 17<<3)},
	{"dictionary ID 0", Readable, zstdFrame(zstdRaw, 0x01, zstdWindow64, 0)},
	{"unused flag", Readable, zstdFrame(zstdRaw, 0x10, zstdWindow64)},
	{"empty blocks", Readable, zstdFrame(halves(around(zstdRaw(nil), zstdRaw)), 0, zstdWindow64)},
	{"two frames", Readable, halves(zstdEncoded)},
	{"two frames without content size", Readable, halves(zstdPlain)},
	{"empty frames", Readable, halves(around(zstdPlain(nil), zstdEncoded, zstdPlain(nil)...))},
	{"leading skippable frame", Readable, around(skippableFrame, zstdEncoded)},
	{"trailing skippable frame", Readable, around(nil, zstdEncoded, skippableFrame...)},
	{"skippable frames between frames", Readable, halves(around(skippableFrame, zstdEncoded, skippableFrame...))},

	{"window of 144 MiB", Unreadable, zstdFrame(zstdRaw, 0, 17<<3|1)},
	{"block larger than the window", Unreadable, zstdFrame(zstdRaw, 0, 0)},
	{"dictionary ID", Unreadable, zstdFrame(zstdRaw, 0x01, zstdWindow64, 7)},
	{"reserved flag", Unreadable, zstdFrame(zstdRaw, 0x08, zstdWindow64)},
	{"content size too small", Unreadable, zstdSized(-1)},
	{"content size too large", Unreadable, zstdSized(1)},
	{"wrong checksum", Unreadable, flip(zstdEncoded, -1, 1)},
	{"no last block", Unreadable, cut(zstdPlain, 3)},
	{"trailing byte", Unreadable, around(nil, zstdEncoded, 0)},
	{"trailing zeros", Unreadable, around(nil, zstdEncoded, make([]byte, 8)...)},
	{"truncated skippable frame", Unreadable, cut(around(nil, zstdEncoded, skippableFrame...), 1)},
	{"block larger than its single segment", Unreadable, func(p []byte) []byte {
		// a compressed block of 20 raw literals and no sequences, in a frame of 20 bytes
		frame := slices.Concat([]byte("\x28\xb5\x2f\xfd\x20\x14"), le32(22<<3 | 5)[:3], []byte{20 << 3}, p[:20], []byte{0})
		return append(frame, zstdEncoded(p[20:])...)
	}},
	{"compressed block expands beyond the window", Unreadable, func(p []byte) []byte {
		frame := zstdEncoded(p)
		var h zstd.Header
		must(h.Decode(frame))
		return slices.Concat([]byte("\x28\xb5\x2f\xfd\x04\x00"), frame[h.HeaderSize:])
	}},
}

var zstdPlain = zstdFrame(zstdRaw, 0, zstdWindow64)

// zstdEncoded writes a compressed frame with a content size and a checksum. An encoder has channels,
// so tests in different synctest bubbles cannot share one.
func zstdEncoded(plain []byte) []byte {
	e, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(64<<10))
	must(err)
	return e.EncodeAll(plain, nil)
}

// zstdFrame writes a frame with the given header, the output of blocks and an empty last block.
func zstdFrame(blocks packer, header ...byte) packer {
	return around(append([]byte("\x28\xb5\x2f\xfd"), header...), blocks, 1, 0, 0)
}

// zstdSized writes a frame whose content size is off by the given number of bytes.
func zstdSized(off int) packer {
	return func(p []byte) []byte {
		return zstdFrame(zstdRaw, binary.LittleEndian.AppendUint32([]byte{0x80, zstdWindow64}, uint32(len(p)+off))...)(p)
	}
}

func zstdRaw(plain []byte) []byte { return append(le32(len(plain) << 3)[:3], plain...) }
