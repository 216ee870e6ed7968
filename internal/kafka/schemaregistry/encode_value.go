package schemaregistry

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

type jsonKind uint8

const (
	jsonNull jsonKind = iota
	jsonBool
	jsonNumber
	jsonString
	jsonArray
	jsonObject
)

// value is parsed JSON that keeps the digits of its numbers and the order of its members. A Go map
// would lose that order, in which the entries of a map are encoded, and hide a repeated name.
type value struct {
	kind jsonKind
	// text is that of a boolean, a number or a string, and name that of an object's member.
	text, name string
	items      []value
}

// String describes the value in an error.
func (v value) String() string {
	switch v.kind {
	case jsonNull:
		return "null"
	case jsonString:
		return fmt.Sprintf("the string %.40q", v.text)
	case jsonArray:
		return "an array"
	case jsonObject:
		return "an object"
	}
	return fmt.Sprintf("%.40s", v.text)
}

// parseValue parses exactly one JSON value.
func parseValue(text []byte, l *limits) (value, error) {
	switch depth, elements := measure(text); {
	case len(text) >= headerBytes && text[0] == 0:
		return value{}, errors.New("not JSON: it seems to be encoded already, so send it without a schema")
	case !utf8.Valid(text):
		return value{}, errors.New("not JSON: invalid UTF-8")
	case depth > depthMax:
		return value{}, errTooDeep
	case elements > l.protobufFields:
		return value{}, fmt.Errorf("more than %d brackets and separators", l.protobufFields)
	case textfile.UnpairedSurrogate(text) != "":
		return value{}, errors.New("a string has an unpaired surrogate")
	}

	// Validating first gives the usual messages, and leaves no syntax error for readValue.
	if err := json.Unmarshal(text, new(json.RawMessage)); err != nil {
		return value{}, fmt.Errorf("not JSON: %w", err)
	}
	tokens := json.NewDecoder(bytes.NewReader(text))
	tokens.UseNumber()
	return readValue(tokens)
}

func readValue(tokens *json.Decoder) (value, error) {
	token, err := tokens.Token()
	switch t := token.(type) {
	case bool:
		return value{kind: jsonBool, text: strconv.FormatBool(t)}, nil
	case json.Number:
		return value{kind: jsonNumber, text: string(t)}, nil
	case string:
		return value{kind: jsonString, text: t}, nil
	case json.Delim:
		return readItems(tokens, t == '{')
	}
	return value{}, err
}

func readItems(tokens *json.Decoder, named bool) (value, error) {
	v := value{kind: jsonArray}
	var seen map[string]bool
	if named {
		v.kind, seen = jsonObject, make(map[string]bool)
	}

	for tokens.More() {
		var name string
		if named {
			token, _ := tokens.Token() // readValue reports an error
			name, _ = token.(string)
			if seen[name] {
				return value{}, fmt.Errorf("an object has the name %.100q twice", name)
			}
			seen[name] = true
		}

		item, err := readValue(tokens)
		if err != nil {
			return value{}, err
		}
		item.name = name
		v.items = append(v.items, item)
	}

	if _, err := tokens.Token(); err != nil && !errors.Is(err, io.EOF) {
		return value{}, err
	}
	return v, nil
}

// members returns an object's members by name.
func (v value) members() map[string]value {
	members := make(map[string]value, len(v.items))
	for _, item := range v.items {
		members[item.name] = item
	}
	return members
}

var numberSyntax = regexp.MustCompile(`^(-?\d+)(?:\.(\d+))?(?:[eE]([+-]?\d{1,3}))?$`)

// decimal returns a number, or a string that has one, as unscaled / 10^scale.
func (v value) decimal() (unscaled *big.Int, scale int, ok bool) {
	if v.kind != jsonNumber && v.kind != jsonString || len(v.text) > decimalDigitsMax {
		return nil, 0, false
	}
	parts := numberSyntax.FindStringSubmatch(v.text)
	if parts == nil {
		return nil, 0, false
	}

	unscaled, _ = new(big.Int).SetString(parts[1]+parts[2], 10)
	exponent, _ := strconv.Atoi(parts[3]) // 0 without one
	scale = len(parts[2]) - exponent
	return unscaled, scale, scale <= decimalDigitsMax
}

// scaled returns the number times 10^scale, if that is an integer.
func (v value) scaled(scale int) (*big.Int, bool) {
	n, own, ok := v.decimal()
	if !ok || scale > decimalDigitsMax {
		return nil, false
	}

	factor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(max(scale-own, own-scale))), nil)
	if scale >= own {
		return n.Mul(n, factor), true
	}
	_, rest := n.QuoRem(n, factor, new(big.Int))
	return n, rest.Sign() == 0
}

// int returns a signed integer that fits into the given bits.
func (v value) int(bits int) (int64, bool) {
	n, ok := v.scaled(0)
	if !ok || !n.IsInt64() {
		return 0, false
	}
	return n.Int64(), bits == 64 || n.Int64() == int64(int32(n.Int64()))
}

// uint returns an unsigned integer that fits into the given bits.
func (v value) uint(bits int) (uint64, bool) {
	n, ok := v.scaled(0)
	if !ok || n.Sign() < 0 || n.BitLen() > bits {
		return 0, false
	}
	return n.Uint64(), true
}

// float returns the nearest float of the given bits, unless the number is beyond their range.
func (v value) float(bits int) (float64, bool) {
	switch {
	case v.kind == jsonNumber:
		f, err := strconv.ParseFloat(v.text, bits)
		return f, err == nil
	case v.kind != jsonString:
	case v.text == "NaN":
		return math.Float64frombits(0x7ff8 << 48), true // Java's NaN, unlike math.NaN
	case v.text == "Infinity":
		return math.Inf(1), true
	case v.text == "-Infinity":
		return math.Inf(-1), true
	}
	return 0, false
}

// isKeptBy reports whether a finite float of the given bits stands for the same number as v. No float
// is exactly 0.1, but one is printed as 0.1, and that suffices. Many programs print a float of 32
// bits as one of 64, so that form counts too.
func (v value) isKeptBy(f float64, bits int) bool {
	if v.text == strconv.FormatFloat(f, 'f', -1, bits) {
		return true
	}
	if _, _, ok := v.decimal(); !ok { // its digits and its exponent limit the work
		return false
	}

	written, _ := new(big.Rat).SetString(v.text)
	isPrinted := func(bits int) bool {
		printed, _ := new(big.Rat).SetString(strconv.FormatFloat(f, 'e', -1, bits))
		return written.Cmp(printed) == 0
	}
	return isPrinted(bits) || isPrinted(64) || written.Cmp(new(big.Rat).SetFloat64(f)) == 0
}

// bytes decodes a string in standard or URL-safe base64, with or without padding.
func (v value) bytes() ([]byte, bool) {
	encoding := base64.RawStdEncoding
	if strings.ContainsAny(v.text, "-_") {
		encoding = base64.RawURLEncoding
	}
	b, err := encoding.Strict().DecodeString(strings.TrimRight(v.text, "="))
	return b, err == nil && v.kind == jsonString
}

// fractionTooFine matches the digits that time.Parse would drop.
var fractionTooFine = regexp.MustCompile(`[.,]\d{9}\d*[1-9]`)

// time parses a string with a layout. A time without a zone is in UTC.
func (v value) time(layout string) (time.Time, bool) {
	t, err := time.Parse(layout, v.text)
	return t, err == nil && v.kind == jsonString && !fractionTooFine.MatchString(v.text)
}

// twosComplement returns n in big-endian two's complement, in at least size bytes.
func twosComplement(n *big.Int, size int) []byte {
	if n.Sign() >= 0 {
		return n.FillBytes(make([]byte, max(n.BitLen()/8+1, size)))
	}

	b := twosComplement(new(big.Int).Not(n), size)
	for i := range b {
		b[i] = ^b[i]
	}
	return b
}

// digits returns the number of decimal digits in n.
func digits(n *big.Int) int { return len(strings.TrimPrefix(n.String(), "-")) }
