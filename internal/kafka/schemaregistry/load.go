package schemaregistry

import (
	"cmp"
	"context"
	"encoding/json"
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
	// decode converts what follows the schema ID in a prefix to JSON.
	decode func(payload []byte, l *limits) ([]byte, error)
	// avro or protobuf is set, according to the format.
	avro     *avroType
	protobuf *protobufSchema
	// memoryBytes is a high estimate.
	memoryBytes int
}

// decodeFrame converts the payload of f to JSON.
func (s *schema) decodeFrame(f frame, l *limits) ([]byte, error) {
	if s.protobuf == nil || !f.inHeader {
		return s.decode(f.payload, l)
	}
	message, _, err := s.protobuf.cutIndexes(f.indexes)
	if err != nil {
		return nil, err
	}
	return s.protobuf.decodeMessage(message, f.payload, l)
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

// load returns the schema that a record names.
func (l *loader) load(ctx context.Context, key schemaKey) (*schema, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	root, err := l.client.byKey(ctx, key)
	if err != nil {
		return nil, err
	}
	s, _, err := l.resolve(ctx, root)
	return s, err
}

// subjectVersion is one version of a subject.
type subjectVersion struct {
	*schema
	id, version int32
	ruleSet     json.RawMessage
	// sources are the texts of the references, each after those that it uses, and then the schema's
	// own. A Protobuf text may be a compiled file; see compiledFile. A JSON Schema has only its own.
	sources []source
}

// loadVersion returns a version of a subject, or the newest for latestVersion. It uses no cache.
// The error wraps ErrUnknownSchema if the subject or the version does not exist, and ErrUnavailable
// if the registry is down.
func (l *loader) loadVersion(ctx context.Context, subject string, version int32) (*subjectVersion, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	root, err := l.client.byVersion(ctx, subject, version, false)
	if err != nil {
		return nil, err
	}
	if root.ID == nil {
		return nil, errors.New("the registry's response has no schema ID")
	}
	s, sources, err := l.resolve(ctx, root)
	if err != nil {
		return nil, err
	}
	return &subjectVersion{schema: s, id: *root.ID, version: root.Version, ruleSet: root.RuleSet, sources: sources}, nil
}

// resolve fetches the references of a schema, and parses it.
func (l *loader) resolve(ctx context.Context, root document) (*schema, []source, error) {
	if root.Type == "JSON" { // the payload describes itself
		return &schema{format: FormatJSON, decode: decodeJSON}, []source{{text: root.Schema}}, nil
	}

	r := resolver{client: l.client, finished: make(map[reference]bool), names: make(map[string]bool)}
	err := r.add(ctx, "", root)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) { // concerns only this schema, so it is no outage
		return nil, nil, rejection{reason: "fetching its references took too long"}
	}
	if err != nil {
		return nil, nil, err
	}

	select {
	case l.parsing <- struct{}{}:
		defer func() { <-l.parsing }()
		s, err := parse(root.Type, r.sources, l.client.limits)
		return s, r.sources, err
	case <-ctx.Done():
		return nil, nil, errBusy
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
	names     map[string]bool    // of the references so far
	sources   []source
	textBytes int
}

func (r *resolver) add(ctx context.Context, name string, doc document) error {
	r.textBytes += len(doc.Schema) + len(doc.RuleSet)
	for _, ref := range doc.References { // all are held while the first is resolved
		r.textBytes += len(ref.Name) + len(ref.Subject)
	}
	if r.textBytes > r.client.limits.schemaBytes {
		return r.client.limits.schemaTooLarge()
	}
	for _, ref := range doc.References {
		key := reference{Subject: ref.within(doc.Subject), Version: ref.Version}
		switch finished, seen := r.finished[key]; {
		case finished:
			continue
		case seen:
			return fmt.Errorf("subject %.100q refers to itself", ref.Subject)
		case r.names[ref.Name]: // of two versions of a file, Confluent's deserializers use the first
			continue
		case len(r.finished) == referencesMax:
			return errTooManyReferences
		}
		r.finished[key] = false
		r.names[ref.Name] = ref.Name != ""

		// Old records still need a soft-deleted version.
		referenced, err := r.client.byVersion(ctx, key.Subject, key.Version, true)
		if errors.Is(err, ErrUnknownSchema) {
			err = errors.New("not found") // the record's own schema is known
		}
		if err != nil {
			return fmt.Errorf("reference to version %d of subject %.100q: %w", key.Version, key.Subject, err)
		}
		if err := r.add(ctx, ref.Name, referenced); err != nil {
			return err
		}
		r.finished[key] = true
	}
	r.sources = append(r.sources, source{name, doc.Schema})
	return nil
}
