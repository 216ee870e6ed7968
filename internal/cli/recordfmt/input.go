package recordfmt

import (
	"bytes"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Input says what a line, or whatever stands between two delimiters, has of a record.
type Input struct {
	JSON          bool   // a line is an object as Format prints it; the fields below do not count then
	KeepPartition bool   // with JSON: the object's partition is required, and becomes the record's
	Separator     []byte // between key and value; nil: a line has no key
	Key           []byte // of records whose line has none
	// EmptyIsNull has an empty key or value mean that there is none. A record with a key and no value is a tombstone.
	EmptyIsNull bool
}

// Parse fills in key, value, and for JSON headers and time. The record keeps parts of line.
func (in *Input) Parse(line []byte, r *kgo.Record) error {
	if in.JSON {
		return parseJSON(line, r, in.KeepPartition)
	}
	r.Key, r.Value = in.Key, line
	if in.Separator != nil {
		key, value, ok := bytes.Cut(line, in.Separator)
		if !ok {
			return fmt.Errorf("no %q ends its key", in.Separator)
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

// ParseHeader reads NAME=VALUE. An error is a mistake in asking.
func ParseHeader(text string) (kgo.RecordHeader, error) {
	name, value, ok := bytes.Cut([]byte(text), []byte("="))
	if !ok || len(name) == 0 {
		return kgo.RecordHeader{}, fmt.Errorf("%q is not NAME=VALUE", text)
	}
	return kgo.RecordHeader{Key: string(name), Value: value}, nil
}
