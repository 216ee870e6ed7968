package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// Encoded records may take encodedGrowth times the size of their JSON, which a list of doubles needs.
// A schema's defaults may add defaultsBytes to each record, and defaultsBytesMin to all.
const encodedGrowth, defaultsBytes, defaultsBytesMin = 4, 256, 64 << 10

// encodingParams are the parameters that select the schemas of produced records.
var encodingParams = []string{"key_subject", "key_version", "key_message", "value_subject", "value_version", "value_message"}

// encoding has the schemas with which a request's keys and values are converted from JSON.
type encoding struct {
	Key   *usedSchema `json:"key_schema,omitempty"`
	Value *usedSchema `json:"value_schema,omitempty"`
}

type usedSchema struct {
	Subject  string `json:"subject"`
	Version  int32  `json:"version"`
	SchemaID int32  `json:"schema_id"`
	Format   string `json:"format"`

	encoder *schemaregistry.Encoder
}

// encoding fetches the schemas that the call names. It comes before the body is read, so that a slow
// registry holds no memory that other producers need.
func (c *call) encoding() (e encoding, err error) {
	if e.Key, err = c.schemaParam("key"); err != nil {
		return e, err
	}
	e.Value, err = c.schemaParam("value")
	return e, err
}

// schemaParam returns the schema of a part, "key" or "value", or nil if the call names none.
func (c *call) schemaParam(part string) (*usedSchema, error) {
	version, err := c.intParam(part+"_version", 0, 1, math.MaxInt32)
	subject := schemaregistry.Subject{Name: c.query.Get(part + "_subject"), Version: int32(version), Message: c.query.Get(part + "_message")}
	switch {
	case err != nil:
		return nil, err
	case subject == schemaregistry.Subject{} && !c.query.Has(part+"_subject"):
		return nil, nil
	case subject.Name == "":
		return nil, badRequest("%s_subject is missing or empty", part)
	case c.api.cfg.Schemas == nil:
		return nil, newError(http.StatusConflict, "NO_SCHEMA_REGISTRY", "%s_subject needs a node that runs with --schema-registry", part)
	}

	encoder, err := c.api.cfg.Schemas.NewEncoder(c.ctx, subject)
	switch {
	case errors.Is(err, schemaregistry.ErrUnavailable), err != nil && c.ctx.Err() != nil:
		return nil, newError(http.StatusServiceUnavailable, "SCHEMA_REGISTRY_UNAVAILABLE", "%v", err)
	case err != nil:
		return nil, badRequest("%s_subject: %v", part, err)
	}
	return &usedSchema{Subject: subject.Name, Version: encoder.Version, SchemaID: encoder.SchemaID, Format: encoder.Format, encoder: encoder}, nil
}

// apply replaces the keys and values with their encodings. It fails if any record does not fit.
func (e encoding) apply(ctx context.Context, records []produce.Record) error {
	if e == (encoding{}) {
		return nil
	}

	allowed := defaultsBytesMin
	for i := range records {
		if err := ctx.Err(); err != nil {
			return recordError(fmt.Errorf("%w: the request has ended while its records were encoded", produce.ErrNotStored))
		}

		r := &records[i]
		allowed += encodedGrowth*(len(r.Key)+len(r.Value)) + defaultsBytes
		err := cmp.Or(e.Key.apply("key", &r.Key), e.Value.apply("value", &r.Value))
		allowed -= len(r.Key) + len(r.Value)

		switch {
		case err != nil && len(records) > 1:
			return badRequest("invalid body: the record at index %d: %v", i, err)
		case err != nil:
			return badRequest("invalid body: %v", err)
		case allowed < 0:
			return badRequest("the schema's defaults make the records too large: write out their fields, or send fewer records")
		}
	}
	return nil
}

func (s *usedSchema) apply(part string, data *[]byte) (err error) {
	if s == nil {
		return nil
	}
	if *data, err = s.encoder.Encode(*data); err != nil {
		return fmt.Errorf("%s: %w", part, err)
	}
	return nil
}
