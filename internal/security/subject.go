package security

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
)

// keywords are the attribute types that RFC 2253 names, by object identifier.
var keywords = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O",
	"2.5.4.11": "OU", "0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

type attribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// attributeSET is a relative distinguished name. Package asn1 takes the tag from the name's suffix.
type attributeSET []attribute

// Subject returns a certificate's subject in the RFC 2253 form that Kafka takes as the user name,
// such as CN=app,O=Shop. pkix.Name.String differs: it reorders attributes and has other keywords.
func Subject(cert *x509.Certificate) (string, error) {
	var names []attributeSET
	if _, err := asn1.Unmarshal(cert.RawSubject, &names); err != nil {
		return "", fmt.Errorf("parse certificate subject: %w", err)
	}
	var parts []string
	for _, name := range slices.Backward(names) {
		attributes := make([]string, len(name))
		for i, a := range name {
			attributes[i] = a.String()
		}
		parts = append(parts, strings.Join(attributes, "+"))
	}
	return strings.Join(parts, ","), nil
}

func (a attribute) String() string {
	keyword, known := keywords[a.Type.String()]
	if !known {
		return a.Type.String() + "=#" + hex.EncodeToString(a.Value.FullBytes)
	}
	var text string
	if _, err := asn1.Unmarshal(a.Value.FullBytes, &text); err != nil {
		return keyword + "=#" + hex.EncodeToString(a.Value.FullBytes)
	}
	return keyword + "=" + escapeValue(text)
}

// escapeValue escapes as Java's X500Principal does, which includes every = and #.
func escapeValue(text string) string {
	const blank = " \r"
	first, last := len(text)-len(strings.TrimLeft(text, blank)), len(strings.TrimRight(text, blank))
	var b strings.Builder
	for i := range len(text) {
		switch c := text[i]; {
		case c == 0:
			b.WriteString(`\00`)
		case i < first || i >= last || strings.IndexByte(`,=+<>#;"\`, c) >= 0:
			b.Write([]byte{'\\', c})
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}
