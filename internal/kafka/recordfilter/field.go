package recordfilter

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// depthMax limits the nesting of a value whose fields are examined. It is Jackson's default.
const depthMax = 1000

var errTooDeep = fmt.Errorf("the value is JSON that is nested more than %d levels deep", depthMax)

// hasFields reports whether data is JSON that satisfies all field conditions. An error means that
// none is known to fail, but one could not be decided.
func (m *matcher) hasFields(data []byte) (bool, error) {
	data = trimStart(data)
	var undecided *condition
	for i := range m.filter.fields {
		c := &m.filter.fields[i]
		s := fieldScanner{matcher: m, condition: c, rest: data}
		s.scanValue(target{step: '.', rest: c.pattern}, 0)
		switch {
		case s.tooDeep:
			return false, errTooDeep
		case m.work.stopped != nil || !s.found && !s.otherKind:
			return false, nil
		case !s.found:
			undecided = c
		}
	}

	// Validation is slower than the scan, so only matches pay for it.
	valid := json.Valid(data)
	if valid && undecided != nil {
		return false, fmt.Errorf("field %.100q is not %s", strings.TrimSuffix(undecided.pattern, "="), undecided.kind())
	}
	return valid, nil
}

// trimStart removes a byte order mark and white space from the start of data.
func trimStart(data []byte) []byte {
	return bytes.TrimLeft(bytes.TrimPrefix(data, []byte(textfile.BOM)), " \t\r\n")
}

// target is what remains of a condition at some place in a JSON text.
//
// A condition is not split in advance. Instead, each name in the JSON text is cut from its front,
// and the next character tells whether the path goes on. So a.b=c matches {"a":{"b":"c"}} as well
// as {"a.b":"c"}, and names need no escapes.
type target struct {
	step byte // '.': rest begins with a name; '=': rest is the value; otherwise nothing can match
	rest string
}

// fieldScanner looks for one condition in a single pass. It is correct for valid JSON, and ends
// with an arbitrary result for other data.
type fieldScanner struct {
	*matcher
	condition      *condition
	rest           []byte
	found, tooDeep bool
	// otherKind means that a comparison met a value that it cannot order, such as "n/a" for a number.
	otherKind bool
}

// peek skips white space and separators, and returns the next byte, or 0 at the end or
// once the work is stopped.
func (s *fieldScanner) peek() byte {
	for i, c := range s.rest {
		if c > ' ' && c != ',' && c != ':' {
			s.rest = s.rest[i:]
			if !s.work.spend(i) {
				return 0
			}
			return c
		}
	}
	s.work.spend(len(s.rest))
	s.rest = nil
	return 0
}

// scanValue consumes a value that lies within depth objects and arrays.
func (s *fieldScanner) scanValue(t target, depth int) {
	first := s.peek()
	switch {
	case first == 0:
	case first != '{' && first != '[':
		if token := s.scanScalar(); t.step == '=' && !s.found {
			s.found = s.satisfies(token, t.rest)
		}
	case depth == depthMax:
		s.rest, s.tooDeep = nil, true
	default:
		s.otherKind = s.otherKind || first == '{' && t.step == '=' && s.condition.operator != ""
		s.rest = s.rest[1:]
		s.work.spend(len("{}"))
		for c := s.peek(); c != 0; c = s.peek() {
			if c == '}' || c == ']' {
				s.rest = s.rest[1:]
				return
			}
			if first == '{' {
				s.scanValue(s.scanName(t), depth+1)
			} else {
				s.scanValue(t, depth+1)
			}
		}
	}
}

// parseMomentBytes is the work that the parsing of a time counts for.
const parseMomentBytes = 100

// satisfies applies the condition to a scalar at its path. Null counts as absent in a comparison.
func (s *fieldScanner) satisfies(token []byte, want string) bool {
	c := s.condition
	switch {
	case c.operator == "":
		return s.equal(token, want, &c.operand)
	case string(token) == "null":
		return false
	case !c.isNumber:
		s.work.spend(parseMomentBytes)
	}

	if escaped, ok := unquote(token); ok { // amounts are often strings, to keep them exact
		token = s.window.content(escaped)
	}
	holds, sameKind := c.compare(token)
	s.otherKind = s.otherKind || !sameKind
	return holds
}

// scanName consumes the name of a field, and returns the target for its value.
func (s *fieldScanner) scanName(t target) target {
	name, ok := unquote(s.scanScalar())
	if !ok {
		s.rest = nil
	} else if t.step == '.' {
		if rest, ok := cutPrefix(t.rest, s.window.content(name), s.filter.spec.IgnoreCase); ok && rest != "" {
			return target{step: rest[0], rest: rest[1:]}
		}
	}
	return target{}
}

// scanScalar consumes and returns a string with its quotes, a number or a literal. s.rest must not
// be empty.
func (s *fieldScanner) scanScalar() []byte {
	text, end := s.rest, 1
	if text[0] == '"' {
		for end < len(text) && text[end] != '"' {
			if text[end] == '\\' {
				end++
			}
			end++
		}
		end = min(end+1, len(text))
	} else {
		for end < len(text) && text[end] > ' ' && text[end] != ',' && text[end] != '}' && text[end] != ']' {
			end++
		}
	}
	s.rest = text[end:]
	s.work.spend(end)
	return text[:end]
}

func unquote(token []byte) ([]byte, bool) {
	if len(token) < 2 || token[0] != '"' {
		return nil, false
	}
	return token[1 : len(token)-1], true
}

// equal reports whether a JSON value is the one that a user means by want; see Spec.Fields. parsed
// is the end of want, or all of it.
func (m *matcher) equal(token []byte, want string, parsed *operand) bool {
	ignoreCase := m.filter.spec.IgnoreCase
	if escaped, ok := unquote(token); ok {
		text, last := m.window.content(escaped), len(want)-1
		quoted := last > 0 && want[0] == '"' && want[last] == '"'
		return sameText(want, text, ignoreCase) || quoted && sameText(want[1:last], text, ignoreCase)
	}

	if parsed.isNumber && len(want) == len(parsed.text) {
		if n, ok := parseNumber(token); ok {
			return n.compare(parsed.number) == 0
		}
	}
	return sameText(want, token, ignoreCase)
}
