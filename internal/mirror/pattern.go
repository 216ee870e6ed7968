package mirror

import (
	"regexp"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/regexpsize"
)

// Pattern is a list of regular expressions, separated by commas, that must match whole names as in
// Kafka. The zero value matches all names.
type Pattern struct {
	// whole is the text as one expression, because a group's name may contain a comma. It is nil if
	// only the items are valid.
	whole *regexp.Regexp
	items []patternItem
}

type patternItem struct {
	text string
	*regexp.Regexp
}

// NewPattern compiles a list. An empty text gives the zero value.
func NewPattern(text string) (p Pattern, err error) {
	if text == "" {
		return p, nil
	}

	p.whole, _ = compileWhole(text)
	for _, item := range splitList(text) {
		compiled, err := compileWhole(item)
		if err != nil {
			return Pattern{}, err
		}
		p.items = append(p.items, patternItem{text: item, Regexp: compiled})
	}
	return p, nil
}

// PatternSize returns the regexpsize of a list, as one expression or as its items, whichever is larger.
func PatternSize(text string) int {
	items := 0
	for _, item := range splitList(text) {
		items += regexpsize.Of(item)
	}
	return max(items, regexpsize.Of(text))
}

func compileWhole(expression string) (*regexp.Regexp, error) {
	// The expression must be valid by itself, or "a)|(b" would escape from the anchors.
	if _, err := regexp.Compile(expression); err != nil {
		return nil, err
	}
	return regexp.Compile("^(?:" + expression + ")$")
}

// splitList splits a text at the commas that are no part of an expression, as those in "a{1,3}",
// "[,;]", "(a,b)" and "\," are. It returns at least one item.
func splitList(text string) (items []string) {
	var depth, start int
	var inClass bool
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case inClass:
			inClass = c != ']'
		case c == '[':
			inClass = true
		case c == '(' || c == '{':
			depth++
		case c == ')' || c == '}':
			depth--
		case c == ',' && depth == 0:
			items = append(items, strings.TrimSpace(text[start:i]))
			start = i + 1
		}
	}

	items = append(items, strings.TrimSpace(text[start:]))
	if items = slices.DeleteFunc(items, func(item string) bool { return item == "" }); len(items) == 0 {
		return []string{text}
	}
	return items
}

// IsZero reports whether the pattern's text was empty.
func (p Pattern) IsZero() bool { return p.items == nil }

// ListsOnly reports whether the pattern has items, and each is spelled like one of the names.
func (p Pattern) ListsOnly(names []string) bool {
	return !p.IsZero() && !slices.ContainsFunc(p.items, func(item patternItem) bool { return !slices.Contains(names, item.text) })
}

// Matches reports whether the pattern matches a name.
func (p Pattern) Matches(name string) bool {
	matches := func(item patternItem) bool { return item.MatchString(name) }
	return p.IsZero() || slices.ContainsFunc(p.items, matches) || p.whole != nil && p.whole.MatchString(name)
}

// Unmatched returns the items that match none of the names. One such as ".*" or "^$", which matches
// the empty name, expects nothing in particular and is left out.
func (p Pattern) Unmatched(names []string) (texts []string) {
	for _, item := range p.items {
		if !item.MatchString("") && !slices.ContainsFunc(names, item.MatchString) {
			texts = append(texts, item.text)
		}
	}

	// The text may be one name with commas, which no single item matches.
	isWholeName := func(name string) bool {
		return strings.Contains(name, ",") && p.whole != nil && p.whole.MatchString(name)
	}
	if slices.ContainsFunc(names, isWholeName) {
		return nil
	}
	return texts
}
