// Package recordfilter selects records by key, header, text or JSON field, for the search of the
// HTTP API and for `oncemq consume`.
//
// A key or value in the schema registry's wire format is matched as the JSON that it decodes to. If
// decoding fails for good, the data may be binary that only begins like that format, so its bytes
// can still satisfy a condition. They cannot refute one, because the decoded form might satisfy it.
// The same holds without a decoder, for data that is likely to be in that format.
//
// Invariants:
//
//  1. A record is reported as not matching only if a condition is known to fail.
//  2. Nothing is decoded if the headers and the data in other formats decide the result.
//  3. Apart from decoding and parsing times, Match allocates no memory for a record, and its stack
//     is limited.
//  4. The work on a record is proportional to its size, is limited, and can be interrupted.
package recordfilter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// ConditionsMax limits the header conditions of a Spec, and likewise its field conditions.
	ConditionsMax = 32
	// ConditionBytesMax limits the length of each condition.
	ConditionBytesMax = 4096
)

// ErrNoDecoder means that a filter without a decoder would have to decode a record.
var ErrNoDecoder = errors.New("the record seems to be in a schema registry's wire format")

// Spec lists conditions that must all hold. The zero Spec matches every record.
type Spec struct {
	// Key, if not nil, is the whole key. An empty key differs from null, which never matches. A
	// decoded key is compared like the VALUE of a field or, if it is an object, as compact JSON.
	Key *string
	// Headers are NAME or NAME=VALUE. Any header of that name may have the value, but null is not
	// an empty value.
	Headers []string
	// Fields are PATH=VALUE, and apply to a value that is JSON. PATH is names joined by dots. Dots
	// and equals signs within a name need no escape. Any element of an array and any occurrence of
	// a repeated name may match. The syntax of jq and JSONPath is rejected.
	//
	// VALUE matches a string with that text, a number of exactly that value, or true, false or
	// null. So 7 matches 7, 7.0 and "7". In double quotes, it matches only a string.
	//
	// With <, <=, > or >= in place of =, VALUE is a number, a date or a time. A number is compared
	// exactly, also with one in a string. A time without a zone is in UTC, and a date stands for its
	// whole day in UTC. A field that is absent or null does not match. One of another kind, such
	// as a number where VALUE is a date, makes Match fail.
	Fields []string
	// Text, if not empty, is a part of the key, the value or a header's value. JSON is searched
	// both as it is written and with its escapes resolved.
	Text string
	// IgnoreCase applies Unicode's simple case folding to all names and values.
	IgnoreCase bool
}

// Empty reports whether s has no conditions.
func (s Spec) Empty() bool {
	return s.Key == nil && len(s.Headers) == 0 && len(s.Fields) == 0 && s.Text == ""
}

func (s Spec) check() error {
	tooLong := func(condition string) bool { return len(condition) > ConditionBytesMax }
	switch {
	case len(s.Headers) > ConditionsMax || len(s.Fields) > ConditionsMax:
		return fmt.Errorf("too many conditions: at most %d headers and %d fields", ConditionsMax, ConditionsMax)
	case s.Key != nil && tooLong(*s.Key), tooLong(s.Text), slices.ContainsFunc(s.Headers, tooLong), slices.ContainsFunc(s.Fields, tooLong):
		return fmt.Errorf("a condition is too long: key, header, text and field take at most %d bytes each", ConditionBytesMax)
	}
	for _, header := range s.Headers {
		if header == "" || header[0] == '=' {
			return fmt.Errorf("invalid header %q: must be NAME or NAME=VALUE", header)
		}
	}
	return nil
}

// Filter matches records against a Spec. It is safe for concurrent use.
type Filter struct {
	spec    Spec
	key     operand
	text    needle
	fields  []condition
	decoder *schemaregistry.Decoder
}

// New returns a filter that keeps the slices of spec. decoder may be nil. An error describes an
// invalid condition, and is meant for the user.
func New(spec Spec, decoder *schemaregistry.Decoder) (*Filter, error) {
	if err := spec.check(); err != nil {
		return nil, err
	}

	f := &Filter{spec: spec, text: newNeedle(spec.Text, spec.IgnoreCase), decoder: decoder}
	if spec.Key != nil {
		f.key = newOperand(*spec.Key)
	}
	for _, field := range spec.Fields {
		c, err := parseCondition(field)
		if err != nil {
			return nil, fmt.Errorf("invalid field %q: %w", field, err)
		}
		f.fields = append(f.fields, c)
	}
	return f, nil
}

// HasHeaders reports whether f has a header condition, for which Record.KeySource matters.
func (f *Filter) HasHeaders() bool { return len(f.spec.Headers) > 0 }

// Record is what a filter examines.
type Record struct {
	Topic      string
	Key, Value []byte
	Headers    iter.Seq2[[]byte, []byte] // may be nil
	// KeySource is that of the topic. If it takes its idempotency key from a header in any case, a
	// condition finds that header in any case too.
	KeySource wire.KeySource
	// Checkpoint is called now and then within a large record, and may pause the work or end it
	// with an error. If it is nil, the end of the context ends the work.
	Checkpoint func() error
}

// Match reports whether a record satisfies all conditions.
//
// An error means that the record could not be examined, and may match: its key or value could not
// be decoded, is too large or nested too deeply, or has a field that cannot be compared. The error
// may be ErrNoDecoder, that of ctx or of r.Checkpoint, or wrap one of the decoder, such as
// schemaregistry.ErrUnavailable.
func (f *Filter) Match(ctx context.Context, r Record) (bool, error) {
	m := matchers.Get().(*matcher)
	m.filter, m.stored = f, schemaregistry.NewRecord(r.Topic, r.Key, r.Value, nil)
	m.keySource, m.work = r.KeySource, work{ctx: ctx, checkpoint: r.Checkpoint}
	m.fieldsDone, m.fieldsErr = false, nil

	result := no
	if m.scanHeaders(r.Headers) {
		m.key, m.value = f.newPart(m.stored.Key, false), f.newPart(m.stored.Value, true)
		result = m.evaluate()
	}
	// The key goes first: it is small, and may save decoding the value.
	if result == unknown && m.key.encoded && (f.spec.Key != nil || !m.textSeen) {
		m.key.decode(ctx, f.decoder, m.stored.Key, "key")
		result = m.evaluate()
	}
	if result == unknown && m.value.encoded && (len(f.spec.Fields) > 0 || !m.textSeen) {
		m.value.decode(ctx, f.decoder, m.stored.Value, "value")
		result = m.evaluate()
	}

	var err error
	switch {
	case m.work.stopped != nil:
		result, err = unknown, m.work.stopped
	case result == unknown:
		err = m.failure()
	}

	m.work = work{}
	m.filter, m.stored, m.key, m.value = nil, schemaregistry.Record{}, part{}, part{}
	matchers.Put(m)
	return result == yes, err
}

// verdict is the result of a condition. Its order makes min the conjunction and max the
// disjunction.
type verdict int8

const (
	no verdict = iota
	unknown
	yes
)

func verdictOf(holds bool) verdict {
	if holds {
		return yes
	}
	return no
}

// part is a record's key or value.
type part struct {
	data    []byte
	encoded bool  // data is in the wire format, and has not been given to the decoder yet
	decoded bool  // data is the decoder's JSON
	pending bool  // err is temporary, so data may yet be decoded
	err     error // why data could not be examined
	// mayHaveFields means that a field condition is undecided unless data is decoded.
	mayHaveFields bool
}

func (f *Filter) newPart(stored schemaregistry.Data, isValue bool) part {
	p := part{data: stored.Bytes, encoded: f.decoder.Handles(stored)}

	// What resembles a prefix may be a number or other binary data, but only a payload has fields.
	p.mayHaveFields = isValue && len(f.fields) > 0 && stored.Framed()
	if !p.encoded && (stored.LikelyFramed() || p.mayHaveFields) && !stored.IsJSONObject() && !f.decoder.IsRaw(stored) {
		p.err = ErrNoDecoder
	}
	return p
}

func (p *part) decode(ctx context.Context, decoder *schemaregistry.Decoder, stored schemaregistry.Data, name string) {
	p.encoded = false
	decoded, err := decoder.Decode(ctx, stored)
	if decoded == nil && err == nil && p.mayHaveFields {
		err = schemaregistry.ErrOtherFormat
	}

	switch {
	case decoded != nil:
		p.data, p.decoded = decoded.JSON, true
	case err != nil && !stored.IsJSONObject(): // with its schema in a header, JSON is stored as it is
		p.err = fmt.Errorf("decode %s: %w", name, err)
		p.pending = errors.Is(err, schemaregistry.ErrUnavailable) || errors.Is(err, ctx.Err())
	}
}

// miss returns the verdict of a condition that p.data does not satisfy.
func (p *part) miss() verdict {
	if p.encoded || p.err != nil {
		return unknown
	}
	return no
}

// matcher is the state of one call of Match. It is pooled, because a function that is passed to an
// iterator moves to the heap with all that it refers to.
type matcher struct {
	filter                 *Filter
	stored                 schemaregistry.Record
	key, value             part
	headersSeen            uint64 // bit i: Spec.Headers[i] holds
	textSeen               bool
	fieldsDone, fieldsHold bool
	fieldsErr              error // why the fields of a readable value are undecided
	keySource              wire.KeySource
	work                   work
	visit                  func(name, value []byte) bool // visitHeader
	window                 window
}

var matchers = sync.Pool{New: func() any {
	m := new(matcher)
	m.visit = m.visitHeader
	return m
}}

// scanHeaders reports whether all header conditions hold, and looks for the text in the headers.
func (m *matcher) scanHeaders(headers iter.Seq2[[]byte, []byte]) bool {
	spec := &m.filter.spec
	m.headersSeen, m.textSeen = 0, spec.Text == ""
	if headers != nil {
		headers(m.visit)
	}
	return m.headersSeen == 1<<len(spec.Headers)-1
}

func (m *matcher) visitHeader(name, value []byte) bool {
	m.stored.ReadHeader(name, value)

	spec, keys := &m.filter.spec, &m.keySource
	anyCase := spec.IgnoreCase || keys.IgnoreCase && keys.By == "header" && sameText(keys.Header, name, true)
	for i, condition := range spec.Headers {
		rest, ok := cutPrefix(condition, name, anyCase)
		if ok && (rest == "" || rest[0] == '=' && value != nil && sameText(rest[1:], value, spec.IgnoreCase)) {
			m.headersSeen |= 1 << i
		}
	}

	m.textSeen = m.textSeen || m.hasText(value)
	return m.work.spend(len(spec.Headers) * (1 + min(len(name)+len(value), ConditionBytesMax)))
}

// evaluate returns the verdict of all conditions but the headers, with what is decoded so far.
func (m *matcher) evaluate() verdict {
	result := m.matchKey()
	if result != no {
		result = min(result, m.matchText())
	}
	if result != no {
		result = min(result, m.matchFields())
	}
	return result
}

func (m *matcher) matchKey() verdict {
	spec, key := &m.filter.spec, &m.key
	if spec.Key == nil || key.data != nil && sameText(*spec.Key, key.data, spec.IgnoreCase) ||
		key.decoded && m.equal(key.data, *spec.Key, &m.filter.key) {
		return yes
	}
	return key.miss()
}

func (m *matcher) matchText() verdict {
	// Encoded bytes are not searched until decoding has failed for good: in Avro, the byte "7" is -28.
	has := func(p *part) bool { return !p.encoded && !p.pending && m.hasText(p.data) }
	m.textSeen = m.textSeen || has(&m.key) || has(&m.value)
	return max(verdictOf(m.textSeen), m.key.miss(), m.value.miss())
}

func (m *matcher) matchFields() verdict {
	value := &m.value
	if len(m.filter.fields) == 0 {
		return yes
	}
	if value.miss() == no && !m.fieldsDone {
		m.fieldsHold, m.fieldsErr = m.hasFields(value.data)
		m.fieldsDone = true
	}
	if value.miss() == unknown || m.fieldsErr != nil {
		return unknown
	}
	return verdictOf(m.fieldsHold)
}

// failure returns why the verdict is unknown. A pending part takes precedence, because the caller
// may want to retry or stop.
func (m *matcher) failure() error {
	if m.key.pending {
		return m.key.err
	}
	return cmp.Or(m.value.err, m.fieldsErr, m.key.err)
}
