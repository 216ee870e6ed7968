// Package testcert issues certificates for tests. Its functions panic if they cannot generate a key
// or write a file.
package testcert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"time"
)

// The default validity covers real time and the clock of testing/synctest, which starts in 2000.
var (
	notBefore = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC)
	// NotAfter is when a certificate expires by default.
	NotAfter = time.Date(2099, 1, 1, 0, 0, 0, 0, time.UTC)
)

// CA is a certificate authority.
type CA struct {
	// PEM is its certificate.
	PEM  []byte
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// Pair is a certificate and its key, which is in PKCS #8 form.
type Pair struct{ CertPEM, KeyPEM []byte }

// NewCA returns a CA with a new key and a unique name.
func NewCA() *CA {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "test CA " + rand.Text()}, NotBefore: notBefore, NotAfter: NotAfter,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return &CA{PEM: encode("CERTIFICATE", der), cert: must(x509.ParseCertificate(der)), key: key}
}

// Certify returns a version of the certificate of subject that ca has signed. It is an intermediate,
// or a root if subject is ca.
func (ca *CA) Certify(subject *CA, notAfter time.Time) []byte {
	template := *subject.cert
	template.SerialNumber, template.NotAfter = nil, notAfter
	return encode("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, &template, ca.cert, subject.key.Public(), ca.key)))
}

// Server issues a server certificate for names or IP addresses, by default those of loopback.
func (ca *CA) Server(hosts ...string) Pair { return ca.Issue(ServerTemplate(hosts...)) }

// ServerTemplate returns what Server passes to Issue.
func ServerTemplate(hosts ...string) *x509.Certificate {
	if len(hosts) == 0 {
		hosts = []string{"localhost", "127.0.0.1", "::1"}
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: hosts[0]}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return template
}

// Client issues a client certificate.
func (ca *CA) Client(subject pkix.Name) Pair {
	return ca.Issue(&x509.Certificate{Subject: subject, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
}

// Issue signs template with a new key, after filling in the key usage and a missing validity.
func (ca *CA) Issue(template *x509.Certificate) Pair {
	if template.NotBefore.IsZero() {
		template.NotBefore = notBefore
	}
	if template.NotAfter.IsZero() {
		template.NotAfter = NotAfter
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	der := must(x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key))
	return Pair{encode("CERTIFICATE", der), encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key)))}
}

// ClientConfig returns the configuration of a client that trusts ca and may present certificates.
func (ca *CA) ClientConfig(certificates ...Pair) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(ca.cert)
	for _, p := range certificates {
		config.Certificates = append(config.Certificates, p.Certificate())
	}
	return config
}

// Write replaces dir/NAME.crt with the CA's certificate, and returns that path.
func (ca *CA) Write(dir, name string) string { return WriteFile(dir, name+".crt", ca.PEM) }

// Certificate returns the pair in the form of package tls.
func (p Pair) Certificate() tls.Certificate { return must(tls.X509KeyPair(p.CertPEM, p.KeyPEM)) }

// Write replaces dir/NAME.crt and then dir/NAME.key, and returns their paths.
func (p Pair) Write(dir, name string) (cert, key string) {
	return WriteFile(dir, name+".crt", p.CertPEM), WriteFile(dir, name+".key", p.KeyPEM)
}

// WriteFile atomically replaces a file in dir, and returns its path.
func WriteFile(dir, name string, content []byte) string {
	path := filepath.Join(dir, name)
	must(0, os.WriteFile(path+".new", content, 0o600))
	return must(path, os.Rename(path+".new", path))
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func must[T any](value T, err error) T {
	if err != nil {
		panic("testcert: " + err.Error())
	}
	return value
}
