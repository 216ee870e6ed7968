package security

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// A subject reads back as the attributes of its certificate. So no value can pose as further
// attributes, and thereby as another client.
func FuzzCertificateSubject(f *testing.F) {
	for _, value := range []any{"app", "app,O=Shop", ` #a+\00 `, "a\x00é", 1, asn1.RawValue{Tag: asn1.TagBMPString, Bytes: []byte{0, ','}}} {
		raw, err := asn1.Marshal(pkix.RDNSequence{
			{{Type: []int{2, 5, 4, 10}, Value: "Shop"}, {Type: []int{2, 5, 4, 5}, Value: "1"}},
			{{Type: []int{2, 5, 4, 3}, Value: value}},
		})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}

	f.Fuzz(func(t *testing.T, raw []byte) {
		subject, err := Subject(&x509.Certificate{RawSubject: raw})
		if err != nil {
			return
		}
		if !utf8.ValidString(subject) || strings.Contains(subject, "\x00") {
			t.Fatalf("subject %q is not text", subject)
		}

		if got, want := readSubject(t, subject), attributesOf(t, raw); !slices.Equal(got, want) {
			t.Errorf("subject %q reads as %+v, want %+v", subject, got, want)
		}
	})
}

// plainAttribute is an attribute without escapes.
type plainAttribute struct {
	name    int // the position of its relative distinguished name
	keyword string
	inHex   bool
	value   string
}

var (
	attributeSyntax = regexp.MustCompile(`(?s)^(,*|\+)([A-Z0-9.]+)=(#?)((?:\\.|[^,=+<>#;"\\])*)`)
	escapeSyntax    = regexp.MustCompile(`(?s)\\(?:00|.)`)
)

// readSubject parses the form of RFC 2253. A relative distinguished name may be empty.
func readSubject(t *testing.T, subject string) (attributes []plainAttribute) {
	name := 0
	for rest := subject; strings.Trim(rest, ",") != ""; {
		parts := attributeSyntax.FindStringSubmatch(rest)
		if parts == nil {
			t.Fatalf("subject %q is malformed at %q", subject, rest)
		}
		rest = rest[len(parts[0]):]

		name += strings.Count(parts[1], ",")
		value := escapeSyntax.ReplaceAllStringFunc(parts[4], func(escape string) string {
			return strings.Replace(escape[1:], "00", "\x00", 1)
		})
		attributes = append(attributes, plainAttribute{name: name, keyword: parts[2], inHex: parts[3] != "", value: value})
	}
	return attributes
}

// attributesOf returns the attributes of a subject in DER, in the order of RFC 2253.
func attributesOf(t *testing.T, raw []byte) (attributes []plainAttribute) {
	var names []attributeSET
	if _, err := asn1.Unmarshal(raw, &names); err != nil {
		t.Fatalf("a malformed subject was accepted: %v", err)
	}
	slices.Reverse(names)

	for i, name := range names {
		for _, a := range name {
			plain := plainAttribute{name: i, keyword: keywords[a.Type.String()]}
			if _, err := asn1.Unmarshal(a.Value.FullBytes, &plain.value); err != nil || plain.keyword == "" {
				plain.inHex = true
				plain.value = hex.EncodeToString(a.Value.FullBytes)
			}
			if plain.keyword == "" {
				plain.keyword = a.Type.String()
			}
			attributes = append(attributes, plain)
		}
	}
	return attributes
}

// Whatever the rules, a subject keeps its listener's prefix, and is either unchanged or mapped to a
// name under which a user may log in.
func FuzzSubjectMapping(f *testing.F) {
	for _, m := range mappings {
		f.Add(m.rules, "partner/", m.subject)
	}
	f.Add(`RULE:CN=(.*)/$1/U`, "", "CN=anonymous")

	f.Fuzz(func(t *testing.T, text, prefix, subject string) {
		rules, err := ParseMappingRules(text)
		if err != nil {
			return
		}
		principal, err := rules.Principal(prefix, subject)
		if err != nil || principal == User(prefix+subject) {
			return
		}

		name, hasPrefix := strings.CutPrefix(string(principal), UserPrefix+prefix)
		if !hasPrefix || CheckUserName(prefix+name) != nil {
			t.Errorf("%q maps %q to %q, want a valid name with the prefix %q", text, subject, principal, prefix)
		}
	})
}
