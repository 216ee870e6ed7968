package recordio

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// registryWait is how long a page or a download waits for the schema registry in all.
	registryWait = 3 * time.Second
	// decodeTimeMax ends a page whose records take long to decode.
	decodeTimeMax = registryWait + time.Second
	// decodeErrorCharsMax limits Decoded.Error, which may quote a schema.
	decodeErrorCharsMax = 500
)

// Decoded is a key or a value in the wire format of a schema registry. It has either JSON or Error.
type Decoded struct {
	SchemaID int32   `json:"schema_id"`
	Format   *string `json:"format"`
	// JSON is sent as a string, because it may be cut, and so that no parser rounds its numbers.
	JSON      recordjson.Bytes `json:"json"`
	Truncated bool             `json:"truncated"`
	Error     *string          `json:"error"`

	err error
}

var errNoSchemaYet = fmt.Errorf("%w: it has not responded yet", schemaregistry.ErrUnavailable)

// decode returns data with at most limit bytes of JSON, or nil if there is no registry or data is
// not in the wire format. ctx limits only the wait for a schema, so known schemas work after its
// end.
func decode(ctx context.Context, schemas *schemaregistry.Decoder, data []byte, limit int) *Decoded {
	id, ok := schemaregistry.SchemaID(data)
	if schemas == nil || !ok {
		return nil
	}
	result, err := schemas.Decode(ctx, data)
	if err != nil {
		if errors.Is(err, ctx.Err()) {
			err = errNoSchemaYet
		}
		return undecoded(id, err)
	}
	d := &Decoded{SchemaID: id, Format: new(result.Format), JSON: result.JSON, Truncated: len(result.JSON) > limit}
	if d.Truncated {
		d.JSON = bytes.Clone(prefix(d.JSON, limit))
	}
	return d
}

func undecoded(id int32, err error) *Decoded {
	return &Decoded{SchemaID: id, Error: new(fmt.Sprintf("%.*s", decodeErrorCharsMax, err)), err: err}
}

// unavailable returns the error of d, which may be nil, if a later attempt may succeed.
func (d *Decoded) unavailable() error {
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

// decodePage calls decodeAt for each of n records in order, and returns how many of them fit into a
// page, which is at least one. So it decodes at most one record in vain. decodeAt returns the new
// size of its record.
//
// The reader must have released its batches. It still has a Kafka client, so it stops waiting for
// the registry once q.Yield asks for that.
func (s *Store) decodePage(ctx context.Context, q Query, n int, decodeAt func(ctx context.Context, i int) (size int)) int {
	if q.Schemas == nil || n == 0 {
		return n
	}
	ctx, cancel := context.WithTimeout(ctx, registryWait)
	defer cancel()
	go func() {
		for pause(ctx) && !q.Yield() {
		}
		cancel()
	}()
	began, total := s.now(), 0
	for i := range n {
		if total += decodeAt(ctx, i); total > pageBytesMax {
			return max(i, 1)
		}
		if s.now().Sub(began) > decodeTimeMax {
			return i + 1
		}
	}
	return n
}

// writeEscaped writes compact JSON with the escapes of escape.JSON, and returns its new length. That
// can be six times the old one, so it escapes a part at a time. Errors of w are ignored.
func writeEscaped(w io.Writer, text []byte) (size int) {
	for len(text) > 0 {
		part := prefix(text, 32<<10)
		n, _ := io.WriteString(w, escape.JSON(string(part)))
		size, text = size+n, text[len(part):]
	}
	return size
}
