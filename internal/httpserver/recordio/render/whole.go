package render

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// Whole is a record of which nothing is cut.
type Whole struct {
	Partition    int32
	Offset       int64
	EncodedBytes int
	// Source is a copy of the record. It is nil for one that is unreadable, and at first for one
	// that exceeds a page.
	Source     *record.Record
	Unreadable bool

	timestampType            string
	decodedKey, decodedValue *Decoded // as in Preview, but not cut
}

// NewWhole copies the record unless it has more than bytesMax.
func NewWhole(partition int32, e *recordclient.Entry, bytesMax int) *Whole {
	w := &Whole{
		Partition:     partition,
		Offset:        int64(e.Offset),
		timestampType: timestampType(e),
		EncodedBytes:  len(e.Encoded),
		Unreadable:    e.Unreadable,
	}
	if !e.Unreadable && w.EncodedBytes <= bytesMax {
		w.Source = new(e.Clone())
	}
	return w
}

// Size returns the bytes for which w counts toward PageBytesMax.
func (w *Whole) Size() int {
	return recordBytes + w.EncodedBytes + w.decodedKey.size() + w.decodedValue.size()
}

// Decode adds the decoded forms of the record's key and value. ctx limits only the wait for a
// schema.
func (w *Whole) Decode(ctx context.Context, schemas *schemaregistry.Decoder, r schemaregistry.Record) {
	w.decodedKey = Decode(ctx, schemas, r.Key, schemaregistry.JSONBytesMax)
	w.decodedValue = Decode(ctx, schemas, r.Value, schemaregistry.JSONBytesMax)
}

// DropDecoded frees what Decode has added.
func (w *Whole) DropDecoded() { w.decodedKey, w.decodedValue = nil, nil }

// Unavailable returns why the registry could not be asked for a schema of the record, or nil.
func (w *Whole) Unavailable() error {
	return cmp.Or(w.decodedKey.Unavailable(), w.decodedValue.Unavailable())
}

// WriteJSON writes the record as an object, with the forms of recordjson.Bytes. The text can be six
// times as large as the record, so it is never held in memory. out keeps the first error.
func (w *Whole) WriteJSON(out *bufio.Writer) {
	fmt.Fprintf(out, `{"partition":%d,"offset":%d,"ts":%d,"tstype":%q`,
		w.Partition, w.Offset, w.Source.Timestamp, w.timestampType)
	writeBytes(out, `,"key":`, w.Source.Key)
	writeBytes(out, `,"value":`, w.Source.Value)

	out.WriteString(`,"headers":[`)
	before := `{"name":`
	for name, value := range w.Source.Headers() {
		writeBytes(out, before, name)
		writeBytes(out, `,"value":`, value)
		out.WriteString("}")
		before = `,{"name":`
	}
	out.WriteString("]")

	writeDecoded(out, "decoded_key", w.decodedKey)
	writeDecoded(out, "decoded_value", w.decodedValue)
	out.WriteString("}")
}

// writeDecoded writes a field as encoding/json would, unless d is nil.
func writeDecoded(out *bufio.Writer, name string, d *Decoded) {
	if d == nil {
		return
	}
	d.writeSchema(out, name)
	if d.Error != nil {
		out.WriteString(`,"format":null,"json":null`)
		writeBytes(out, `,"error":`, []byte(*d.Error))
	} else {
		fmt.Fprintf(out, `,"format":%q,"error":null`, *d.Format)
		writeBytes(out, `,"json":`, d.JSON)
	}
	out.WriteString(`,"truncated":false}`)
}

// writeBytes writes before, and then b as recordjson.Bytes would, with the escapes of escape.JSON.
func writeBytes(out *bufio.Writer, before string, b []byte) {
	const partBytes = 32 << 10
	out.WriteString(before)
	switch {
	case b == nil:
		out.WriteString("null")
	case utf8.Valid(b):
		out.WriteString(`"`)
		for len(b) > 0 {
			part := prefix(b, partBytes)
			quoted, _ := recordjson.MarshalLine(string(part)) // a string always encodes
			unquoted := quoted[1 : len(quoted)-len("\"\n")]
			if _, err := out.WriteString(escape.JSON(string(unquoted))); err != nil {
				return
			}
			b = b[len(part):]
		}
		out.WriteString(`"`)
	default:
		out.WriteString(`{"base64":"`)
		encoder := base64.NewEncoder(base64.StdEncoding, out)
		_, _ = encoder.Write(b) // out keeps the error
		_ = encoder.Close()
		out.WriteString(`"}`)
	}
}
