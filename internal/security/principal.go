// Package security defines who a client is. Its subpackages hold the mechanisms that authenticate,
// authorize, limit and audit clients, and know nothing of connections or the cluster.
package security

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Principal identifies a client in Kafka's form, TYPE:NAME. It is text from users.
type Principal string

// UserPrefix starts every principal that a broker assigns.
const UserPrefix = "User:"

// Anonymous is the principal of a client on a listener without authentication.
const Anonymous Principal = UserPrefix + "ANONYMOUS"

// User returns the principal of a user, or of the subject of a token or certificate.
func User(name string) Principal { return Principal(UserPrefix + name) }

// UserNameBytesMax limits the name of a user.
const UserNameBytesMax = 255

// CheckUserName returns an error if a client must not log in under this name.
func CheckUserName(name string) error {
	switch {
	case name == "":
		return errors.New("user name is empty")
	case len(name) > UserNameBytesMax:
		return fmt.Errorf("user name is longer than %d bytes", UserNameBytesMax)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("user name has control characters or is not UTF-8")
	case User(name) == Anonymous || name == "*":
		return fmt.Errorf("user name %s is reserved", name)
	}
	return nil
}

// Network returns the addresses that count as one client for limits: an IPv4 address, or the /64 of
// an IPv6 address, since one host often has all of it. It is zero for an invalid address.
func Network(address netip.Addr) netip.Prefix {
	network, _ := address.Prefix(min(address.BitLen(), 64))
	return network
}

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
