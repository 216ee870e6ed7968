package schemaregistry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

const (
	// lookupTimeout limits the requests for a schema and all its references.
	lookupTimeout = 10 * time.Second
	// referencesMax limits a schema's direct and indirect references.
	referencesMax = 100
	// nameBytesMax limits a type's full name. Parsers repeat that name for each member of the type.
	nameBytesMax = 512
)

var (
	errTooManyReferences = fmt.Errorf("more than %d references", referencesMax)
	errNameTooLong       = fmt.Errorf("a name is above the limit of %d bytes", nameBytesMax)
)

// schema is a parsed schema. It is immutable.
type schema struct {
	format string
	decode func(payload []byte, l *limits) ([]byte, error)
	// memoryBytes is a high estimate.
	memoryBytes int
}

// source is the text of a schema or of a reference.
type source struct{ name, text string }

// loader fetches and parses schemas.
type loader struct {
	client *client
	// parsing admits one parser at a time, since a parser's memory is many times its input.
	parsing chan struct{}
}

func newLoader(c *client) *loader { return &loader{client: c, parsing: make(chan struct{}, 1)} }

func (l *loader) load(ctx context.Context, id int32) (*schema, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	root, err := l.client.byID(ctx, id)
	if err != nil {
		return nil, err
	}
	if root.Type == "JSON" { // the payload describes itself
		return &schema{format: FormatJSON, decode: decodeJSON}, nil
	}
	r := resolver{client: l.client, finished: make(map[reference]bool)}
	if err := r.add(ctx, "", root); ctx.Err() != nil { // concerns only this schema, so it is no outage
		return nil, fmt.Errorf("%w: fetching the references took more than %v", ErrUnavailable, lookupTimeout)
	} else if err != nil {
		return nil, err
	}
	select {
	case l.parsing <- struct{}{}:
		defer func() { <-l.parsing }()
		return parse(root.Type, r.sources, l.client.limits)
	case <-ctx.Done():
		return nil, errBusy
	}
}

// parse parses the last of the sources. Each source may use those before it.
func parse(schemaType string, sources []source, l *limits) (s *schema, err error) {
	switch schemaType {
	case "", "AVRO":
		s, err = parseAvro(sources)
	case "PROTOBUF":
		s, err = parseProtobuf(sources, l.protoElements)
	default:
		return nil, fmt.Errorf("unsupported schema type %.50q", schemaType)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid %s schema: %.300s", strings.ToLower(cmp.Or(schemaType, FormatAvro)), err.Error())
	}
	return s, nil
}

// resolver collects the sources of one schema, each after those that it refers to.
type resolver struct {
	client    *client
	finished  map[reference]bool // false while the reference's own references are being fetched
	sources   []source
	textBytes int
}

func (r *resolver) add(ctx context.Context, name string, doc document) error {
	r.textBytes += len(doc.Schema)
	for _, ref := range doc.References { // all are held while the first is resolved
		r.textBytes += len(ref.Name) + len(ref.Subject)
	}
	if r.textBytes > r.client.limits.schemaBytes {
		return r.client.limits.schemaTooLarge()
	}
	for _, ref := range doc.References {
		key := reference{Subject: ref.Subject, Version: ref.Version}
		switch finished, seen := r.finished[key]; {
		case finished:
			continue
		case seen:
			return fmt.Errorf("subject %.100q refers to itself", ref.Subject)
		case len(r.finished) == referencesMax:
			return errTooManyReferences
		}
		r.finished[key] = false
		referenced, err := r.client.byReference(ctx, ref)
		if errors.Is(err, ErrUnknownSchema) {
			err = errors.New("not found") // the record's own schema is known
		}
		if err != nil {
			return fmt.Errorf("reference to version %d of subject %.100q: %w", ref.Version, ref.Subject, err)
		}
		if err := r.add(ctx, ref.Name, referenced); err != nil {
			return err
		}
		r.finished[key] = true
	}
	r.sources = append(r.sources, source{name, doc.Schema})
	return nil
}
