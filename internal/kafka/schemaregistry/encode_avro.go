package schemaregistry

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// avroWriter converts one JSON value to Avro.
//
// Package avro cannot do this: it writes maps in random order, so a resent record would be a
// conflict. It also rounds floats and times without an error, and guesses a union's branch.
type avroWriter struct {
	walk
	// inDefault is set within a field's default, which Avro writes in a JSON form of its own. Bytes
	// are then characters up to U+00FF, and logical types have the form of their underlying type.
	inDefault bool
}

func (w *avroWriter) root(out []byte, t *avroType, v value) ([]byte, error) {
	if t.kind != "bytes" {
		return w.value(out, t, v)
	}
	b, err := w.binary(t, v) // Confluent's serializers omit the length if the whole schema is bytes
	return append(out, b...), err
}

func appendSized(out, b []byte) []byte { return append(binary.AppendVarint(out, int64(len(b))), b...) }

func (w *avroWriter) value(out []byte, t *avroType, v value) ([]byte, error) {
	if err := w.step(out); err != nil {
		return nil, err
	}

	switch t.kind {
	case "int", "long":
		n, err := w.integer(t, v)
		return binary.AppendVarint(out, n), err
	case "float", "double":
		return w.float(out, t.kind, v, w.inDefault) // every reader rounds a default
	case "bytes":
		b, err := w.binary(t, v)
		return appendSized(out, b), err
	case "fixed":
		b, err := w.binary(t, v)
		if err == nil && len(b) != t.size {
			err = w.errorf("got %d bytes, want %d", len(b), t.size)
		}
		return append(out, b...), err
	case "union":
		return w.union(out, t, v)
	case "record", "error":
		return w.record(out, t, v)
	case "array", "map":
		return w.items(out, t, v)
	}
	return w.simple(out, t, v)
}

var uuidSyntax = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// simple writes a null, a boolean, a string or an enum.
func (w *avroWriter) simple(out []byte, t *avroType, v value) ([]byte, error) {
	switch {
	case t.kind == "null" && v.kind == jsonNull:
		return out, nil
	case t.kind == "boolean" && v.kind == jsonBool && v.text == "true":
		return append(out, 1), nil
	case t.kind == "boolean" && v.kind == jsonBool:
		return append(out, 0), nil
	case t.logical == "uuid" && !w.inDefault && !uuidSyntax.MatchString(v.text):
		return nil, w.mismatch(v, "a UUID")
	case t.kind == "string" && v.kind == jsonString:
		return appendSized(out, []byte(v.text)), nil
	case t.kind == "enum":
		w.stepsLeft -= len(t.names) / 64
		if i := slices.Index(t.names, v.text); i >= 0 && v.kind == jsonString {
			return binary.AppendVarint(out, int64(i)), nil
		}
		return nil, w.mismatch(v, fmt.Sprintf("one of %.200s", strings.Join(t.names[:min(len(t.names), 50)], ", ")))
	}
	return nil, w.mismatch(v, fmt.Sprintf("the type %.100s", t.kind))
}

// integer returns an int or a long. A time may be a text, or the number that is stored.
func (w *avroWriter) integer(t *avroType, v value) (int64, error) {
	bits := 64
	if t.kind == "int" {
		bits = 32
	}
	form, isTime := avroTimes[t.logical]
	if !isTime || v.kind == jsonNumber {
		if n, ok := v.int(bits); ok && v.kind == jsonNumber {
			return n, nil
		}
		return 0, w.mismatch(v, fmt.Sprintf("an integer of %d bits", bits))
	}

	at, ok := v.time(form.layout)
	if form.layout == timeOfDayLayout {
		at = at.AddDate(1970, 0, 0)
	}
	n := new(big.Int).Mul(big.NewInt(at.Unix()), big.NewInt(1e9))
	n.Add(n, big.NewInt(int64(at.Nanosecond())))
	n, rest := n.QuoRem(n, big.NewInt(int64(form.unit)), new(big.Int))
	if !ok || rest.Sign() != 0 || !n.IsInt64() {
		example := time.Date(2026, 1, 31, 9, 30, 0, 0, time.UTC).Format(form.layout)
		return 0, w.mismatch(v, fmt.Sprintf("the type %s, such as %q", t.logical, example))
	}
	return n.Int64(), nil
}

// binary returns the content of a bytes or a fixed.
func (w *avroWriter) binary(t *avroType, v value) ([]byte, error) {
	switch {
	case w.inDefault:
		return w.defaultBytes(v)
	case v.kind == jsonString && isDecimalInAvroJSON(t, v):
		other := avroReader{writer: newWriter(nil, w.limits)}
		other.binary(t, []byte(v.text))
		return nil, ambiguousError{w.errorf("%v is %.40s in Avro's own JSON: write the decimal as a number, without quotes", v, other.out)}
	case t.logical == "decimal":
		if n, ok := v.scaled(t.scale); ok && digits(n) <= t.precision && t.size <= decimalDigitsMax {
			return twosComplement(n, t.size), nil
		}
		return nil, w.mismatch(v, fmt.Sprintf("a decimal with at most %d digits before the point and %d after it", t.precision-t.scale, t.scale))
	case t.logical == "big-decimal":
		if n, scale, ok := v.decimal(); ok {
			return binary.AppendVarint(appendSized(nil, twosComplement(n, 0)), int64(scale)), nil
		}
		return nil, w.mismatch(v, "a decimal")
	case t.logical == "uuid":
		if uuidSyntax.MatchString(v.text) {
			return hex.DecodeString(strings.ReplaceAll(v.text, "-", ""))
		}
		return nil, w.mismatch(v, "a UUID")
	case t.logical == "duration":
		return w.duration(v)
	}

	if b, ok := v.bytes(); ok {
		return b, nil
	}
	return nil, w.mismatch(v, "bytes in base64")
}

// isDecimalInAvroJSON reports whether a string with a number is also a valid decimal in Avro's own
// JSON, where each character is a byte of the unscaled value. At scale 2, "2" is 0.50 there.
func isDecimalInAvroJSON(t *avroType, v value) bool {
	if t.logical != "decimal" && t.logical != "big-decimal" {
		return false
	}
	if _, _, ok := v.decimal(); !ok {
		return false
	}

	b := []byte(v.text)
	if t.logical == "decimal" {
		return (t.kind == "bytes" || len(b) == t.size) && digits(new(big.Int).SetBytes(b)) <= t.precision
	}
	inner := avroReader{data: b}
	inner.take(inner.long())
	inner.long()
	return inner.err == nil && len(inner.data) == 0
}

func (w *avroWriter) defaultBytes(v value) (b []byte, _ error) {
	if v.kind != jsonString || strings.ContainsFunc(v.text, func(r rune) bool { return r > 0xff }) {
		return nil, w.mismatch(v, "bytes")
	}
	for _, r := range v.text {
		b = append(b, byte(r))
	}
	return b, nil
}

func (w *avroWriter) duration(v value) (b []byte, _ error) {
	const form = `{"months": N, "days": N, "milliseconds": N}`
	if len(v.items) != 3 {
		return nil, w.mismatch(v, form)
	}

	members := v.members()
	for _, name := range []string{"months", "days", "milliseconds"} {
		n, ok := members[name].uint(32)
		if !ok {
			return nil, w.mismatch(v, form)
		}
		b = binary.LittleEndian.AppendUint32(b, uint32(n))
	}
	return b, nil
}

// union writes the one branch that fits. The value may also be {"BRANCH": value}, which is how Avro's
// own JSON chooses a branch. A guess among several could turn a refund into a charge, so it is left
// to defaults, for which Avro prescribes the first, and to numbers, which keep their value unless
// they become a time.
func (w *avroWriter) union(out []byte, t *avroType, v value) ([]byte, error) {
	var fitting []string
	var failures []error
	var result []byte
	try := func(i int, v value) error {
		branch := t.children[i]
		encoded, err := w.value(binary.AppendVarint(nil, int64(i)), branch, v)
		switch _, ambiguous := errors.AsType[ambiguousError](err); {
		case ambiguous || errors.Is(err, errTooComplex):
			return err
		case err == nil:
			fitting, result = append(fitting, branch.branchName()), encoded
		case branch.kind != "null":
			failures = append(failures, err)
		}
		return nil
	}

	w.stepsLeft -= len(t.children)
	for _, i := range branchOrder(t, v, w.inDefault) {
		before := len(fitting)
		if err := try(i, v); err != nil {
			return nil, err
		}
		if len(fitting) > before && (w.inDefault || v.kind == jsonNumber && !t.children[i].isTime()) {
			break
		}
	}
	if i := namedBranch(t, v); i >= 0 && !w.inDefault {
		failures = nil // those of the wrapper say nothing
		if err := try(i, v.items[0]); err != nil {
			return nil, err
		}
	}

	switch {
	case len(fitting) == 1:
		return append(out, result...), nil
	case len(fitting) > 1:
		return nil, ambiguousError{w.errorf(`%v fits both %.100s and %.100s: write {"%.100[2]s": VALUE} or {"%.100[3]s": VALUE}`,
			v, fitting[0], fitting[1])}
	case len(failures) == 1:
		return nil, failures[0]
	}

	var names []string
	for _, branch := range t.children[:min(len(t.children), 20)] {
		names = append(names, branch.branchName())
	}
	return nil, w.mismatch(v, fmt.Sprintf("one of the types %.300s", strings.Join(names, ", ")))
}

// namedBranch returns the index of the branch that v names if it is {"BRANCH": value}, or else -1.
func namedBranch(t *avroType, v value) int {
	if v.kind != jsonObject || len(v.items) != 1 {
		return -1
	}
	return slices.IndexFunc(t.children, func(branch *avroType) bool { return branch.branchName() == v.items[0].name })
}

// branchOrder returns the indexes of a union's branches. For a number, the times come first, so that
// each is tried, and the floats last, because they keep only its nearest binary fraction.
func branchOrder(t *avroType, v value, inDefault bool) []int {
	rank := func(i int) int {
		switch kind := t.children[i].kind; {
		case v.kind != jsonNumber || inDefault:
		case t.children[i].isTime():
			return -1
		case kind == "float":
			return 2
		case kind == "double":
			return 1
		}
		return 0
	}

	order := make([]int, len(t.children))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return rank(a) - rank(b) })
	return order
}

func (t *avroType) isTime() bool { return avroTimes[t.logical].unit != 0 }

func (t *avroType) branchName() string {
	if t.name != "" {
		return t.name
	}
	return t.kind
}

func (w *avroWriter) record(out []byte, t *avroType, v value) (_ []byte, err error) {
	if v.kind != jsonObject {
		return nil, w.mismatch(v, "an object")
	}

	// A misspelled field is reported before the one that it leaves missing.
	w.stepsLeft -= len(v.items) + len(t.names)
	unknown := v.members()
	for _, name := range t.names {
		delete(unknown, name)
	}
	for _, item := range v.items {
		if _, ok := unknown[item.name]; ok {
			return nil, w.errorf("record %.100s has no field %.100q", t.name, item.name)
		}
	}

	members := v.members()
	for i := 0; i < len(t.names) && err == nil; i++ {
		w.enter(t.names[i])
		if member, ok := members[t.names[i]]; ok {
			out, err = w.value(out, t.children[i], member)
		} else {
			out, err = w.missing(out, t.children[i], t.defaults[i])
		}
		w.leave()
	}
	return out, err
}

// missing writes a field's default, given as JSON. Without one, it writes null if the type allows that.
func (w *avroWriter) missing(out []byte, t *avroType, defaultText string) ([]byte, error) {
	if defaultText == "" {
		if result, err := w.value(out, t, value{}); err == nil {
			return result, nil
		}
		return nil, w.errorf("it is missing, and has no default")
	}

	// The schema's parser has put this character in the place of half a surrogate pair.
	if strings.ContainsRune(defaultText, utf8.RuneError) {
		return nil, w.errorf("it is missing, and its default in the schema is not valid Unicode")
	}

	w.stepsLeft -= len(defaultText) / 16
	v, err := parseValue([]byte(defaultText), w.limits)
	if err == nil {
		outer := w.inDefault
		w.inDefault = true
		out, err = w.value(out, t, v)
		w.inDefault = outer
	}
	if err != nil && !errors.Is(err, errTooComplex) {
		return nil, w.errorf("it is missing, and its default in the schema is invalid")
	}
	return out, err
}

// items writes an array or a map as one block.
func (w *avroWriter) items(out []byte, t *avroType, v value) (_ []byte, err error) {
	switch {
	case t.kind == "map" && v.kind != jsonObject:
		return nil, w.mismatch(v, "an object")
	case t.kind == "array" && v.kind != jsonArray:
		return nil, w.mismatch(v, "an array")
	case len(v.items) > 0:
		out = binary.AppendVarint(out, int64(len(v.items)))
	}

	for i := 0; i < len(v.items) && err == nil; i++ {
		if item := v.items[i]; t.kind == "map" {
			w.enter(item.name)
			out = appendSized(out, []byte(item.name))
		} else {
			w.enter(strconv.Itoa(i))
		}
		out, err = w.value(out, t.children[0], v.items[i])
		w.leave()
	}
	return append(out, 0), err
}
