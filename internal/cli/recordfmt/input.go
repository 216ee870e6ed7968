package recordfmt

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
)

// Input describes how an input line maps to a record.
type Input struct {
	// each line is a recordjson.Record; Separator, Key and EmptyIsNull are ignored
	JSON          bool
	KeepPartition bool   // with JSON: require the object's partition and use it for the record
	Separator     []byte // between key and value; nil if lines have no key
	Key           []byte // key of all records if Separator is nil
	// EmptyIsNull turns an empty key or value into null. A key with a null value is a tombstone.
	EmptyIsNull bool
	// KeyField, if not empty, means that values are JSON objects; see IdempotencyKey.
	KeyField string
	// JSONValues means that values are JSON for another reason.
	JSONValues bool
}

// Blank reports whether line is only white space in a format in which a record has more than that.
// Without a separator or JSON, such a line is a value.
func (in *Input) Blank(line []byte) bool { return !in.isRaw() && len(bytes.TrimSpace(line)) == 0 }

// LooksLikeCSV reports whether a record from Parse seems to have the quotes of a CSV field. With
// another separator than CSV's, balanced quotes are more likely those of a JSON string.
func (in *Input) LooksLikeCSV(r *kgo.Record) bool {
	quote := []byte{'"'}
	if string(in.Separator) == "," || string(in.Separator) == ";" {
		return bytes.HasPrefix(r.Key, quote) || bytes.HasPrefix(r.Value, quote)
	}
	return in.Separator != nil && bytes.HasPrefix(r.Key, quote) && !bytes.HasSuffix(r.Key, quote)
}

// LinesAreJSON reports whether each whole line is a JSON value.
func (in *Input) LinesAreJSON() bool {
	return in.JSON || (in.JSONValues || in.KeyField != "") && in.Separator == nil
}

// isRaw reports whether each line is a value of any bytes.
func (in *Input) isRaw() bool { return !in.LinesAreJSON() && in.Separator == nil }

// TrimBOM removes the byte order mark that begins each part of joined files, unless lines are raw.
func (in *Input) TrimBOM(line []byte) []byte {
	if in.isRaw() {
		return line
	}
	return bytes.TrimLeft(line, textfile.BOM)
}

// Extras is what a line of JSON has besides a Kafka record.
type Extras struct {
	IdempotencyKey string
	// Partition is the one that the line asks for, if KeepPartition is not set and the line is not a
	// copy of a stored record.
	Partition *int32
}

// Parse sets the key and value of r, and for JSON its headers and timestamp. r may alias line.
func (in *Input) Parse(line []byte, r *kgo.Record) (Extras, error) {
	if in.LinesAreJSON() { // in JSON, a byte order mark is never data
		line = in.TrimBOM(line)
	}
	if in.JSON {
		return in.parseJSON(line, r)
	}
	r.Key, r.Value = in.Key, line
	if in.Separator != nil {
		key, value, ok := bytes.Cut(line, in.Separator)
		if !ok {
			return Extras{}, fmt.Errorf("missing key separator %q", in.Separator)
		}
		r.Key, r.Value = key[:len(key):len(key)], value
	}
	if in.EmptyIsNull {
		r.Key, r.Value = nullWhenEmpty(r.Key), nullWhenEmpty(r.Value)
	}
	return Extras{}, nil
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

// parseJSON parses a recordjson.Record. Without ts, the client sets the current time.
func (in *Input) parseJSON(line []byte, r *kgo.Record) (Extras, error) {
	var parsed recordjson.Record
	err := recordjson.ParseRecord(line, math.MaxInt, &parsed)
	if errors.Is(err, recordjson.ErrNotAnObject) {
		err = fmt.Errorf("%w; convert indented JSON with `jq -c .`, an array with `jq -c .[]`", err)
	}
	if err != nil {
		return Extras{}, err
	}

	r.Key, r.Value, r.Headers = parsed.Key, parsed.Value, parsed.Headers
	if parsed.Timestamp != nil {
		r.Timestamp = time.UnixMilli(*parsed.Timestamp)
	}

	extras := Extras{IdempotencyKey: string(parsed.IdempotencyKey)}
	switch partition, _ := parsed.Partition(); {
	case !in.KeepPartition && parsed.Copied:
	case !in.KeepPartition:
		extras.Partition = partition
	case partition == nil:
		return Extras{}, errors.New("partition is missing or not a partition number")
	default:
		r.Partition = *partition
	}
	return extras, nil
}
