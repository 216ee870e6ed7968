// Package textfile reads text as editors and shells save it, and parses Java properties files.
//
// Invariants:
//
//  1. Decoding never replaces a character: input that cannot be converted exactly is an error.
//  2. A complete line is returned without waiting for more input.
//
// The decoders of golang.org/x/text keep neither: they substitute U+FFFD, and hold back a first
// line that is shorter than a byte order mark (BOM).
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// ErrEncoding is wrapped by every error about the encoding of the input.
var ErrEncoding = errors.New("save it as UTF-8")

// ErrGzip is the error for input that is compressed. It wraps ErrEncoding.
var ErrGzip = fmt.Errorf("the input is compressed with gzip: decompress it and %w", ErrEncoding)

// BOM is the byte order mark in UTF-8.
const BOM = "\uFEFF"

const (
	sampleBytes = 1 << 10  // input from which the encoding is detected
	blockBytes  = 32 << 10 // size of one read of UTF-16
)

// Decode returns all that NewReader reads from data.
func Decode(data []byte) ([]byte, error) { return io.ReadAll(NewReader(bytes.NewReader(data))) }

// NewReader returns a reader that drops a leading UTF-8 BOM and converts UTF-16 with a BOM to
// UTF-8. UTF-32, invalid UTF-16, UTF-16 without a BOM and gzip are errors that wrap ErrEncoding.
// Any other input passes through unchanged, including line ends and invalid UTF-8.
//
// A complete line is returned without waiting for more input, so r may be a terminal or a pipe.
func NewReader(r io.Reader) io.Reader { return &reader{source: r} }

type reader struct {
	source   io.Reader
	detected bool
	order    binary.ByteOrder // nil unless the input is UTF-16
	raw      []byte           // UTF-16 that is not converted yet: less than one character
	ready    bytes.Buffer     // text to return before err
	err      error
}

// Read implements io.Reader.
func (r *reader) Read(p []byte) (int, error) {
	if !r.detected {
		r.detected = true
		r.detect()
	}
	for r.ready.Len() == 0 && r.err == nil && r.order != nil {
		r.fill(blockBytes)
		r.convert()
	}
	switch {
	case r.ready.Len() > 0:
		return r.ready.Read(p)
	case r.err != nil:
		return 0, r.err
	}
	return r.source.Read(p)
}

// fill appends one read to raw, up to a total of size bytes.
func (r *reader) fill(size int) {
	if cap(r.raw) < size {
		r.raw = append(make([]byte, 0, size), r.raw...)
	}
	var n int
	n, r.err = r.source.Read(r.raw[len(r.raw):size])
	r.raw = r.raw[:len(r.raw)+n]
}

// detect reads at least the first line, or sampleBytes of it, and chooses the encoding.
func (r *reader) detect() {
	for r.err == nil && len(r.raw) < sampleBytes && bytes.IndexByte(r.raw, '\n') < 0 {
		r.fill(sampleBytes)
	}
	begins := func(mark string) bool { return bytes.HasPrefix(r.raw, []byte(mark)) }
	switch {
	case begins("\x1f\x8b\x08"):
		r.err = ErrGzip
	case begins("\xff\xfe\x00\x00"), begins("\x00\x00\xfe\xff"):
		r.err = fmt.Errorf("the text is UTF-32: %w", ErrEncoding)
	case begins("\xff\xfe"):
		r.order, r.raw = binary.LittleEndian, r.raw[2:]
		r.convert()
	case begins("\xfe\xff"):
		r.order, r.raw = binary.BigEndian, r.raw[2:]
		r.convert()
	case looksLikeUTF16(r.raw, binary.LittleEndian), looksLikeUTF16(r.raw, binary.BigEndian):
		r.err = fmt.Errorf("the text looks like UTF-16 without a byte order mark: %w", ErrEncoding)
	default:
		r.ready.Write(bytes.TrimPrefix(r.raw, []byte(BOM)))
	}
}

// convert moves the complete characters of raw to ready.
func (r *reader) convert() {
	rest := r.raw
	for {
		c, size := decodeUTF16(rest, r.order)
		if size == 0 {
			break
		}
		if c < 0 {
			r.err = fmt.Errorf("invalid UTF-16 (unpaired surrogate): %w", ErrEncoding)
			return
		}
		r.ready.WriteRune(c)
		rest = rest[size:]
	}
	r.raw = append(r.raw[:0], rest...)
	if len(r.raw) > 0 && errors.Is(r.err, io.EOF) {
		r.err = fmt.Errorf("invalid UTF-16 (the last character is incomplete): %w", ErrEncoding)
	}
}

// decodeUTF16 returns the first character of data and its size in bytes. The character is negative
// for an unpaired surrogate, and the size is 0 if data ends before the character does.
func decodeUTF16(data []byte, order binary.ByteOrder) (c rune, size int) {
	if len(data) < 2 {
		return 0, 0
	}
	if c = rune(order.Uint16(data)); !utf16.IsSurrogate(c) {
		return c, 2
	}
	if len(data) < 4 {
		return 0, 0
	}
	if c = utf16.DecodeRune(c, rune(order.Uint16(data[2:]))); c == unicode.ReplacementChar {
		return -1, 2
	}
	return c, 4
}

// looksLikeUTF16 reports whether sample is printable text in UTF-16 that is either mostly ASCII, or
// has a line end and is not UTF-8 text as well. ASCII has a zero byte in UTF-16, so input without
// zero bytes never qualifies.
func looksLikeUTF16(sample []byte, order binary.ByteOrder) bool {
	var ascii, total int
	var lineEnd bool
	for rest := sample; ; total++ {
		c, size := decodeUTF16(rest, order)
		if size == 0 {
			break
		}
		if !printable(c) {
			return false
		}
		if c < utf8.RuneSelf {
			ascii++
		}
		lineEnd = lineEnd || c == '\n'
		rest = rest[size:]
	}
	isUTF8 := utf8.Valid(sample) && !bytes.ContainsFunc(sample, func(c rune) bool { return c != 0 && !printable(c) })
	return ascii >= 2 && (2*ascii > total || lineEnd && !isUTF8)
}

func printable(c rune) bool {
	return c >= 0 && (unicode.IsGraphic(c) || unicode.IsSpace(c) || unicode.Is(unicode.Cf, c))
}
