// Package recordjson has the JSON forms of a record and of its keys, values and headers, which the
// commands and the HTTP API share. ParseRecord is the only parser of a record to produce.
//
// Invariants:
//
//  1. Bytes round-trips: invalid UTF-8 is base64-encoded, and null differs from empty.
//  2. Decoding a text that has passed CheckText alters none of its strings.
package recordjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// Bytes is a lossless JSON form of bytes: null, a string, or {"base64": "..."} for invalid UTF-8.
type Bytes []byte

// MarshalJSON implements json.Marshaler.
func (d Bytes) MarshalJSON() ([]byte, error) { return appendBytes(nil, d), nil }

// MarshalLine is like json.Marshal, but does not escape HTML and appends a newline.
func MarshalLine(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return b.Bytes(), err
}

// UnmarshalJSON implements json.Unmarshaler. Any value that MarshalJSON does not print stands for
// its own JSON text, so a number keeps its digits and an object the order of its fields.
func (d *Bytes) UnmarshalJSON(text []byte) error {
	switch text[0] {
	case 'n':
		*d = nil
		return nil
	case '"':
		*d = bytes.Clone(Unquote(text))
		return nil
	}
	if encoded, ok := base64Field(text); ok {
		if json.Unmarshal(encoded, (*[]byte)(d)) != nil || *d == nil {
			return errors.New(`{"base64": "..."} must hold standard base64 with padding`)
		}
		return nil
	}
	*d = bytes.Clone(text)
	return nil
}

// base64Field returns the value in text if that is an object whose only field is base64.
func base64Field(text []byte) (json.RawMessage, bool) {
	encoded, ok := exactFields(text, "base64")["base64"]
	return encoded, ok
}

// exactFields returns the fields of text if that is an object with each of the names once and no
// others, or else nil. It stops at the first other field, so a large object costs nothing.
func exactFields(text []byte, names ...string) map[string]json.RawMessage {
	if text[0] != '{' {
		return nil
	}
	decoder, fields := json.NewDecoder(bytes.NewReader(text)), make(map[string]json.RawMessage)
	_, _ = decoder.Token() // the brace
	for range names {
		token, _ := decoder.Token()
		name, _ := token.(string)
		var value json.RawMessage
		if !slices.Contains(names, name) || fields[name] != nil || decoder.Decode(&value) != nil {
			return nil
		}
		fields[name] = value
	}
	if decoder.More() {
		return nil
	}
	return fields
}

// Headers is the input form of a record's headers: an object, an array in which names and values
// alternate, or an array of {"name": ..., "value": ...}. All keep their order and may repeat a
// name.
type Headers []kgo.RecordHeader

// ErrTooManyHeaders means that Parse has stopped at its limit.
var ErrTooManyHeaders = errors.New("too many headers")

// Parse sets h from a JSON value with at most limit headers.
func (h *Headers) Parse(text []byte, limit int) error {
	const forms = `headers must be {"name": "value", ...} or ["name", "value", ...]`
	*h = nil
	decoder := json.NewDecoder(bytes.NewReader(text))
	first, err := decoder.Token()
	if err != nil || first == nil {
		return err
	}
	if first != json.Delim('{') && first != json.Delim('[') {
		return errors.New(forms)
	}
	for decoder.More() {
		if len(*h) == limit {
			return ErrTooManyHeaders
		}
		var name Bytes
		if first == json.Delim('{') {
			token, err := decoder.Token()
			if err != nil {
				return err
			}
			key, _ := token.(string)
			name = Bytes(key)
		} else {
			var raw json.RawMessage
			if err := decoder.Decode(&raw); err != nil {
				return err
			}
			if header, ok, err := namedValue(raw); err != nil {
				return err
			} else if ok {
				*h = append(*h, header)
				continue
			}
			if _, encoded := base64Field(raw); raw[0] != '"' && !encoded {
				return errors.New("header name is not a string: " + forms)
			}
			if err := name.UnmarshalJSON(raw); err != nil {
				return err
			}
			if !decoder.More() {
				return errors.New("headers must alternate names and values: the last value is missing")
			}
		}
		var value Bytes
		if err := decoder.Decode(&value); err != nil {
			return err
		}
		*h = append(*h, kgo.RecordHeader{Key: string(name), Value: value})
	}
	return nil
}

// namedValue parses text if that is an object with exactly the fields name and value, and a name that
// is not null.
func namedValue(text []byte) (h kgo.RecordHeader, ok bool, err error) {
	fields := exactFields(text, "name", "value")
	if fields == nil {
		return h, false, nil
	}
	var name, value Bytes
	err = cmp.Or(name.UnmarshalJSON(fields["name"]), value.UnmarshalJSON(fields["value"]))
	return kgo.RecordHeader{Key: string(name), Value: value}, name != nil, err
}

// CheckText returns an error if decoding the JSON text would alter one of its strings.
func CheckText(text []byte) error {
	if !utf8.Valid(text) {
		return errors.New(`invalid UTF-8: write binary data as {"base64": "..."}`)
	}
	return checkEscapes(text)
}

// checkEscapes returns an error if a \u escape in the JSON text is no character.
func checkEscapes(text []byte) error {
	if escape := textfile.UnpairedSurrogate(text); escape != "" {
		return fmt.Errorf("unpaired surrogate %s cannot be sent unchanged", escape)
	}
	return nil
}
