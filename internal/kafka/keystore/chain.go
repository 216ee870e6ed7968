package keystore

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"slices"
	"strings"
)

// IssuedBy reports whether cert names issuer as its issuer. It does not verify the signature.
func IssuedBy(cert, issuer *x509.Certificate) bool {
	if len(cert.AuthorityKeyId) > 0 && len(issuer.SubjectKeyId) > 0 && !bytes.Equal(cert.AuthorityKeyId, issuer.SubjectKeyId) {
		return false
	}
	return strings.EqualFold(cert.Issuer.String(), issuer.Subject.String())
}

func matches(key crypto.PrivateKey, cert *x509.Certificate) bool {
	signer, signs := key.(crypto.Signer)
	public, compares := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	return signs && compares && public.Equal(signer.Public())
}

// chainOf returns the certificate of key that expires last, followed by its direct and indirect
// issuers without duplicates. It returns nil if key has no certificate.
func chainOf(key crypto.PrivateKey, all []*x509.Certificate) (chain []*x509.Certificate) {
	for _, cert := range all {
		if matches(key, cert) && (chain == nil || cert.NotAfter.After(chain[0].NotAfter)) {
			chain = []*x509.Certificate{cert}
		}
	}
	for i := 0; i < len(chain); i++ {
		for _, cert := range all {
			if IssuedBy(chain[i], cert) && !slices.ContainsFunc(chain, cert.Equal) {
				chain = append(chain, cert)
			}
		}
	}
	return chain
}
