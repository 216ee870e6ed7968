package recordjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

const (
	// IdempotencyKeyBytesMax is the longest idempotency key that every topic accepts.
	IdempotencyKeyBytesMax = 1024

	// timestampMax is in the year 2262, where a time in nanoseconds overflows.
	timestampMax = 1<<63/1_000_000 - 1
	// A timestamp in this range is in early 1970, or between 1973 and 2286 if it is in seconds.
	secondsMin, secondsMax = 100_000_000, 10_000_000_000
)

// Errors of ParseRecord that a caller can explain further.
var (
	ErrNotAnObject  = errors.New("a record must be a complete JSON object")
	ErrTrailingData = errors.New("data after the JSON object")
	// ErrDownloadWarnings is for the last line of a download that has found all matches among the
	// records that it could examine. A caller should skip that line, and repeat this text as a warning.
	ErrDownloadWarnings = errors.New("the download could not examine all records, so it may lack some matches")
)

// Record is a record to produce, as `oncemq produce --json` and the HTTP API read it. A Line is one
// too.
type Record struct {
	Key, Value []byte // nil for null
	Headers    []kgo.RecordHeader
	// Timestamp is in Unix milliseconds. It is -1 for none, and nil for the current time.
	Timestamp *int64
	// IdempotencyKey is nil for none, and otherwise not blank.
	IdempotencyKey []byte
	// Copied means that the record has an offset, so its partition is the one that it was read from.
	Copied bool

	partition []byte // JSON text, which only has to be valid for a caller that uses it
}

// Partition returns the record's partition, or nil if it has none.
func (r *Record) Partition() (*int32, error) {
	if isNull(r.partition) {
		return nil, nil
	}

	n, err := strconv.ParseInt(string(r.partition), 10, 32)
	if err != nil || n < 0 {
		return nil, fmt.Errorf("partition is %.40s: must be an integer of at least 0", r.partition)
	}
	return new(int32(n)), nil
}

func isNull(text []byte) bool { return text == nil || text[0] == 'n' }

// LooksLikeSeconds reports whether a timestamp was probably meant in seconds.
func LooksLikeSeconds(timestamp int64) bool { return timestamp >= secondsMin && timestamp < secondsMax }

// ParseRecord sets r from a JSON object, and may alias text. With more than headersMax headers, it
// returns ErrTooManyHeaders.
func ParseRecord(text []byte, headersMax int, r *Record) error {
	text = TrimLine(text)
	if size := scanRecord(text, headersMax, r); size > 0 && size == len(text) {
		return nil
	}
	return decodeRecord(text, headersMax, r)
}

// TrimLine removes the white space around a line, and the byte order mark with which each part of
// joined files begins.
func TrimLine(line []byte) []byte {
	return bytes.TrimSpace(bytes.TrimLeft(line, textfile.BOM))
}

// recordFields has all fields of a record. A raw field is nil if it is missing, and is parsed once,
// however often the text repeats it.
type recordFields struct {
	Key, Value, Headers, Partition json.RawMessage
	Payload                        json.RawMessage // kcat's name for Value
	TS                             json.RawMessage
	IdempotencyKey                 *string `json:"idempotency_key"`

	// These describe a record that was read. Key and Value have the stored bytes of the decoded forms.
	Topic, Offset, TSType, Broker json.RawMessage
	DecodedKey                    json.RawMessage `json:"decoded_key"`
	DecodedValue                  json.RawMessage `json:"decoded_value"`
	DeliveryCount                 json.RawMessage `json:"delivery_count"`
}

// decodeRecord defines what a record is, and explains why a text is none.
func decodeRecord(text []byte, headersMax int, r *Record) error {
	var f recordFields
	decodeErr, textErr := f.decode(text), CheckText(text)
	if f.isFromKcat() {
		textErr = checkEscapes(text)
	}
	if err := cmp.Or(textErr, decodeErr); err != nil {
		return err
	}

	switch {
	case f.Payload != nil && f.Value != nil:
		return errors.New("payload and value are two names for one field: write only one")
	case f.Payload != nil:
		f.Value = f.Payload
	case f.Value == nil:
		return errors.New(`missing value: write "value": null for a tombstone`)
	}

	*r = Record{Copied: !isNull(f.Offset), partition: f.Partition}
	err := (*Bytes)(&r.Value).UnmarshalJSON(f.Value)
	if f.Key != nil {
		err = cmp.Or(err, (*Bytes)(&r.Key).UnmarshalJSON(f.Key))
	}
	if f.Headers != nil {
		err = cmp.Or(err, (*Headers)(&r.Headers).Parse(f.Headers, headersMax))
	}
	if err == nil {
		r.Timestamp, err = parseTimestamp(f.TS)
	}
	if f.IdempotencyKey != nil {
		r.IdempotencyKey = []byte(*f.IdempotencyKey)
		err = cmp.Or(err, CheckIdempotencyKey(r.IdempotencyKey))
	}
	return err
}

// isFromKcat reports whether the record has the form of kcat -J, which writes binary data into JSON
// strings as it is. In any other record, invalid UTF-8 is text in a wrong encoding. kcat writes no
// idempotency_key and no nested object, whose bytes package json would replace.
func (f *recordFields) isFromKcat() bool {
	isText := func(field []byte) bool { return isNull(field) || field[0] == '"' }
	wasRead := f.Broker != nil && f.Offset != nil
	return wasRead && f.Payload != nil && isText(f.Payload) && isText(f.Key) &&
		f.IdempotencyKey == nil && !bytes.HasPrefix(f.Headers, []byte("{"))
}

func (f *recordFields) decode(text []byte) error {
	if !bytes.HasPrefix(text, []byte("{")) {
		return ErrNotAnObject
	}

	err := UnmarshalStrict(text, f)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return ErrNotAnObject
	case err == nil || !strings.HasPrefix(err.Error(), "unknown field"): // package json has no type for it
		return err
	case exactFields(text, "unexamined", "warnings") != nil:
		return ErrDownloadWarnings
	case exactFields(text, "error") != nil:
		return errors.New("the file ends in an error, so its download is incomplete: download it again, or remove this line")
	}
	return fmt.Errorf(`%.200w: put your data in "value"; the other fields are "key", "headers", "partition", "ts" and "idempotency_key"`, err)
}

// UnmarshalStrict is json.Unmarshal without unknown fields, and with errors that name no Go type.
func UnmarshalStrict(text []byte, into any) error {
	text = bytes.TrimSpace(text)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(into)

	switch wrong, _ := errors.AsType[*json.UnmarshalTypeError](err); {
	case wrong != nil:
		return fmt.Errorf("%s cannot be a JSON %.100s", wrong.Field, wrong.Value)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return err
	case err != nil:
		return errors.New(strings.TrimPrefix(err.Error(), "json: "))
	case decoder.InputOffset() < int64(len(text)):
		return ErrTrailingData
	}
	return nil
}

// parseTimestamp returns nil for a missing or null ts.
func parseTimestamp(text []byte) (*int64, error) {
	if isNull(text) {
		return nil, nil
	}

	switch n, err := strconv.ParseInt(string(text), 10, 64); {
	case err != nil:
		return nil, fmt.Errorf("ts is %.40s: must be an integer of Unix milliseconds", text)
	case n > timestampMax || n < -timestampMax:
		return nil, fmt.Errorf("ts %d is out of range: must be Unix milliseconds, not microseconds or nanoseconds", n)
	default:
		return &n, nil
	}
}

// CheckIdempotencyKey returns an error for a key that is blank or too long.
func CheckIdempotencyKey(key []byte) error {
	switch {
	case len(bytes.TrimSpace(key)) == 0:
		return errors.New("idempotency_key is empty")
	case len(key) > IdempotencyKeyBytesMax:
		return fmt.Errorf("idempotency_key has %d bytes: must have at most %d", len(key), IdempotencyKeyBytesMax)
	}
	return nil
}
