package recordjson

import (
	"context"
	"errors"
	"strconv"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// Line is a record as `oncemq consume --json` prints it, with the field names of kcat -J. Key and
// Payload are always the stored bytes, so that `oncemq produce --json` recreates the record.
type Line struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // the record's offset
	// TimestampType is "create" for the producer's time and "logappend" for the broker's.
	TimestampType string `json:"tstype"`
	Timestamp     int64  `json:"ts"` // the timestamp in Unix milliseconds
	// Headers holds the headers as name, value, name, value and so on.
	Headers []Bytes `json:"headers,omitempty"`
	Key     Bytes   `json:"key"` // the record key
	// Payload is the record value, or null for a tombstone.
	Payload Bytes `json:"payload"`
	// DecodedKey is the decoded key, with a schema registry and a key in its wire format, or with
	// a schema file.
	DecodedKey *Decoded `json:"decoded_key,omitempty"`
	// DecodedValue is the decoded payload, under the same conditions.
	DecodedValue *Decoded `json:"decoded_value,omitempty"`
	// DeliveryCount is how often the share group has delivered the record, with --share-group.
	DeliveryCount int16 `json:"delivery_count,omitempty"`
}

// TimestampType returns the value of Line.TimestampType.
func TimestampType(logAppendTime bool) string {
	if logAppendTime {
		return "logappend"
	}
	return "create"
}

// Append appends the line and a newline to dst. A line with decoded data is safe on a terminal.
// Otherwise the text is that of MarshalLine, which takes several times as long.
func (l *Line) Append(dst []byte) []byte {
	start := len(dst)
	dst = appendString(append(dst, `{"topic":`...), []byte(l.Topic))
	dst = strconv.AppendInt(append(dst, `,"partition":`...), int64(l.Partition), 10)
	dst = strconv.AppendInt(append(dst, `,"offset":`...), l.Offset, 10)
	dst = appendString(append(dst, `,"tstype":`...), []byte(l.TimestampType))
	dst = strconv.AppendInt(append(dst, `,"ts":`...), l.Timestamp, 10)

	if len(l.Headers) > 0 {
		dst = append(dst, `,"headers":[`...)
		for _, h := range l.Headers {
			dst = append(appendBytes(dst, h), ',')
		}
		dst[len(dst)-1] = ']'
	}
	dst = appendBytes(append(dst, `,"key":`...), l.Key)
	dst = appendBytes(append(dst, `,"payload":`...), l.Payload)

	if l.DecodedKey != nil || l.DecodedValue != nil {
		dst = l.DecodedKey.appendAs(dst, `,"decoded_key":`)
		dst = l.DecodedValue.appendAs(dst, `,"decoded_value":`)
		dst = append(dst[:start], escape.JSON(string(dst[start:]))...)
	}
	if l.DeliveryCount != 0 {
		dst = strconv.AppendInt(append(dst, `,"delivery_count":`...), int64(l.DeliveryCount), 10)
	}
	return append(dst, "}\n"...)
}

// Decoded is a key or value that has a schema. It has either JSON or Error.
type Decoded struct {
	SchemaID   int32  `json:"schema_id"`             // the schema's ID in the registry, or 0 if the record has none
	SchemaGUID string `json:"schema_guid,omitempty"` // the schema's GUID, if the record has that instead
	Format     string `json:"format,omitempty"`      // avro, protobuf or json
	JSON       Text   `json:"json,omitempty"`        // the data as a JSON value
	Error      string `json:"error,omitempty"`       // why the data could not be decoded
}

// appendAs appends field and d, unless d is nil.
func (d *Decoded) appendAs(dst []byte, field string) []byte {
	if d == nil {
		return dst
	}
	text, err := MarshalLine(d)
	invariant.Check(err == nil, "encode record as JSON: %v", err)
	return append(append(dst, field...), text[:len(text)-1]...)
}

// Decode decodes a key or value. It returns nil, nil if decoder is nil or data has no schema. With
// an error, which is that of the decoder, it returns a Decoded that describes it.
func Decode(ctx context.Context, decoder *schemaregistry.Decoder, data schemaregistry.Data) (*Decoded, error) {
	decoded, err := decoder.Decode(ctx, data)
	if decoded == nil && err == nil || errors.Is(err, schemaregistry.ErrOtherFormat) {
		return nil, nil
	}

	if err != nil {
		id, guid := data.Schema()
		return &Decoded{SchemaID: id, SchemaGUID: guid, Error: err.Error()}, err
	}
	return &Decoded{
		SchemaID:   decoded.SchemaID,
		SchemaGUID: decoded.SchemaGUID,
		Format:     decoded.Format,
		JSON:       Text(escape.JSON(string(decoded.JSON))),
	}, nil
}

// Text is valid JSON on one line, without characters that a terminal would act on or hide.
type Text []byte

// MarshalJSON implements json.Marshaler.
func (t Text) MarshalJSON() ([]byte, error) { return t, nil }
