package keystore

import (
	"crypto"
	"encoding/asn1"
	"errors"
)

var errCorrupt = errors.New("the data is incomplete or corrupt")

// decodes parses the first value of der into out, and reports whether it has that structure.
func decodes(der []byte, out any) bool {
	_, err := asn1.Unmarshal(der, out)
	return err == nil
}

// addBinary tells the formats apart by the first two fields of their outer sequence.
func (f *File) addBinary(data []byte, password string) error {
	var outer struct{ First, Second asn1.RawValue }
	switch {
	case len(data) > 1 && data[1] == 0x80:
		return errors.New("BER with an indefinite length is not supported; if this is a store, " + convertStore)
	case !decodes(data, &outer):
		return errCorrupt
	case string(outer.First.FullBytes) == "\x02\x01\x03": // version 3, which no key format has
		return f.addPKCS12(data, password)
	case outer.First.Tag == asn1.TagInteger, outer.Second.Tag == asn1.TagOctetString:
		f.key = func(password string) (crypto.PrivateKey, error) { return decryptKey(data, "", password) }
		return nil
	}
	return f.addCertificates(data, false)
}

// addCertificates adds consecutive certificates, or those of a PKCS #7 bundle. With hasLimits, a
// certificate may be followed by anchor.limits.
func (f *File) addCertificates(der []byte, hasLimits bool) (err error) {
	var bundle struct {
		Type       asn1.ObjectIdentifier
		SignedData struct{ Version, Digests, Content, Certificates asn1.RawValue } `asn1:"explicit,tag:0"`
	}
	if decodes(der, &bundle) {
		der = bundle.SignedData.Certificates.Bytes
	}
	for len(der) > 0 {
		var cert asn1.RawValue
		der, err = asn1.Unmarshal(der, &cert)
		a := anchor{der: cert.FullBytes}
		if err == nil && hasLimits && len(der) > 0 {
			der, err = asn1.Unmarshal(der, &a.limits)
		}
		if err != nil {
			return errCorrupt
		}
		f.chain, f.anchors = append(f.chain, a.der), append(f.anchors, a)
	}
	return nil
}
