// Package schemaregistry decodes keys and values in Confluent's wire format into JSON, and
// encodes JSON in that format.
//
// The wire format is a zero byte, a schema ID of four bytes, and a payload in Avro, Protobuf or
// JSON. The ID may instead be a GUID, and may be in a header. Schemas are resolved as Confluent's
// Java deserializers resolve them. Libraries parse the schemas. This package links those of
// Protobuf, and reads and writes the payloads itself. Each of these parts says why.
//
// Invariants:
//
//  1. Only the configured URL is asked. No redirect is followed, and no schema from a registry
//     opens a file. Only LoadFile does.
//  2. No error contains the credentials.
//  3. The time, memory and stack that a schema or a record takes are limited, and the memory limits
//     follow that of the process.
//  4. An ID has at most one lookup in flight, and no caller's cancellation ends it.
//  5. Failed lookups are rate-limited, so data that only resembles the wire format is cheap. For
//     data that is likely to be in that format, the limit only causes a delay; see Data.LikelyFramed.
//  6. There is no goroutine or connection before the first lookup.
//  7. A registry that rejects one schema and serves other requests does not count as unavailable.
package schemaregistry

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/secret"
)

// The values of Decoded.Format.
const (
	FormatAvro     = "avro"
	FormatProtobuf = "protobuf"
	FormatJSON     = "json"
)

const (
	// At most largeDecodesMax payloads above smallPayloadBytesMax are decoded at once. A smaller one
	// yields at most 512 KiB.
	largeDecodesMax      = 4
	smallPayloadBytesMax = 1 << 10
)

var (
	// ErrUnavailable means that the registry is down or busy, or rejects the credentials. A later
	// call may succeed.
	ErrUnavailable = errors.New("schema registry unavailable")
	// ErrUnknownSchema means that the registry has no schema with the ID. The data may be binary
	// that only begins with a zero byte.
	ErrUnknownSchema = errors.New("not found in the schema registry")
	// ErrOtherFormat means that data could not be decoded, but most likely names no schema at all.
	// It should be shown as it is stored, without an error.
	ErrOtherFormat = errors.New("the data seems to be in another format")
	// ErrMayBeRawKey is added to the error of a key that may only resemble the wire format; see
	// WithRawKeys.
	ErrMayBeRawKey = errors.New("the keys may be numbers or other data without a schema")
)

// Config configures a Decoder. Only URL is required.
type Config struct {
	// URL is the registry's http or https address. It may have a path, and a user and a password for
	// Basic authentication.
	URL string
	// Password is the password of the URL's user, if the URL has none.
	Password secret.Value
	// RootCAs verify an https registry, or are nil for the system's.
	RootCAs *x509.CertPool
	// Memory lowers the limits on schemas and decoded data if the process has less than 2 GiB.
	Memory memlimit.Plan
	// Transport replaces the network, and RootCAs with it.
	Transport http.RoundTripper
	// Now replaces the system's clock.
	Now func() time.Time
	// Panics, if set, turns a panic over a schema or a record into the error of Decode.
	Panics *panics.Guard
}

// Decoded is a decoded key or value.
type Decoded struct {
	// SchemaID and SchemaGUID are those of Data.Schema, or zero if the data names no schema.
	SchemaID   int32
	SchemaGUID string
	Format     string
	// JSON is one compact value in valid UTF-8, of at most JSONBytesMax bytes. The caller owns it.
	// Its numbers are exact, so they may not fit a float64. Bytes are in base64.
	JSON []byte
}

// Decoder decodes with the schemas of one registry, or with local files. It is safe for concurrent
// use. A nil Decoder decodes nothing.
type Decoder struct {
	keyFile, valueFile *File
	rawKeys            bool

	// These are nil without a registry.
	client *client
	loader *loader
	cache  *cache

	limits *limits
	guard  *panics.Guard
	large  chan struct{} // has an element for each large payload that is being decoded
}

// New returns a Decoder, or an error if the URL is invalid. It does not contact the registry.
func New(cfg Config) (*Decoder, error) {
	c, err := newClient(cfg)
	if err != nil {
		return nil, err
	}
	if cfg.Now == nil {
		cfg.Now = time.Now //nolint:forbidigo // the constructor's default
	}

	schemas := newLoader(c)
	load := func(ctx context.Context, key schemaKey) (s *schema, err error) {
		panicked := cfg.Panics.Run(panics.Schema, func() { s, err = schemas.load(ctx, key) }, "schema", key.String())
		return s, cmp.Or(panicked, err)
	}
	return &Decoder{
		client: c, loader: schemas, cache: newCache(load, c.limits.cacheBytes, cfg.Now),
		limits: c.limits, guard: cfg.Panics, large: make(chan struct{}, largeDecodesMax),
	}, nil
}

// clone returns a Decoder that shares the registry of d. If d is nil, it has none, and uses guard.
func (d *Decoder) clone(guard *panics.Guard) *Decoder {
	if d == nil {
		return &Decoder{limits: limitsFor(memlimit.Plan{}), guard: guard, large: make(chan struct{}, largeDecodesMax)}
	}
	return new(*d)
}

// WithRawKeys returns a Decoder that is like d, which may be nil, but for which no key has a schema.
// Only the user can know that: the long 2^24 looks like a payload of schema 1.
func (d *Decoder) WithRawKeys() *Decoder {
	raw := d.clone(nil)
	raw.rawKeys = true
	return raw
}

// IsRaw reports whether data is known to have no schema, whatever it looks like.
func (d *Decoder) IsRaw(data Data) bool { return d != nil && d.rawKeys && data.isKey }

// Close ends the lookups in flight and closes the connections. It is optional in a process that is
// about to exit.
func (d *Decoder) Close() {
	if d != nil && d.cache != nil {
		d.cache.close()
		d.client.http.CloseIdleConnections()
	}
}

// Handles reports whether Decode would try to decode data.
func (d *Decoder) Handles(data Data) bool {
	return !d.IsRaw(data) && (d.fileFor(data) != nil || d != nil && d.cache != nil && data.Framed())
}

// Decode decodes a key or a value. It returns nil, nil if d is nil or data has no schema.
// ctx limits only the wait for a schema, so known schemas work after its end.
//
// An error is that of ctx, wraps ErrUnavailable, ErrUnknownSchema or ErrOtherFormat, or says why
// the data cannot be decoded. It is fit to show to a user, but may quote the schema.
func (d *Decoder) Decode(ctx context.Context, data Data) (*Decoded, error) {
	if !d.Handles(data) {
		return nil, nil
	}
	if file := d.fileFor(data); file != nil {
		return d.decodeWithFile(file, data)
	}

	f := data.frame()
	if f.err != nil {
		return nil, f.err
	}

	s, err := d.cache.get(ctx, f.key, f.evidence == likely)
	switch {
	case err != nil && errors.Is(err, ctx.Err()):
		return nil, err
	case err != nil:
		return nil, f.explain(err)
	}

	decoded, err := d.convert(f, s.format, func() ([]byte, error) { return s.decodeFrame(f, d.limits) })
	if err != nil {
		return nil, f.explain(fmt.Errorf("cannot decode with %s schema %v: %w", s.format, f.key, err))
	}
	return decoded, nil
}

// limit runs a conversion within the limit on large inputs, and turns its panic into an error.
func (d *Decoder) limit(input []byte, schemaID int32, convert func() ([]byte, error)) (output []byte, err error) {
	if len(input) > smallPayloadBytesMax {
		d.large <- struct{}{} // the holders wait for nothing
		defer func() { <-d.large }()
	}

	panicked := d.guard.Run(panics.Schema, func() { output, err = convert() }, "schema", schemaID)
	return output, cmp.Or(panicked, err)
}

// convert runs decode for the payload of f.
func (d *Decoder) convert(f frame, format string, decode func() ([]byte, error)) (*Decoded, error) {
	text, err := d.limit(f.payload, f.key.id, decode)
	if err != nil {
		return nil, err
	}
	id, guid := f.key.names()
	return &Decoded{SchemaID: id, SchemaGUID: guid, Format: format, JSON: text}, nil
}
