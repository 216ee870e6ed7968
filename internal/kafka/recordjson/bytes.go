// Package recordjson has the JSON forms of a record's keys, values and headers, which the commands
// and the HTTP API share.
//
// Invariants:
//
//  1. Bytes round-trips: invalid UTF-8 is base64-encoded, and null differs from empty.
//  2. Decoding a text that has passed CheckText alters none of its strings.
package recordjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"unicode/utf8"
)

// Bytes is a lossless JSON form of bytes: null, a string, or {"base64": "..."} for invalid UTF-8.
type Bytes []byte

// MarshalJSON implements json.Marshaler.
func (d Bytes) MarshalJSON() ([]byte, error) {
	switch {
	case d == nil:
		return []byte("null"), nil
	case utf8.Valid(d):
		return MarshalLine(string(d))
	default:
		return json.Marshal(map[string]string{"base64": base64.StdEncoding.EncodeToString(d)})
	}
}

// MarshalLine is like json.Marshal, but does not escape HTML and appends a newline.
func MarshalLine(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return b.Bytes(), err
}

// FieldError describes an invalid field of a well-formed object.
type FieldError string

// Error implements error.
func (e FieldError) Error() string { return string(e) }

// UnmarshalJSON implements json.Unmarshaler. Any value that MarshalJSON does not print stands for
// its own JSON text, so a number keeps its digits and an object the order of its fields.
func (d *Bytes) UnmarshalJSON(text []byte) error {
	switch text[0] {
	case 'n':
		*d = nil
		return nil
	case '"':
		var s string
		err := json.Unmarshal(text, &s)
		*d = []byte(s)
		return err
	}
	if encoded, ok := base64Field(text); ok {
		if json.Unmarshal(encoded, (*[]byte)(d)) != nil || *d == nil {
			return FieldError(`{"base64": "..."} must hold standard base64 with padding`)
		}
		return nil
	}
	*d = bytes.Clone(text)
	return nil
}

// base64Field returns the value in text if that is an object whose only field is base64.
func base64Field(text []byte) (json.RawMessage, bool) {
	var fields map[string]json.RawMessage
	if text[0] != '{' || json.Unmarshal(text, &fields) != nil {
		return nil, false
	}
	encoded, ok := fields["base64"]
	return encoded, ok && len(fields) == 1
}
