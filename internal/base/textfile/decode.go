// Package textfile reads text as editors and shells save it, and parses Java properties files.
//
// Invariants:
//
//  1. Text is UTF-8, unless a byte order mark (BOM) declares it to be UTF-16. Nothing is guessed.
//  2. Decoding never replaces a character: input that cannot be converted exactly is an error.
//  3. A complete line is returned without waiting for more input.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrEncoding is wrapped by every error about the encoding of the input. Such an error begins with
// the line number, and quotes nothing, because the input may be a secret.
var ErrEncoding = errors.New("save it as UTF-8")

// BOM is the byte order mark in UTF-8.
const BOM = "\uFEFF"

// Decode returns the text of a whole file, which must be valid. It also drops the BOM with which
// each part of joined files begins.
func Decode(data []byte) ([]byte, error) {
	text, _, err := transform.Bytes(NewDecoder(), data)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(bytes.Split(text, []byte("\n")), isBinary); i >= 0 {
		return nil, fmt.Errorf("line %d: invalid UTF-8 or a NUL byte: %w", i+1, ErrEncoding)
	}
	return leadingBOMs.ReplaceAll(text, nil), nil
}

// leadingBOMs matches at the start of a line. Each empty file among joined ones adds a BOM.
var leadingBOMs = regexp.MustCompile("(?m)^" + BOM + "+")

// isBinary reports whether data is anything other than text in UTF-8.
func isBinary(data []byte) bool { return !utf8.Valid(data) || bytes.IndexByte(data, 0) >= 0 }

// HasUTF16BOM reports whether NewDecoder converts the input that begins with data.
func HasUTF16BOM(data []byte) bool {
	return bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff"))
}

// MayHaveBOM reports whether NewDecoder may change the input that begins with data.
func MayHaveBOM(data []byte) bool { return len(data) > 0 && (data[0] == BOM[0] || data[0] >= 0xfe) }

// NewReader applies NewDecoder to r.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, NewDecoder()) }

// NewDecoder returns a transformer for one input. It drops a leading BOM, and converts UTF-16 with a
// BOM to UTF-8. Any other input passes through unchanged, including invalid UTF-8.
func NewDecoder() transform.Transformer {
	return &decoder{Transformer: unicode.BOMOverride(transform.Nop)}
}

// decoder adds invariants 2 and 3 to unicode.BOMOverride.
type decoder struct {
	transform.Transformer
	read, lines int
}

// Transform implements transform.Transformer.
func (d *decoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	// BOMOverride would hold back a first line that is shorter than a BOM.
	isShortLine := d.read == 0 && len(src) < len(BOM) && bytes.HasSuffix(src, []byte("\n"))
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF || isShortLine)
	d.read += nSrc

	text := dst[:nDst]
	if at := firstInvalid(text, src[:nSrc]); at >= 0 {
		line := d.lines + bytes.Count(text[:at], []byte("\n")) + 1
		return at, nSrc, fmt.Errorf("line %d: invalid UTF-16: %w", line, ErrEncoding)
	}
	d.lines += bytes.Count(text, []byte("\n"))
	return nDst, nSrc, err
}

// firstInvalid returns the position in text at which its source is not text in UTF-16, or -1. That is
// also the result if the source has passed through unchanged.
func firstInvalid(text, source []byte) int {
	// BOMOverride replaces invalid UTF-16 with U+FFFD, which valid input may contain too.
	if at := bytes.Index(text, []byte("\uFFFD")); at >= 0 && !isExact(text, source) {
		return at
	}

	// No text has a NUL. UTF-32 and binary data can begin like UTF-16, and must not be converted.
	if bytes.HasSuffix(source, text) {
		return -1
	}
	return bytes.IndexByte(text, 0)
}

// isExact reports whether text encodes back to its source, which may begin with a BOM.
func isExact(text, source []byte) bool {
	encodings := []encoding.Encoding{
		encoding.Nop,
		unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
		unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
	}
	return slices.ContainsFunc(encodings, func(e encoding.Encoding) bool {
		encoded, err := e.NewEncoder().Bytes(text)
		return err == nil && bytes.HasSuffix(source, encoded)
	})
}

// ReadAll is io.ReadAll that fails if r has more than bytesMax bytes. It does not decode them.
func ReadAll(r io.Reader, bytesMax int) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, int64(bytesMax)+1))
	if len(data) > bytesMax {
		return nil, fmt.Errorf("the file is larger than %d bytes", bytesMax)
	}
	return data, err
}
