package security

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"testing"
)

// The expected names are those of Java's X500Principal.getName for the same bytes, except that
// Java misreads a BMPString as UTF-8.
func TestSubjectHasKafkasForm(t *testing.T) {
	one := func(value any, oid ...int) pkix.RelativeDistinguishedNameSET {
		return pkix.RelativeDistinguishedNameSET{{Type: oid, Value: value}}
	}
	cn := func(value any) pkix.RelativeDistinguishedNameSET { return one(value, 2, 5, 4, 3) }
	ia5 := func(text string) any { return asn1.RawValue{Tag: asn1.TagIA5String, Bytes: []byte(text)} }
	for want, name := range map[string]pkix.RDNSequence{
		"":                                 {},
		"CN=app,OU=pay,O=Shop,C=DE":        {one("DE", 2, 5, 4, 6), one("Shop", 2, 5, 4, 10), one("pay", 2, 5, 4, 11), cn("app")},
		"O=Shop,CN=app":                    {cn("app"), one("Shop", 2, 5, 4, 10)},
		"UID=7,DC=example":                 {one(ia5("example"), 0, 9, 2342, 19200300, 100, 1, 25), one("7", 0, 9, 2342, 19200300, 100, 1, 1)},
		"CN=a+OU=b":                        {append(cn("a"), one("b", 2, 5, 4, 11)...)},
		`CN=app\,O\=Shop`:                  {cn("app,O=Shop")},
		`CN=\ \#a \+\<\>\;\"\\\ `:          {cn(` #a +<>;"\ `)},
		`CN=a\00b`:                         {cn("a\x00b")},
		"CN=Müller":                        {cn("Müller")},
		"CN=é":                             {cn(asn1.RawValue{Tag: asn1.TagBMPString, Bytes: []byte{0, 0xe9}})},
		"CN=#020101":                       {cn(1)},
		"2.5.4.5=#130131":                  {one("1", 2, 5, 4, 5)},
		"1.2.840.113549.1.9.1=#1603614062": {one(ia5("a@b"), 1, 2, 840, 113549, 1, 9, 1)},
	} {
		raw, err := asn1.Marshal(name)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Subject(&x509.Certificate{RawSubject: raw}); got != want || err != nil {
			t.Errorf("Subject(%x) = %q, %v; want %q", raw, got, err, want)
		}
	}
}
