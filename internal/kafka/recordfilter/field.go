package recordfilter

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// depthMax limits the nesting of a value whose fields are examined. It is Jackson's default.
const depthMax = 1000

var errTooDeep = fmt.Errorf("the value is JSON that is nested more than %d levels deep", depthMax)

// checkField also rejects the habits of other query languages, which would silently match nothing.
// JSON allows such names, but they are far rarer than these mistakes.
func checkField(condition string) error {
	path, value, ok := strings.Cut(condition, "=")
	_, index, _ := strings.Cut(path, "[")
	switch {
	case !ok || path == "":
		return errors.New("must be PATH=VALUE, such as customer.id=7")
	case path[0] == '.' || strings.HasPrefix(path, "$."):
		return errors.New("PATH begins with a name, as in customer.id=7")
	case strings.HasPrefix(strings.TrimLeft(index, "0123456789-*"), "]"):
		return errors.New("PATH takes no array index: items.id=7 matches any element of items")
	case strings.HasPrefix(value, "=") || strings.ContainsAny(path[len(path)-1:], "!<> "):
		return errors.New(`the only operator is a single = without spaces; put a VALUE that begins with = in double quotes`)
	}
	return nil
}

// hasFields reports whether data is JSON that satisfies all conditions of the form PATH=VALUE.
func hasFields(data []byte, conditions []string, w *window) (bool, error) {
	data = trimStart(data)
	for _, condition := range conditions {
		s := fieldScanner{rest: data, window: w}
		s.scanValue(target{step: '.', rest: condition}, 0)
		if s.tooDeep {
			return false, errTooDeep
		}
		if !s.found {
			return false, nil
		}
	}
	// Validation is slower than the scan, so only matches pay for it.
	return json.Valid(data), nil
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
	rest           []byte
	window         *window
	found, tooDeep bool
}

// peek skips white space and separators, and returns the next byte, or 0 at the end.
func (s *fieldScanner) peek() byte {
	for i, c := range s.rest {
		if c > ' ' && c != ',' && c != ':' {
			s.rest = s.rest[i:]
			return c
		}
	}
	s.rest = nil
	return 0
}

// scanValue consumes a value that lies within depth objects and arrays.
func (s *fieldScanner) scanValue(t target, depth int) {
	first := s.peek()
	switch {
	case first == 0:
	case first != '{' && first != '[':
		token := s.scanScalar()
		s.found = s.found || t.step == '=' && s.window.equal(token, t.rest)
	case depth == depthMax:
		s.rest, s.tooDeep = nil, true
	default:
		s.rest = s.rest[1:]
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

// scanName consumes the name of a field, and returns the target for its value.
func (s *fieldScanner) scanName(t target) target {
	name, ok := unquote(s.scanScalar())
	if !ok {
		s.rest = nil
	} else if t.step == '.' {
		if rest, ok := cutPrefix(t.rest, s.window.content(name)); ok && rest != "" {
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
	return text[:end]
}

func unquote(token []byte) ([]byte, bool) {
	if len(token) < 2 || token[0] != '"' {
		return nil, false
	}
	return token[1 : len(token)-1], true
}

// equal reports whether a JSON value is the one that a user means by want; see Spec.Fields.
func (w *window) equal(token []byte, want string) bool {
	escaped, ok := unquote(token)
	if !ok {
		return string(token) == want || sameNumber(token, want)
	}
	text, last := w.content(escaped), len(want)-1
	return string(text) == want || last > 0 && want[0] == '"' && want[last] == '"' && string(text) == want[1:last]
}
