package recordio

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
)

// Whole is a record of which nothing is cut.
type Whole struct {
	partition     int32
	offset        int64
	timestampType string
	encodedBytes  int
	// source is a copy of the record. It is nil for one that is unreadable, and at first for one
	// that exceeds a page.
	source     *record.Record
	unreadable bool

	decodedKey, decodedValue *Decoded // as in Preview, but not cut
}

// newWhole copies the record unless it has more than bytesMax.
func newWhole(partition int32, e *entry, bytesMax int) *Whole {
	w := &Whole{partition: partition, offset: int64(e.Offset), timestampType: timestampType(e), encodedBytes: len(e.Encoded), unreadable: e.unreadable}
	if !e.unreadable && w.encodedBytes <= bytesMax {
		w.source = new(e.Clone())
	}
	return w
}

func (w *Whole) size() int {
	return recordBytes + w.encodedBytes + w.decodedKey.size() + w.decodedValue.size()
}

func (w *Whole) decode(ctx context.Context, schemas *schemaregistry.Decoder) {
	w.decodedKey = decode(ctx, schemas, w.source.Key, schemaregistry.JSONBytesMax)
	w.decodedValue = decode(ctx, schemas, w.source.Value, schemaregistry.JSONBytesMax)
}

// unavailable returns why the registry could not be asked for a schema of the record, or nil.
func (w *Whole) unavailable() error {
	return cmp.Or(w.decodedKey.unavailable(), w.decodedValue.unavailable())
}

// WriteJSON writes the record as an object, with the forms of recordjson.Bytes. The text can be six
// times as large as the record, so it is never held in memory. out keeps the first error.
func (w *Whole) WriteJSON(out *bufio.Writer) {
	fmt.Fprintf(out, `{"partition":%d,"offset":%d,"ts":%d,"tstype":%q`, w.partition, w.offset, w.source.Timestamp, w.timestampType)
	writeBytes(out, `,"key":`, w.source.Key)
	writeBytes(out, `,"value":`, w.source.Value)
	out.WriteString(`,"headers":[`)
	before := `{"name":`
	for name, value := range w.source.Headers() {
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
	switch {
	case d == nil:
		return
	case d.Error != nil:
		fmt.Fprintf(out, `,%q:{"schema_id":%d,"format":null,"json":null`, name, d.SchemaID)
		writeBytes(out, `,"error":`, []byte(*d.Error))
	default:
		fmt.Fprintf(out, `,%q:{"schema_id":%d,"format":%q,"error":null`, name, d.SchemaID, *d.Format)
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
			if _, err := out.WriteString(escape.JSON(string(quoted[1 : len(quoted)-len("\"\n")]))); err != nil {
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
