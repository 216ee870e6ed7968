package schemaregistry

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	// A payload may yield no more than expansionBytes plus expansionMax times its own size. This
	// keeps a search through tiny hostile records from costing JSONBytesMax for each.
	expansionBytes = 256 << 10
	expansionMax   = 256

	// depthMax limits the nesting of a value.
	depthMax = 100
	// decimalDigitsMax limits a decimal's scale, and roughly its digits.
	decimalDigitsMax = 1000
)

var (
	errTooDeep   = fmt.Errorf("nested more than %d levels deep", depthMax)
	errTruncated = errors.New("the data ends inside a value")
)

// decodeJSON decodes the payload of a JSON Schema. It does not validate it against the schema.
func decodeJSON(payload []byte, l *limits) ([]byte, error) {
	switch depth, _ := measure(payload); {
	case len(payload) > l.jsonBytes:
		return nil, fmt.Errorf("the JSON is above the limit of %d bytes", l.jsonBytes)
	case !utf8.Valid(payload):
		return nil, errors.New("the JSON is not valid UTF-8")
	case depth > depthMax:
		return nil, errTooDeep
	}
	var compact bytes.Buffer
	err := json.Compact(&compact, payload)
	return compact.Bytes(), err
}

// measure returns how deep the brackets of JSON or Protobuf text nest, and the number of its opening
// brackets and separators. It skips strings and comments.
func measure(text []byte) (deepest, elements int) {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; c {
		case '{', '[', '<':
			depth++
			deepest, elements = max(deepest, depth), elements+1
		case '}', ']', '>':
			depth = max(depth-1, 0)
		case ';', ',', '.', '=', ':':
			elements++
		case '"', '\'':
			for i++; i < len(text) && text[i] != c; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case '/':
			if rest, ok := bytes.CutPrefix(text[i:], []byte("//")); ok {
				comment, _, _ := bytes.Cut(rest, []byte("\n"))
				i += len(comment) + 2
			} else if rest, ok := bytes.CutPrefix(text[i:], []byte("/*")); ok {
				comment, _, _ := bytes.Cut(rest, []byte("*/"))
				i += len(comment) + 3
			}
		}
	}
	return deepest, elements
}

// writer builds the JSON of one payload. Its first error sticks, and every loop must check ok. Each
// value writes at least a byte, so the limit on the output also limits the work.
type writer struct {
	out   []byte
	limit int
	depth int
	err   error
}

func newWriter(payload []byte, l *limits) writer {
	return writer{
		out:   make([]byte, 0, min(64+3*len(payload), 64<<10)),
		limit: min(expansionBytes+expansionMax*len(payload), l.jsonBytes),
	}
}

func (w *writer) fail(err error) {
	if w.err == nil {
		w.err = err
	}
}

// fits reports whether there is no error and room for n more bytes.
func (w *writer) fits(n int) bool {
	if w.err == nil && len(w.out)+n > w.limit {
		w.err = fmt.Errorf("the JSON is above the limit of %d bytes for data of this size", w.limit)
	}
	return w.err == nil
}

func (w *writer) ok() bool { return w.fits(0) }

func (w *writer) result() ([]byte, error) {
	if !w.ok() {
		return nil, w.err
	}
	return w.out, nil
}

func (w *writer) raw(text string) { w.out = append(w.out, text...) }
func (w *writer) int(n int64)     { w.out = strconv.AppendInt(w.out, n, 10) }
func (w *writer) uint(n uint64)   { w.out = strconv.AppendUint(w.out, n, 10) }
func (w *writer) bool(b bool)     { w.out = strconv.AppendBool(w.out, b) }

// open begins an object or an array.
func (w *writer) open(bracket byte) {
	w.depth++
	if w.depth > depthMax {
		w.fail(errTooDeep)
	}
	w.out = append(w.out, bracket)
}

func (w *writer) close(bracket byte) {
	w.depth--
	w.out = append(w.out, bracket)
}

// next begins a member or an element.
func (w *writer) next() {
	if last := w.out[len(w.out)-1]; last != '{' && last != '[' {
		w.out = append(w.out, ',')
	}
}

// key begins a member.
func (w *writer) key(name string) {
	w.next()
	w.string([]byte(name))
	w.raw(":")
}

// string writes text, with U+FFFD for each byte that is not UTF-8.
func (w *writer) string(text []byte) {
	const hex = "0123456789abcdef"
	w.raw(`"`)
	for len(text) > 0 && w.fits(len(text)) {
		plain := 0
		for plain < len(text) && text[plain] >= ' ' && text[plain] < utf8.RuneSelf && text[plain] != '"' && text[plain] != '\\' {
			plain++
		}
		w.out = append(w.out, text[:plain]...)
		r, size := utf8.DecodeRune(text[plain:])
		switch {
		case size == 0:
		case r == '"' || r == '\\':
			w.out = append(w.out, '\\', byte(r))
		case r == '\n':
			w.raw(`\n`)
		case r == '\t':
			w.raw(`\t`)
		case r < ' ':
			w.out = append(w.out, '\\', 'u', '0', '0', hex[r>>4], hex[r&15])
		default:
			w.out = utf8.AppendRune(w.out, r)
		}
		text = text[plain+size:]
	}
	w.raw(`"`)
}

func (w *writer) bytes(data []byte) {
	if w.fits(base64.StdEncoding.EncodedLen(len(data))) {
		w.out = append(base64.StdEncoding.AppendEncode(append(w.out, '"'), data), '"')
	}
}

// float writes the shortest number that reads back as f, or a string if JSON has no such number.
func (w *writer) float(f float64, bits int) {
	switch abs := math.Abs(f); {
	case math.IsNaN(f):
		w.raw(`"NaN"`)
	case math.IsInf(f, 1):
		w.raw(`"Infinity"`)
	case math.IsInf(f, -1):
		w.raw(`"-Infinity"`)
	case abs != 0 && (abs < 1e-6 || abs >= 1e21):
		w.out = strconv.AppendFloat(w.out, f, 'e', -1, bits)
	default:
		w.out = strconv.AppendFloat(w.out, f, 'f', -1, bits)
	}
}

// decimal writes a big-endian two's complement integer, divided by 10^scale, with all its digits.
func (w *writer) decimal(unscaled []byte, scale int64) {
	if len(unscaled) > decimalDigitsMax/2 || scale > decimalDigitsMax || scale < -decimalDigitsMax {
		w.fail(fmt.Errorf("a decimal is above the limit of %d digits", decimalDigitsMax))
		return
	}
	n := new(big.Int).SetBytes(unscaled)
	if len(unscaled) > 0 && unscaled[0] >= 0x80 {
		n.Sub(new(big.Int).Lsh(big.NewInt(1), uint(8*len(unscaled))), n)
		w.raw("-")
	}
	digits := n.String()
	if scale > 0 {
		digits = strings.Repeat("0", max(int(scale)+1-len(digits), 0)) + digits
		point := len(digits) - int(scale)
		digits = digits[:point] + "." + digits[point:]
	} else if n.Sign() != 0 {
		digits += strings.Repeat("0", int(-scale))
	}
	w.raw(digits)
}

// time writes a Unix time in UTC. It writes nothing and returns false outside the years 1 to 9999.
func (w *writer) time(seconds, nanos int64, layout string) bool {
	if seconds < -62135596800 || seconds > 253402300799 || nanos < 0 || nanos >= 1e9 {
		return false
	}
	w.out = append(time.Unix(seconds, nanos).UTC().AppendFormat(append(w.out, '"'), layout), '"')
	return true
}
