package render

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// RegistryWait is how long a page or a download waits for the schema registry in all.
	RegistryWait = 3 * time.Second
	// decodeErrorCharsMax limits Decoded.Error, which may quote a schema.
	decodeErrorCharsMax = 500
)

// Decoded is a key or a value in the wire format of a schema registry. It has either JSON or Error.
type Decoded struct {
	// SchemaID is 0 if the record names its schema in another way, such as by SchemaGUID.
	SchemaID   int32   `json:"schema_id"`
	SchemaGUID string  `json:"schema_guid,omitempty"`
	Format     *string `json:"format"`
	// JSON is sent as a string, because it may be cut, and so that no parser rounds its numbers.
	JSON      recordjson.Bytes `json:"json"`
	Truncated bool             `json:"truncated"`
	Error     *string          `json:"error"`

	err error
}

// Err returns the error whose text is in Error, or nil.
func (d *Decoded) Err() error { return d.err }

// ErrNoSchemaYet means that the wait for the registry has ended before its response.
var ErrNoSchemaYet = fmt.Errorf("%w: it has not responded yet", schemaregistry.ErrUnavailable)

// Decode returns data with at most limit bytes of JSON, or nil if there is no registry or data is
// not in the wire format. ctx limits only the wait for a schema, so known schemas work after its
// end.
func Decode(ctx context.Context, schemas *schemaregistry.Decoder, data schemaregistry.Data, limit int) *Decoded {
	result, err := schemas.Decode(ctx, data)
	switch {
	case result == nil && err == nil, errors.Is(err, schemaregistry.ErrOtherFormat):
		return nil
	case err != nil && errors.Is(err, ctx.Err()):
		return undecoded(data, ErrNoSchemaYet)
	case err != nil:
		return undecoded(data, err)
	}

	d := &Decoded{
		SchemaID:   result.SchemaID,
		SchemaGUID: result.SchemaGUID,
		Format:     new(result.Format),
		JSON:       result.JSON,
		Truncated:  len(result.JSON) > limit,
	}
	if d.Truncated {
		d.JSON = bytes.Clone(prefix(d.JSON, limit))
	}
	return d
}

func undecoded(data schemaregistry.Data, err error) *Decoded {
	d := &Decoded{Error: new(fmt.Sprintf("%.*s", decodeErrorCharsMax, err)), err: err}
	d.SchemaID, d.SchemaGUID = data.Schema()
	return d
}

// Encoded returns the key and the value of a record of the topic, as a decoder takes them.
func Encoded(topic string, r *record.Record) schemaregistry.Record {
	encoded := schemaregistry.NewRecord(topic, r.Key, r.Value, nil)
	for name, value := range r.Headers() {
		encoded.ReadHeader(name, value)
	}
	return encoded
}

// writeSchema begins a field with an object, and writes the members that name the schema.
func (d *Decoded) writeSchema(out io.Writer, name string) {
	fmt.Fprintf(out, `,%q:{"schema_id":%d`, name, d.SchemaID)
	if d.SchemaGUID != "" {
		fmt.Fprintf(out, `,"schema_guid":%q`, d.SchemaGUID)
	}
}

// Unavailable returns the error of d, which may be nil, if a later attempt may succeed.
func (d *Decoded) Unavailable() error {
	if d != nil && errors.Is(d.err, schemaregistry.ErrUnavailable) {
		return d.err
	}
	return nil
}

// size estimates the memory of d, which may be nil, in bytes.
func (d *Decoded) size() int {
	switch {
	case d == nil:
		return 0
	case d.Error != nil:
		return len(*d.Error)
	}
	return len(d.JSON)
}

// WriteEscaped writes compact JSON with the escapes of escape.JSON, and returns its new length.
// That can be six times the old one, so it escapes a part at a time. Errors of w are ignored.
func WriteEscaped(w io.Writer, text []byte) (size int) {
	for len(text) > 0 {
		part := prefix(text, 32<<10)
		n, _ := io.WriteString(w, escape.JSON(string(part)))
		size += n
		text = text[len(part):]
	}
	return size
}
