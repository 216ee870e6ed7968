// Package keystore decodes certificates and private keys for brokers and clients. It recognizes PEM,
// DER, PKCS #7, PKCS #12 and JKS by their content.
//
// Invariants:
//
//  1. No error contains a password or any part of a key.
//  2. A store that is used for trust does not make the issuers of its own key trusted.
package keystore

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/text/transform"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// The errors to which callers add the name of a setting or of another file.
var (
	ErrPassword = errors.New("the password is missing or wrong")
	ErrNoKey    = errors.New("contains no private key")
	ErrMismatch = errors.New("the private key does not match any certificate")
)

var errNoCertificate = errors.New("contains no certificate")

// File is the content of a file of certificates and keys.
type File struct {
	// IsStore is true for PKCS #12 and JKS.
	IsStore bool

	chain   [][]byte // the certificates that may be presented, in DER
	anchors []anchor // the certificates that may be trusted
	// key decrypts the first private key, and is nil without one.
	key     func(password string) (crypto.PrivateKey, error)
	corrupt []error // one for each PEM block that was skipped
}

// Decode parses a file. Only a PKCS #12 or JKS store uses the password.
func Decode(data []byte, password secret.Value) (*File, error) {
	f := new(File)
	switch text, _, err := transform.Bytes(textfile.NewDecoder(), data); {
	case bytes.HasPrefix(data, []byte(jksMagic)):
		return f, f.addJKS(data, password.Reveal())
	case bytes.HasPrefix(data, []byte(jceksMagic)):
		return nil, errors.New("a JCEKS store is not supported; " + convertStore)
	case err == nil && bytes.Contains(text, []byte(pemBegin)):
		f.addPEM(string(text))
		return f, nil
	case isASN1Sequence(data):
		return f, f.addBinary(data, password.Reveal())
	default:
		return nil, cmp.Or(err, errors.New("expected PEM, which has a line that starts with -----BEGIN, or DER, PKCS #12 or JKS"))
	}
}

// isASN1Sequence reports whether data looks like a key, certificate or store in ASN.1. The tag of a
// sequence is also the digit 0, but those of integers and object identifiers do not occur in text.
func isASN1Sequence(data []byte) bool {
	return len(data) > 0 && data[0] == 0x30 && bytes.ContainsAny(data, "\x02\x06")
}

// Key returns the first private key. Only an encrypted key or one in a JKS store uses the password.
func (f *File) Key(password secret.Value) (crypto.Signer, error) {
	if len(f.corrupt) > 0 {
		return nil, f.corrupt[0]
	}
	if f.key == nil {
		return nil, ErrNoKey
	}
	key, err := f.key(password.Reveal())
	if err != nil {
		return nil, err
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, errKeyType
	}
	return signer, nil
}

// Pair returns key with its certificate chain. A file that starts with the key's certificate is
// presented as it is. From any other, Pair selects that certificate and its issuers.
func (f *File) Pair(key crypto.Signer) (*tls.Certificate, error) {
	if len(f.corrupt) > 0 {
		return nil, f.corrupt[0]
	}
	if len(f.chain) == 0 {
		return nil, errNoCertificate
	}
	all, invalid := parseCertificates(f.chain)
	if len(all) > 0 && bytes.Equal(all[0].Raw, f.chain[0]) && matches(key, all[0]) {
		return &tls.Certificate{Certificate: f.chain, PrivateKey: key, Leaf: all[0]}, nil
	}
	chain := chainOf(key, all)
	if chain == nil {
		return nil, cmp.Or(cmp.Or(invalid...), ErrMismatch)
	}
	pair := &tls.Certificate{PrivateKey: key, Leaf: chain[0]}
	for _, cert := range chain {
		pair.Certificate = append(pair.Certificate, cert.Raw)
	}
	return pair, nil
}

// Purpose says whose certificates a CA verifies. Its value is the OID of the extended key usage.
type Purpose string

// The values of Purpose.
const (
	Servers    Purpose = "1.3.6.1.5.5.7.3.1"
	Clients    Purpose = "1.3.6.1.5.5.7.3.2"
	anyPurpose Purpose = "2.5.29.37.0"
)

func (p Purpose) coveredBy(oid asn1.ObjectIdentifier) bool {
	return Purpose(oid.String()) == p || Purpose(oid.String()) == anyPurpose
}

// anchor is a certificate with the limits that OpenSSL appends to a TRUSTED CERTIFICATE.
type anchor struct {
	der    []byte
	limits struct {
		Trust  []asn1.ObjectIdentifier `asn1:"optional"`
		Reject []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
	}
}

// CAs returns at least one certificate to trust, and an error for each that it could not parse.
func (f *File) CAs(p Purpose) (cas []*x509.Certificate, skipped []error, err error) {
	var trusted [][]byte
	for _, a := range f.anchors {
		if (len(a.limits.Trust) == 0 || slices.ContainsFunc(a.limits.Trust, p.coveredBy)) && !slices.ContainsFunc(a.limits.Reject, p.coveredBy) {
			trusted = append(trusted, a.der)
		}
	}
	cas, skipped = parseCertificates(trusted)
	if skipped = append(skipped, f.corrupt...); len(cas) == 0 {
		return nil, nil, cmp.Or(cmp.Or(skipped...), fmt.Errorf("%w to trust", errNoCertificate))
	}
	return cas, skipped, nil
}

// Pool returns cas in the form of package tls.
func Pool(cas []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, ca := range cas {
		pool.AddCert(ca)
	}
	return pool
}

func parseCertificates(encoded [][]byte) (all []*x509.Certificate, invalid []error) {
	for i, der := range encoded {
		if cert, err := x509.ParseCertificate(der); err != nil {
			invalid = append(invalid, fmt.Errorf("certificate %d: %w", i+1, err))
		} else {
			all = append(all, cert)
		}
	}
	return all, invalid
}
