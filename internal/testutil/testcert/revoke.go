package testcert

import (
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"time"
)

// Revoke returns a revocation list in PEM format that has these certificates and expires at
// nextUpdate.
func (ca *CA) Revoke(nextUpdate time.Time, revoked ...*x509.Certificate) []byte {
	template := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: notBefore, NextUpdate: nextUpdate}
	for _, certificate := range revoked {
		entry := x509.RevocationListEntry{SerialNumber: certificate.SerialNumber, RevocationTime: notBefore}
		template.RevokedCertificateEntries = append(template.RevokedCertificateEntries, entry)
	}

	issuer := *ca.cert
	issuer.KeyUsage |= x509.KeyUsageCRLSign
	return encode("X509 CRL", must(x509.CreateRevocationList(rand.Reader, template, &issuer, ca.key)))
}
