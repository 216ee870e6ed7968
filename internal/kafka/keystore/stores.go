package keystore

import (
	"bytes"
	"crypto"
	"crypto/sha1"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	jks "github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"
)

const (
	jksMagic   = "\xfe\xed\xfe\xed"
	jceksMagic = "\xce\xce\xce\xce"
	// jksSalt follows the password in the checksum that ends a JKS store.
	jksSalt      = "Mighty Aphrodite"
	convertStore = "convert it with `keytool -importkeystore -srckeystore OLD -destkeystore NEW -deststoretype PKCS12`"
)

var errSeveralKeys = errors.New("the store has several private keys; " + convertStore + ", and select one with -srcalias")

// addJKS trusts what Java does: the certificate entries, and the first certificate of each key.
func (f *File) addJKS(data []byte, password string) error {
	f.IsStore = true
	if end := len(data) - sha1.Size; password == "" && end > 0 {
		// Without a password Java skips the checksum, and many trust stores are configured that way.
		sum := sha1.Sum(append([]byte(jksSalt), data[:end]...))
		data = slices.Concat(data[:end], sum[:])
	}
	store := jks.New(jks.WithOrderedAliases(), jks.WithCaseExactAliases())
	if err := store.Load(bytes.NewReader(data), latin1(password)); err != nil {
		if strings.Contains(err.Error(), "invalid digest") {
			return jksPasswordError(password)
		}
		return errCorrupt
	}
	for _, alias := range store.Aliases() {
		if entry, err := store.GetTrustedCertificateEntry(alias); err == nil {
			f.anchors = append(f.anchors, anchor{der: entry.Certificate.Content})
		}
		chain, err := store.GetPrivateKeyEntryCertificateChain(alias)
		if err != nil || len(chain) == 0 {
			continue
		}
		f.anchors = append(f.anchors, anchor{der: chain[0].Content})
		for _, cert := range chain {
			f.chain = append(f.chain, cert.Content)
		}
		several := f.key != nil
		f.key = func(password string) (crypto.PrivateKey, error) {
			if several {
				return nil, errSeveralKeys
			}
			entry, err := store.GetPrivateKeyEntry(alias, latin1(password))
			if err != nil {
				return nil, jksPasswordError(password)
			}
			return parseKey(entry.PrivateKey)
		}
	}
	return nil
}

// latin1 encodes a password for package jks, which takes each byte as a character.
func latin1(password string) (encoded []byte) {
	for _, c := range password {
		encoded = append(encoded, byte(c))
	}
	return encoded
}

// jksPasswordError explains a failed password, which may be correct if latin1 cannot encode it.
func jksPasswordError(password string) error {
	if strings.ContainsFunc(password, func(c rune) bool { return c > unicode.MaxLatin1 }) {
		return errors.New("a JKS password must have only Latin-1 characters; change it with `keytool -storepasswd` or `keytool -keypasswd`")
	}
	return ErrPassword
}

// addPKCS12 adds a store with one key, or a trust store as Java writes it.
func (f *File) addPKCS12(data []byte, password string) error {
	f.IsStore = true
	key, first, all, err := pkcs12.DecodeChain(data, password)
	// The library has no error values for these cases.
	failed := func(reason string) bool { return err != nil && strings.Contains(err.Error(), reason) }
	switch {
	case err == nil:
		all = f.addKeyEntry(key, slices.Insert(all, 0, first))
		if len(all) > 1 && !hasTrustedEntries(data, password) {
			all = slices.DeleteFunc(all, func(cert *x509.Certificate) bool { return !matches(key, cert) })
		}
	case errors.Is(err, pkcs12.ErrIncorrectPassword):
		return ErrPassword
	case failed("exactly one key bag"):
		return errSeveralKeys
	case failed("no MAC") && password != "": // Java takes any password for an unprotected store
		return f.addPKCS12(data, "")
	case failed("private key missing"):
		all, err = pkcs12.DecodeTrustStore(data, password)
	}
	if err != nil {
		return fmt.Errorf("%w; convert the store to PEM with `openssl pkcs12 -in OLD -out NEW`", err)
	}
	for _, cert := range all {
		f.anchors = append(f.anchors, anchor{der: cert.Raw})
	}
	return nil
}

// hasTrustedEntries reports whether Java has marked any certificate of a PKCS #12 store as trusted.
// The library reveals that only through ToPEM, which rejects the attribute.
func hasTrustedEntries(data []byte, password string) bool {
	const oidTrustedKeyUsage = "2.16.840.1.113894.746875.1.1"
	_, err := pkcs12.ToPEM(data, password) //nolint:staticcheck // its mislabeled blocks are not used
	return err != nil && strings.Contains(err.Error(), oidTrustedKeyUsage)
}

// addKeyEntry adds the key of a PKCS #12 store with its chain. It returns the key's certificate and
// those outside its chain. keytool stores an issuer of the key a second time if it is also trusted.
func (f *File) addKeyEntry(key crypto.PrivateKey, all []*x509.Certificate) []*x509.Certificate {
	f.key = func(string) (crypto.PrivateKey, error) { return key, nil }
	for i, cert := range chainOf(key, all) {
		f.chain = append(f.chain, cert.Raw)
		if i > 0 {
			at := slices.Index(all, cert)
			all = slices.Delete(all, at, at+1)
		}
	}
	return all
}
