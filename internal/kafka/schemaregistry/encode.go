package schemaregistry

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/panics"
)

// Subject selects a registered schema to encode with.
type Subject struct {
	Name string
	// Version is 0 for the latest.
	Version int32
	// Message is the name of a Protobuf message, with or without its package. The default is the
	// schema's first message.
	Message string
}

// Encoder converts JSON to Avro or Protobuf in the wire format. It reads the JSON that a Decoder
// writes, and rejects whatever the schema cannot hold instead of dropping or rounding it. It also
// rejects a number with two meanings, even if a Decoder has written it for a union. The same JSON
// always gives the same bytes. An Encoder is safe for concurrent use.
type Encoder struct {
	// SchemaID, Version and Format describe the schema. That of a file has no version.
	SchemaID, Version int32
	Format            string

	decoder *Decoder
	schema  *schema
	message *protoType // nil for Avro
	prefix  []byte     // nil if the payload stands alone
}

// NewEncoder fetches a subject's schema, without a cache. Its error wraps ErrUnknownSchema if the
// subject or the version does not exist, and ErrUnavailable if a later call may succeed.
func (d *Decoder) NewEncoder(ctx context.Context, subject Subject) (*Encoder, error) {
	e, err := d.newEncoder(ctx, subject)
	switch {
	case err == nil:
		return e, nil
	case subject.Version == 0:
		return nil, fmt.Errorf("subject %.200q: %w", subject.Name, err)
	}
	return nil, fmt.Errorf("version %d of subject %.200q: %w", subject.Version, subject.Name, err)
}

func (d *Decoder) newEncoder(ctx context.Context, subject Subject) (*Encoder, error) {
	var found *subjectVersion
	var err error
	panicked := d.guard.Run(panics.Schema, func() {
		found, err = d.loader.loadVersion(ctx, subject.Name, cmp.Or(subject.Version, latestVersion))
	})
	if err := cmp.Or(panicked, err); err != nil {
		return nil, err
	}

	switch {
	case found.format == FormatJSON: // the record would look validated, although it is not
		return nil, errors.New("it has a JSON Schema, and only Avro and Protobuf can be encoded")
	case found.format == FormatAvro && subject.Message != "":
		return nil, errors.New("it has an Avro schema, so there is no message to choose")
	}
	if err := checkNoWriteRule(found.ruleSet); err != nil {
		return nil, err
	}

	e := &Encoder{Version: found.version, Format: found.format, decoder: d, schema: found.schema}
	return e, e.setPrefix(found.id, subject.Message)
}

// NewEncoder returns an Encoder for the file's schema. It writes the wire format with a schema ID,
// which is not looked up, or only the payload if that is nil. The error may be ErrNoMessage.
func (file *File) NewEncoder(schemaID *int32, guard *panics.Guard) (*Encoder, error) {
	e := &Encoder{Format: file.format, decoder: (*Decoder)(nil).clone(guard), schema: file.schema}
	var message string
	if file.protobuf != nil {
		e.message = file.defaultMessage()
		if e.message == nil {
			return nil, ErrNoMessage
		}
		message = e.message.fullName()
	}

	if schemaID == nil {
		return e, nil
	}
	return e, e.setPrefix(*schemaID, message)
}

// setPrefix makes e write the wire format. message is as in Subject.
func (e *Encoder) setPrefix(schemaID int32, message string) (err error) {
	e.SchemaID = schemaID
	e.prefix = binary.BigEndian.AppendUint32([]byte{0}, uint32(schemaID))
	if e.schema.protobuf != nil {
		e.message, e.prefix, err = e.schema.protobuf.appendIndexes(e.prefix, message)
	}
	return err
}

// Encode returns the encoding of a JSON text in new memory, or nil for nil, which is a tombstone.
// If the schema is an Avro string or enum, the text may lack its quotes. An error names the field.
func (e *Encoder) Encode(text []byte) ([]byte, error) {
	if text == nil {
		return nil, nil
	}

	encoded, err := e.decoder.limit(text, e.SchemaID, func() ([]byte, error) { return e.encode(text) })
	switch {
	case err == nil:
		return encoded, nil
	case e.prefix == nil:
		return nil, fmt.Errorf("cannot encode with the %s file: %w", e.Format, err)
	}
	return nil, fmt.Errorf("cannot encode with %s schema %d: %w", e.Format, e.SchemaID, err)
}

func (e *Encoder) encode(text []byte) ([]byte, error) {
	l := e.decoder.limits
	v, err := parseValue(text, l)
	if root := e.schema.avro; root != nil && (root.kind == "string" || root.kind == "enum") {
		if (err != nil || v.kind != jsonString) && utf8.Valid(text) && bytes.IndexAny(text, "\"\x00") != 0 {
			v, err = value{kind: jsonString, text: string(text)}, nil
		}
	}
	if err != nil {
		return nil, err
	}

	out := append(make([]byte, 0, len(e.prefix)+len(text)), e.prefix...)
	w := walk{limits: l, stepsLeft: min(stepsMin+expansionMax*len(text), stepsMax)}
	switch {
	case e.message != nil:
		return (&protobufWriter{walk: w, schema: e.schema.protobuf}).message(out, e.message, v)
	case e.prefix == nil:
		return (&avroWriter{walk: w}).value(out, e.schema.avro, v)
	}
	return (&avroWriter{walk: w}).root(out, e.schema.avro, v)
}

// A text may take stepsMin steps, plus expansionMax for each of its bytes, up to stepsMax. Defaults
// and unions are what makes the work exceed the text.
const stepsMin, stepsMax = 1 << 16, 1 << 22

var errTooComplex = errors.New("the value takes too many steps to encode")

// walk is the position in a value that is being encoded.
type walk struct {
	limits    *limits
	stepsLeft int
	path      []string
}

// step counts one unit of work, given the output so far.
func (w *walk) step(out []byte) error {
	w.stepsLeft--
	switch {
	case w.stepsLeft < 0:
		return errTooComplex
	case len(w.path) > depthMax:
		return errTooDeep
	case len(out) > w.limits.jsonBytes:
		return fmt.Errorf("the result is above the limit of %d bytes", w.limits.jsonBytes)
	}
	return nil
}

func (w *walk) enter(name string) { w.path = append(w.path, name) }
func (w *walk) leave()            { w.path = w.path[:len(w.path)-1] }

// errorf returns an error that names the current field.
func (w *walk) errorf(format string, args ...any) error {
	problem := fmt.Sprintf(format, args...)
	if len(w.path) == 0 {
		return errors.New(problem)
	}

	path := make([]string, len(w.path))
	for i, name := range w.path {
		path[i] = fmt.Sprintf("%.100s", name)
	}
	w.stepsLeft -= len(path) // a union may try many branches
	return fmt.Errorf("field %.300q: %s", strings.Join(path, "."), problem)
}

// mismatch returns the error for a value that is not what the schema wants.
func (w *walk) mismatch(v value, wanted string) error {
	return w.errorf("got %v, want %s", v, wanted)
}

// ambiguousError is for a value with two meanings. No other branch of a union may take that value.
type ambiguousError struct{ error }

// float appends a "float" or a "double", which Avro and Protobuf both write in little-endian order.
// Unless it may round, it rejects a number that the float would change.
func (w *walk) float(out []byte, kind string, v value, mayRound bool) ([]byte, error) {
	bits := 64
	if kind == "float" {
		bits = 32
	}

	f, ok := v.float(bits)
	switch {
	case !ok:
		return nil, w.mismatch(v, "a number that fits a "+kind)
	case v.kind == jsonNumber && !mayRound && !v.isKeptBy(f, bits):
		var rounded writer
		rounded.float(f, bits)
		return nil, w.errorf("%v would be rounded to the %s %s", v, kind, rounded.out)
	case bits == 32:
		return binary.LittleEndian.AppendUint32(out, math.Float32bits(float32(f))), nil
	}
	return binary.LittleEndian.AppendUint64(out, math.Float64bits(f)), nil
}
