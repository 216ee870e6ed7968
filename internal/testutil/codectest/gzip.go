package codectest

import (
	"compress/gzip"
	"compress/zlib"
	"hash/crc32"
	"io"
	"slices"
	"strings"
)

// A member without its trailer is missing here, because librdkafka 2.0.2 loops on it for ever.
var gzipVariants = []variant{
	{"one member", Readable, gzipMember},
	{"text flag", Readable, gzipHeader(0x01, "")},
	{"extra field, name and comment", Readable, gzipHeader(0x1c, "\x04\x00ab\x00\x00name\x00comment\x00")},
	{"header checksum", Readable, gzipHeader(0x02, "")},
	{"empty second member", Readable, around(nil, gzipMember, gzipMember(nil)...)},
	{"two members", Unreadable, halves(gzipMember)},
	{"empty first member", Unreadable, around(gzipMember(nil), gzipMember)},
	{"reserved flag", Unreadable, gzipHeader(0x20, "")},
	{"wrong header checksum", Unreadable, flip(gzipHeader(0x02, ""), 10, 1)},
	{"wrong checksum", Unreadable, flip(gzipMember, -8, 1)},
	{"wrong size", Unreadable, flip(gzipMember, -4, 1)},
	{"zlib format", Unreadable, func(p []byte) []byte {
		return written(p, func(w io.Writer) io.WriteCloser { return zlib.NewWriter(w) })
	}},
	{"trailing byte", Tolerated, around(nil, gzipMember, 0)},
	{"trailing bytes", Tolerated, around(nil, gzipMember, make([]byte, 32)...)},
	{"name of 600 bytes", Tolerated, gzipHeader(0x08, strings.Repeat("n", 600)+"\x00")},
}

func gzipMember(plain []byte) []byte {
	return written(plain, func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) })
}

// gzipHeader writes a member with the given flags and optional header fields.
func gzipHeader(flags byte, fields string) packer {
	return func(p []byte) []byte {
		member := gzipMember(p)
		member[3] = flags
		header := slices.Concat(member[:10], []byte(fields))
		if flags&0x02 != 0 {
			header = append(header, le32(int(crc32.ChecksumIEEE(header)))[:2]...)
		}
		return append(header, member[10:]...)
	}
}
