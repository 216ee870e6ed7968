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

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// Input describes how an input line maps to a record.
type Input struct {
	// lines are objects as printed by JSON; Separator, Key and EmptyIsNull are ignored
	JSON          bool
	KeepPartition bool   // with JSON: require the object's partition and use it for the record
	Separator     []byte // between key and value; nil if lines have no key
	Key           []byte // key of all records if Separator is nil
	// EmptyIsNull turns an empty key or value into null. A key with a null value is a tombstone.
	EmptyIsNull bool
	// KeyField, if not empty, means that values are JSON objects; see IdempotencyKey.
	KeyField string
}

// Blank reports whether line is only white space in a format in which a record has more than that.
// Without a separator or JSON, such a line is a value.
func (in *Input) Blank(line []byte) bool {
	if in.linesAreJSON() {
		line = trimBOM(line)
	}
	return (in.linesAreJSON() || in.Separator != nil) && len(bytes.TrimSpace(line)) == 0
}

// LooksLikeCSV reports whether a record from Parse seems to have the quotes of a CSV field. With
// another separator than CSV's, balanced quotes are more likely those of a JSON string.
func (in *Input) LooksLikeCSV(r *kgo.Record) bool {
	quote := []byte{'"'}
	if string(in.Separator) == "," || string(in.Separator) == ";" {
		return bytes.HasPrefix(r.Key, quote) || bytes.HasPrefix(r.Value, quote)
	}
	return in.Separator != nil && bytes.HasPrefix(r.Key, quote) && !bytes.HasSuffix(r.Key, quote)
}

func (in *Input) linesAreJSON() bool { return in.JSON || in.KeyField != "" && in.Separator == nil }

// trimBOM removes the byte order mark that begins each part of concatenated files.
func trimBOM(line []byte) []byte { return bytes.TrimPrefix(line, []byte(textfile.BOM)) }

// Parse sets the key and value of r, and for JSON its headers and timestamp. r may alias line.
func (in *Input) Parse(line []byte, r *kgo.Record) error {
	if in.linesAreJSON() {
		line = trimBOM(line)
	}
	if in.JSON {
		return parseJSON(line, r, in.KeepPartition)
	}
	r.Key, r.Value = in.Key, line
	if in.Separator != nil {
		key, value, ok := bytes.Cut(line, in.Separator)
		if !ok {
			return fmt.Errorf("missing key separator %q", in.Separator)
		}
		r.Key, r.Value = key[:len(key):len(key)], value
	}
	if in.EmptyIsNull {
		r.Key, r.Value = nullWhenEmpty(r.Key), nullWhenEmpty(r.Value)
	}
	return nil
}

func nullWhenEmpty(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return b
}

// ParseHeader parses NAME=VALUE. Its errors are usage errors.
func ParseHeader(text string) (kgo.RecordHeader, error) {
	name, value, ok := bytes.Cut([]byte(text), []byte("="))
	if !ok || len(name) == 0 {
		return kgo.RecordHeader{}, fmt.Errorf("%q is not NAME=VALUE", text)
	}
	return kgo.RecordHeader{Key: string(name), Value: value}, nil
}

// inputEnvelope is a parsed recordjson.Line. Of the record's original position, only Partition is
// used. The decoded forms are ignored, because Key and Payload have the stored bytes.
type inputEnvelope struct {
	Topic, Partition, Offset, TSType, Broker json.RawMessage

	TS      *int64             `json:"ts"`
	Headers recordjson.Headers `json:"headers"`
	Key     recordjson.Bytes   `json:"key"`
	Payload json.RawMessage    `json:"payload"` // nil if missing, as opposed to null
	Value   json.RawMessage    `json:"value"`   // another name for Payload

	DecodedKey   json.RawMessage `json:"decoded_key"`
	DecodedValue json.RawMessage `json:"decoded_value"`
}

// parseJSON parses a recordjson.Line. Without ts, the client sets the current time.
func parseJSON(line []byte, r *kgo.Record, keepPartition bool) error {
	if err := recordjson.CheckText(line); err != nil {
		return err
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
	if _, invalid := errors.AsType[recordjson.FieldError](err); invalid {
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
	if err := json.Unmarshal(e.Payload, (*recordjson.Bytes)(&r.Value)); err != nil {
		return err
	}
	r.Key, r.Headers = e.Key, e.Headers
	if e.TS != nil {
		r.Timestamp = time.UnixMilli(*e.TS)
	}
	return nil
}
