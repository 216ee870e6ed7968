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
//  3. Apart from decoding, Match allocates no memory for a record, and its stack is limited.
package recordfilter

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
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
	// a repeated name may match. The syntax of jq and JSONPath, and operators, are rejected.
	//
	// VALUE matches a string with that text, a number of exactly that value, or true, false or
	// null. So 7 matches 7, 7.0 and "7". In double quotes, it matches only a string.
	Fields []string
	// Text, if not empty, is a case-sensitive part of the key, the value or a header's value. JSON
	// is searched both as it is written and with its escapes resolved.
	Text string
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
	for _, field := range s.Fields {
		if err := checkField(field); err != nil {
			return fmt.Errorf("invalid field %q: %w", field, err)
		}
	}
	return nil
}

// Filter matches records against a Spec. It is safe for concurrent use.
type Filter struct {
	spec    Spec
	text    needle
	decoder *schemaregistry.Decoder
}

// New returns a filter that keeps the slices of spec. decoder may be nil. An error describes an
// invalid condition, and is meant for the user.
func New(spec Spec, decoder *schemaregistry.Decoder) (*Filter, error) {
	if err := spec.check(); err != nil {
		return nil, err
	}
	return &Filter{spec: spec, text: newNeedle(spec.Text), decoder: decoder}, nil
}

// Record is what a filter examines.
type Record struct {
	Topic      string
	Key, Value []byte
	Headers    iter.Seq2[[]byte, []byte] // may be nil
}

// Match reports whether a record satisfies all conditions.
//
// An error means that the record could not be examined, and may match: its key or value could not
// be decoded, or is JSON that is nested too deeply. It is ErrNoDecoder or wraps the decoder's
// errors, such as schemaregistry.ErrUnavailable.
func (f *Filter) Match(ctx context.Context, r Record) (bool, error) {
	m := matchers.Get().(*matcher)
	m.filter, m.stored = f, schemaregistry.NewRecord(r.Topic, r.Key, r.Value, nil)
	result := no
	if m.scanHeaders(r.Headers) {
		m.key, m.value = f.newPart(m.stored.Key), f.newPart(m.stored.Value)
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
	if result == unknown {
		err = m.failure()
	}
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
}

func (f *Filter) newPart(stored schemaregistry.Data) part {
	p := part{data: stored.Bytes, encoded: f.decoder.Handles(stored)}
	if !p.encoded && stored.LikelyFramed() && !stored.IsJSONObject() {
		p.err = ErrNoDecoder
	}
	return p
}

func (p *part) decode(ctx context.Context, decoder *schemaregistry.Decoder, stored schemaregistry.Data, name string) {
	p.encoded = false
	decoded, err := decoder.Decode(ctx, stored)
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
	filter      *Filter
	stored      schemaregistry.Record
	key, value  part
	headersSeen uint64 // bit i: Spec.Headers[i] holds
	textSeen    bool
	visit       func(name, value []byte) bool // visitHeader
	window      window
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
	for i, condition := range m.filter.spec.Headers {
		rest, ok := cutPrefix(condition, name)
		if ok && (rest == "" || rest[0] == '=' && value != nil && rest[1:] == string(value)) {
			m.headersSeen |= 1 << i
		}
	}
	m.textSeen = m.textSeen || m.filter.text.in(value, &m.window)
	return true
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
	want, key := m.filter.spec.Key, &m.key
	if want == nil || key.data != nil && string(key.data) == *want || key.decoded && m.window.equal(key.data, *want) {
		return yes
	}
	return key.miss()
}

func (m *matcher) matchText() verdict {
	// Encoded bytes are not searched until decoding has failed for good: in Avro, the byte "7" is -28.
	has := func(p *part) bool { return !p.encoded && !p.pending && m.filter.text.in(p.data, &m.window) }
	m.textSeen = m.textSeen || has(&m.key) || has(&m.value)
	return max(verdictOf(m.textSeen), m.key.miss(), m.value.miss())
}

func (m *matcher) matchFields() verdict {
	fields, value := m.filter.spec.Fields, &m.value
	if len(fields) == 0 {
		return yes
	}
	if value.miss() == no {
		found, err := hasFields(value.data, fields, &m.window)
		if err == nil {
			return verdictOf(found)
		}
		value.err = err
	}
	return unknown
}

// failure returns why the verdict is unknown. A pending part takes precedence, because the caller
// may want to retry or stop.
func (m *matcher) failure() error {
	if m.value.err == nil || m.key.pending {
		return m.key.err
	}
	return m.value.err
}

// cutPrefix is strings.CutPrefix for a prefix in bytes.
func cutPrefix(s string, prefix []byte) (string, bool) {
	if len(s) < len(prefix) || s[:len(prefix)] != string(prefix) {
		return s, false
	}
	return s[len(prefix):], true
}
