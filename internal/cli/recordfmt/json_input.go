package recordfmt

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// fieldError describes an invalid field of a well-formed object.
type fieldError string

// Error implements error.
func (e fieldError) Error() string { return string(e) }

// UnmarshalJSON implements json.Unmarshaler. Any value that MarshalJSON does not print stands for
// its own JSON text, so a number keeps its digits and an object the order of its fields.
func (d *data) UnmarshalJSON(text []byte) error {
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
			return fieldError(`{"base64": "..."} must hold standard base64 with padding`)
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

// headers is the input form of a record's headers: an object, or an array in which names and values
// alternate. Both keep their order and may repeat a name.
type headers []kgo.RecordHeader

// UnmarshalJSON implements json.Unmarshaler.
func (h *headers) UnmarshalJSON(text []byte) error {
	const forms = `headers must be {"name": "value", ...} or ["name", "value", ...]`
	*h = nil
	decoder := json.NewDecoder(bytes.NewReader(text))
	first, err := decoder.Token()
	if err != nil || first == nil {
		return err
	}
	if first != json.Delim('{') && first != json.Delim('[') {
		return fieldError(forms)
	}
	for decoder.More() {
		var name data
		if first == json.Delim('{') {
			token, err := decoder.Token()
			if err != nil {
				return err
			}
			key, _ := token.(string)
			name = data(key)
		} else {
			var raw json.RawMessage
			if err := decoder.Decode(&raw); err != nil {
				return err
			}
			if _, encoded := base64Field(raw); raw[0] != '"' && !encoded {
				return fieldError("header name is not a string: " + forms)
			}
			if err := name.UnmarshalJSON(raw); err != nil {
				return err
			}
			if !decoder.More() {
				return fieldError("headers must alternate names and values: the last value is missing")
			}
		}
		var value data
		if err := decoder.Decode(&value); err != nil {
			return err
		}
		*h = append(*h, kgo.RecordHeader{Key: string(name), Value: value})
	}
	return nil
}

// inputEnvelope is a parsed envelope. Of the record's original position, only Partition is used.
type inputEnvelope struct {
	Topic, Partition, Offset, TSType, Broker json.RawMessage

	TS      *int64          `json:"ts"`
	Headers headers         `json:"headers"`
	Key     data            `json:"key"`
	Payload json.RawMessage `json:"payload"` // nil if missing, as opposed to null
	Value   json.RawMessage `json:"value"`   // another name for Payload
}

// parseJSON parses the output of appendJSON. Without ts, the client sets the current time.
func parseJSON(line []byte, r *kgo.Record, keepPartition bool) error {
	if !utf8.Valid(line) {
		return errors.New(`invalid UTF-8: write binary data as {"base64": "..."}`)
	}
	if escape := unpairedSurrogate(line); escape != "" {
		return fmt.Errorf("unpaired surrogate %s cannot be sent unchanged", escape)
	}
	var e inputEnvelope
	decoder := json.NewDecoder(bytes.NewReader(line))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&e)
	if err == nil {
		if _, end := decoder.Token(); !errors.Is(end, io.EOF) {
			err = errors.New("unexpected data after the object")
		}
	}
	if _, invalid := errors.AsType[fieldError](err); invalid {
		return err
	}
	if err != nil {
		return fmt.Errorf("%s (expected an object with payload and optional key, headers and ts)", describeDecodeError(err))
	}
	if keepPartition {
		n, err := strconv.ParseUint(string(e.Partition), 10, 31)
		if err != nil {
			return errors.New("partition is missing or not a partition number")
		}
		r.Partition = int32(n)
	}
	return e.record(r)
}

// describeDecodeError rewords a JSON decoding error without Go terms.
func describeDecodeError(err error) string {
	switch typeErr, _ := errors.AsType[*json.UnmarshalTypeError](err); {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), typeErr != nil && typeErr.Field == "":
		return "not a complete JSON object; convert indented JSON with `jq -c .`, an array with `jq -c .[]`"
	case typeErr != nil:
		return fmt.Sprintf("%s cannot be of type %s", typeErr.Field, typeErr.Value)
	}
	return strings.TrimPrefix(err.Error(), "json: ")
}

func (e *inputEnvelope) record(r *kgo.Record) error {
	switch {
	case e.Payload != nil && e.Value != nil:
		return errors.New("payload and value are two names for one field: write only one")
	case e.Value != nil:
		e.Payload = e.Value
	case e.Payload == nil:
		return errors.New("missing payload: write \"payload\": null for a tombstone")
	}
	if err := json.Unmarshal(e.Payload, (*data)(&r.Value)); err != nil {
		return err
	}
	r.Key, r.Headers = e.Key, e.Headers
	if e.TS != nil {
		r.Timestamp = time.UnixMilli(*e.TS)
	}
	return nil
}

// unpairedSurrogate returns the first \u escape that is half of a surrogate pair, or "". A JSON
// decoder would replace it with U+FFFD.
func unpairedSurrogate(line []byte) string {
	for {
		at := bytes.IndexByte(line, '\\')
		if at < 0 || at+1 == len(line) {
			return ""
		}
		line = line[at:]
		first, ok := escapedUnit(line)
		switch {
		case !ok:
			line = line[2:]
		case !utf16.IsSurrogate(first):
			line = line[6:]
		default:
			second, _ := escapedUnit(line[6:])
			if utf16.DecodeRune(first, second) == utf8.RuneError {
				return string(line[:6])
			}
			line = line[12:]
		}
	}
}

// escapedUnit parses \uXXXX.
func escapedUnit(text []byte) (rune, bool) {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(text[2:6]), 16, 16)
	return rune(n), err == nil
}
