package recordfmt

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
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
