package security

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/language"
)

// MappingRules turn a certificate's subject into a user name, like Kafka's
// ssl.principal.mapping.rules. The zero value keeps every subject.
type MappingRules struct{ rules []mappingRule }

// mappingRule is DEFAULT if whole is nil.
type mappingRule struct {
	// whole matches an entire subject, first finds the first match in it, and next finds a match
	// after one character of context. In each of them, group 1 is the rule's pattern.
	whole, first, next *regexp.Regexp
	template           string // for Regexp.Expand
	letterCase         string // L, U or empty
}

var (
	ruleSyntax = regexp.MustCompile(`^(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,[\s,]*|$)`)
	// classOperation finds Java's [a[b]] and [a&&b], to which Go would silently give another meaning.
	classOperation   = regexp.MustCompile(`^(?:\\.|[^\\])*\[(?:\\.|[^\\\]])*(?:\[|&&)`)
	replacementToken = regexp.MustCompile(`\\.|\$(?:\d+|\{\w+\})?`)
)

// ParseMappingRules parses a comma-separated list of DEFAULT and RULE:PATTERN/REPLACEMENT/[L|U].
func ParseMappingRules(text string) (m MappingRules, err error) {
	for text = strings.TrimSpace(text); text != ""; {
		var rule mappingRule
		parts := ruleSyntax.FindStringSubmatch(text)
		if parts == nil {
			err = errors.New("must be DEFAULT or RULE:PATTERN/REPLACEMENT/, which L or U may follow")
		} else if strings.HasPrefix(text, "RULE:") {
			rule, err = newMappingRule(parts[1], parts[2], parts[3])
		}
		if err != nil {
			return MappingRules{}, fmt.Errorf("rule %d: %w", len(m.rules)+1, err)
		}
		m.rules, text = append(m.rules, rule), text[len(parts[0]):]
	}
	return m, nil
}

func newMappingRule(pattern, replacement, letterCase string) (mappingRule, error) {
	if classOperation.MatchString(pattern) {
		return mappingRule{}, errors.New("unions and intersections of character classes are not supported")
	}
	var forms []*regexp.Regexp
	for _, form := range []string{"%s", `\A(%s)\z`, "(%s)", "(?s:.)(%s)"} {
		re, err := regexp.Compile(fmt.Sprintf(form, pattern))
		if err != nil {
			return mappingRule{}, fmt.Errorf("%w; patterns have RE2 syntax, without lookarounds or backreferences", err)
		}
		forms = append(forms, re)
	}
	template, err := expandTemplate(replacement, forms[0])
	return mappingRule{whole: forms[1], first: forms[2], next: forms[3], template: template, letterCase: letterCase}, err
}

// expandTemplate converts a replacement in Java's syntax to mappingRule.template.
func expandTemplate(replacement string, pattern *regexp.Regexp) (template string, err error) {
	template = replacementToken.ReplaceAllStringFunc(replacement, func(token string) string {
		rest := token[1:]
		switch {
		case token[0] == '\\':
			return strings.ReplaceAll(rest, "$", "$$")
		case rest == "", rest[0] == '{' && pattern.SubexpIndex(strings.Trim(rest, "{}")) < 0:
			err = fmt.Errorf("%s in the replacement does not name a group", token)
			return ""
		case rest[0] == '{':
			return token
		}
		// The longest number that names a group is the reference, and further digits are text.
		for end := len(rest); end > 0; end-- {
			if group, _ := strconv.Atoi(rest[:end]); group <= pattern.NumSubexp() {
				return fmt.Sprintf("${%d}%s", group+1, rest[end:])
			}
		}
		return "$" + token
	})
	return template, err
}

// Principal applies the first rule that matches the whole subject, and puts prefix before the result.
func (m MappingRules) Principal(prefix, subject string) (Principal, error) {
	if m.rules == nil {
		return User(prefix + subject), nil
	}
	for _, r := range m.rules {
		if r.whole == nil {
			return User(prefix + subject), nil
		}
		if r.whole.MatchString(subject) {
			name := prefix + r.apply(subject)
			if err := CheckUserName(name); err != nil {
				return "", fmt.Errorf("map certificate subject %.200q: %w", subject, err)
			}
			return User(name), nil
		}
	}
	return "", fmt.Errorf("no principal mapping rule matches certificate subject %.200q", subject)
}

// apply replaces every match. Unlike Regexp.ReplaceAllString, Java also replaces an empty match that
// directly follows another, and ACLs that come from Kafka have the resulting names.
func (r mappingRule) apply(subject string) string {
	var name []byte
	copied := 0
	for re, base := r.first, 0; ; re = r.next {
		match := re.FindStringSubmatchIndex(subject[base:])
		if match == nil {
			break
		}
		start, end := base+match[2], base+match[3]
		name = re.ExpandString(append(name, subject[copied:start]...), r.template, subject[base:], match)
		_, context := utf8.DecodeLastRuneInString(subject[start:end]) // 0 after an empty match
		copied, base = end, end-context
	}
	text := string(name) + subject[copied:]
	// Package strings differs from Java: it would turn ADMİN into admin.
	switch r.letterCase {
	case "L":
		return cases.Lower(language.English).String(text)
	case "U":
		return cases.Upper(language.English).String(text)
	}
	return text
}
