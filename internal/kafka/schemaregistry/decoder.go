// Package schemaregistry decodes keys and values in Confluent's wire format into JSON.
//
// The wire format is a zero byte, a schema ID of four bytes, and a payload in Avro, Protobuf or
// JSON. Libraries parse the schemas. This package walks the payloads itself, because the libraries'
// decoders build a whole value in memory before its size can be checked.
//
// Invariants:
//
//  1. Only the configured URL is asked. No redirect is followed, and no schema opens a file.
//  2. No error contains the credentials.
//  3. The time, memory and stack that a schema or a record takes are limited, and the memory limits
//     follow that of the process.
//  4. An ID has at most one lookup in flight, and no caller's cancellation ends it.
//  5. Failed lookups are rate-limited, so data that only resembles the wire format is cheap. For
//     data that is likely to be in that format, the limit only causes a delay; see LikelyFramed.
//  6. There is no goroutine or connection before the first lookup.
package schemaregistry

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/binary"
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
	headerBytes = 5
	// At most largeDecodesMax payloads above smallPayloadBytesMax are decoded at once. A smaller one
	// yields at most 512 KiB.
	largeDecodesMax      = 4
	smallPayloadBytesMax = 1 << 10
)

var (
	// ErrUnavailable means that the registry could not be asked. A later call may succeed.
	ErrUnavailable = errors.New("schema registry unavailable")
	// ErrUnknownSchema means that the registry has no schema with the ID. The data may be binary
	// that only begins with a zero byte.
	ErrUnknownSchema = errors.New("not found in the schema registry")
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
	SchemaID int32
	Format   string
	// JSON is one compact value in valid UTF-8, of at most JSONBytesMax bytes. The caller owns it.
	// Its numbers are exact, so they may not fit a float64. Bytes are in base64.
	JSON []byte
}

// Decoder decodes with the schemas of one registry. It is safe for concurrent use. A nil Decoder
// decodes nothing.
type Decoder struct {
	client *client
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
	load := func(ctx context.Context, id int32) (s *schema, err error) {
		panicked := cfg.Panics.Run(panics.Schema, func() { s, err = schemas.load(ctx, id) }, "schema", id)
		return s, cmp.Or(panicked, err)
	}
	return &Decoder{
		client: c, cache: newCache(load, c.limits.cacheBytes, cfg.Now),
		limits: c.limits, guard: cfg.Panics, large: make(chan struct{}, largeDecodesMax),
	}, nil
}

// Close ends the lookups in flight and closes the connections. It is optional in a process that is
// about to exit.
func (d *Decoder) Close() {
	if d != nil {
		d.cache.close()
		d.client.http.CloseIdleConnections()
	}
}

// SchemaID returns the schema ID of data, and whether data is in the wire format. Registries count
// from 1, so a small big-endian integer, which would have the ID 0, is not in the wire format.
func SchemaID(data []byte) (id int32, ok bool) {
	if len(data) < headerBytes || data[0] != 0 {
		return 0, false
	}
	id = int32(binary.BigEndian.Uint32(data[1:]))
	return id, id > 0
}

// LikelyFramed reports whether data with a schema ID is more likely to be in the wire format than to
// resemble it. Registries count from 1, or from 100,001. Look-alikes are mostly big-endian longs,
// and random bytes, which yield a large ID.
func LikelyFramed(id int32, data []byte) bool { return id < 1<<20 && len(data) != 8 }

// Decode decodes a key or a value. It returns nil, nil if d is nil or data is not in the wire format.
//
// An error is that of ctx, wraps ErrUnavailable or ErrUnknownSchema, or says why the data cannot be
// decoded. It is fit to show to a user, but may quote the schema.
func (d *Decoder) Decode(ctx context.Context, data []byte) (*Decoded, error) {
	id, ok := SchemaID(data)
	if d == nil || !ok {
		return nil, nil
	}
	s, err := d.cache.get(ctx, id, LikelyFramed(id, data))
	if err != nil {
		return nil, err
	}
	if len(data) > headerBytes+smallPayloadBytesMax {
		d.large <- struct{}{} // the holders wait for nothing
		defer func() { <-d.large }()
	}

	var text []byte
	panicked := d.guard.Run(panics.Schema, func() { text, err = s.decode(data[headerBytes:], d.limits) }, "schema", id)
	if err := cmp.Or(panicked, err); err != nil {
		return nil, fmt.Errorf("cannot decode with %s schema %d: %w", s.format, id, err)
	}
	return &Decoded{SchemaID: id, Format: s.format, JSON: text}, nil
}
