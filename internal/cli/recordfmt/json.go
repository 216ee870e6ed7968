package recordfmt

import (
	"bytes"
	"encoding/base64"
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

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// envelope is the JSON form of a record, with the field names of kcat -J.
type envelope struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	// TimestampType is "create" for the producer's time and "logappend" for the broker's.
	TimestampType string `json:"tstype"`
	Timestamp     int64  `json:"ts"`                // Unix milliseconds
	Headers       []data `json:"headers,omitempty"` // name, value, name, value, ...
	Key           data   `json:"key"`
	Payload       data   `json:"payload"`
}

// data is a lossless JSON form of bytes: null, a string, or {"base64": "..."} for invalid UTF-8.
type data []byte

// MarshalJSON implements json.Marshaler.
func (d data) MarshalJSON() ([]byte, error) {
	switch {
	case d == nil:
		return []byte("null"), nil
	case utf8.Valid(d):
		return MarshalLine(string(d))
	default:
		return json.Marshal(map[string]string{"base64": base64.StdEncoding.EncodeToString(d)})
	}
}

// UnmarshalJSON implements json.Unmarshaler.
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
	var encoded map[string][]byte
	if err := json.Unmarshal(text, &encoded); err != nil || len(encoded) != 1 || encoded["base64"] == nil {
		return errors.New(`key, payload and headers must be strings, null or {"base64": "..."}`)
	}
	*d = encoded["base64"]
	return nil
}

// MarshalLine is like json.Marshal, but does not escape HTML and appends a newline.
func MarshalLine(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return b.Bytes(), err
}

func appendJSON(dst []byte, r *kgo.Record) []byte {
	e := envelope{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, TimestampType: "create", Timestamp: r.Timestamp.UnixMilli(),
		Key: r.Key, Payload: r.Value,
	}
	if r.Attrs.TimestampType() == 1 {
		e.TimestampType = "logappend"
	}
	for _, h := range r.Headers {
		e.Headers = append(e.Headers, data(h.Key), h.Value)
	}
	text, err := MarshalLine(e)
	invariant.Check(err == nil, "encode record as JSON: %v", err)
	return append(dst, text...)
}

// inputEnvelope is a parsed envelope. Of the record's original position, only Partition is used.
type inputEnvelope struct {
	Topic, Partition, Offset, TSType, Broker json.RawMessage

	TS      *int64          `json:"ts"`
	Headers []data          `json:"headers"`
	Key     data            `json:"key"`
	Payload json.RawMessage `json:"payload"` // nil if missing, as opposed to null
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
	if err != nil {
		return fmt.Errorf("%s (expected an object with payload and optional key, headers and ts)", describeDecodeError(err))
	}
	if len(e.Headers)%2 != 0 {
		return errors.New("headers must alternate names and values: the last value is missing")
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
		return "not a complete JSON object"
	case typeErr != nil:
		return fmt.Sprintf("%s cannot be of type %s", typeErr.Field, typeErr.Value)
	}
	return strings.TrimPrefix(err.Error(), "json: ")
}

func (e *inputEnvelope) record(r *kgo.Record) error {
	if e.Payload == nil {
		return errors.New("missing payload: write \"payload\": null for a tombstone")
	}
	if err := json.Unmarshal(e.Payload, (*data)(&r.Value)); err != nil {
		return err
	}
	r.Key = e.Key
	if e.TS != nil {
		r.Timestamp = time.UnixMilli(*e.TS)
	}
	for i := 0; i < len(e.Headers); i += 2 {
		if e.Headers[i] == nil {
			return errors.New("header name must not be null")
		}
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(e.Headers[i]), Value: e.Headers[i+1]})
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
