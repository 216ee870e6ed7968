package recordfmt

import (
	"bytes"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/textfile"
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
