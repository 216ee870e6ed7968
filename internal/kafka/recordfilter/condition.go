package recordfilter

import (
	"errors"
	"regexp"
	"strings"
)

// operand is the part of a condition that a JSON value is compared with, parsed once.
type operand struct {
	text     string
	number   number
	isNumber bool
}

func newOperand(text string) operand {
	n, ok := parseNumber([]byte(text))
	return operand{text: text, number: n, isNumber: ok}
}

// condition is an element of Spec.Fields.
type condition struct {
	// pattern is what a fieldScanner follows: PATH=VALUE, or just PATH= for a comparison.
	pattern string
	// operator is <, <=, > or >=, or empty for equality.
	operator string
	// operand follows the last operator. For equality, VALUE may begin earlier, but is then no number.
	operand
	moment moment // the operand of a comparison, unless that is a number
}

// reversedComparison matches what follows the equals sign in amount=>400.
var reversedComparison = regexp.MustCompile(`^[<>]-?\d`)

// parseCondition also rejects the habits of other query languages, which would silently match
// nothing. JSON allows such names, but they are far rarer than these mistakes.
func parseCondition(text string) (condition, error) {
	path, operator, value := splitCondition(text)
	_, index, _ := strings.Cut(path, "[")
	switch {
	case operator == "" || path == "":
		return condition{}, errors.New("must be PATH=VALUE, such as customer.id=7, or a comparison such as amount>=400")
	case path[0] == '.' || strings.HasPrefix(path, "$."):
		return condition{}, errors.New("PATH begins with a name, as in customer.id=7")
	case strings.HasPrefix(strings.TrimLeft(index, "0123456789-*"), "]"):
		return condition{}, errors.New("PATH takes no array index: items.id=7 matches any element of items")
	case strings.HasPrefix(value, "=") || strings.ContainsAny(path[len(path)-1:], "!<> "):
		return condition{}, errors.New("the only operators are =, <, <=, > and >=, without spaces; put a VALUE that begins with = in double quotes")
	case operator == "=" && reversedComparison.MatchString(value):
		return condition{}, errors.New("a comparison is written <= or >=; put a VALUE that begins with < or > in double quotes")
	case operator == "=":
		return condition{pattern: text, operand: newOperand(text[strings.LastIndexByte(text, '=')+1:])}, nil
	}

	c := condition{pattern: path + "=", operator: operator, operand: newOperand(value)}
	var isMoment bool
	c.moment, isMoment = parseMoment([]byte(value))
	if !isMoment && !c.isNumber {
		return condition{}, errors.New("a comparison needs a number such as 400 or 12.50, a date such as 2026-01-31, " +
			"or a time such as 2026-01-31T15:04:05Z")
	}
	return c, nil
}

// splitCondition returns an empty operator if there is none. An equals sign takes precedence, so
// a>b=c is about the field "a>b".
func splitCondition(text string) (path, operator, value string) {
	last := strings.IndexByte(text, '=')
	if last < 0 {
		last = strings.LastIndexAny(text, "<>")
	}
	if last <= 0 {
		return "", "", ""
	}

	first := last
	if text[last] == '=' && (text[last-1] == '<' || text[last-1] == '>') {
		first--
	}
	return text[:first], text[first : last+1], text[last+1:]
}

// compare reports whether a JSON number, or the text of a JSON string, satisfies a comparison.
// sameKind is false if it is of another kind than the operand.
func (c *condition) compare(text []byte) (holds, sameKind bool) {
	var order int
	if c.isNumber {
		n, ok := parseNumber(text)
		order, sameKind = n.compare(c.number), ok
	} else if m, ok := parseMoment(text); ok {
		order, sameKind = m.compare(c.moment)
	}

	switch {
	case !sameKind:
		return false, false
	case order == 0:
		return strings.HasSuffix(c.operator, "="), true
	}
	return (order < 0) == (c.operator[0] == '<'), true
}

// kind names what a comparison can be applied to.
func (c *condition) kind() string {
	switch {
	case c.isNumber:
		return "a number"
	case c.moment.isTimeOfDay:
		return "a time of day"
	}
	return "a time in RFC 3339, or a date on another day"
}
