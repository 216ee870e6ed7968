package clientsecurity

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// systemRoots is librdkafka's value of ssl.ca.location for the operating system's certificates.
const systemRoots = "probe"

// parseTLS sets c.TLS. A file that Java and librdkafka share may name a store for each, and
// librdkafka's comes first because it is always PEM.
func (c *Config) parseTLS(p properties) (err error) {
	c.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.TLS.RootCAs, err = p.roots("ssl.ca.location", "ssl.ca.pem", "ssl.truststore.location", "ssl.truststore.certificates"); err != nil {
		return err
	}
	if c.TLS.Certificates, err = p.clientCertificate(); err != nil {
		return err
	}
	if versions := p["ssl.enabled.protocols"]; versions != "" {
		switch v12, v13 := strings.Contains(versions, "TLSv1.2"), strings.Contains(versions, "TLSv1.3"); {
		case !v12 && !v13:
			return invalid("ssl.enabled.protocols", "must include TLSv1.2 or TLSv1.3")
		case !v12:
			c.TLS.MinVersion = tls.VersionTLS13
		case !v13:
			c.TLS.MaxVersion = tls.VersionTLS12
		}
	}
	return c.parseVerification(p)
}

// roots returns the certificates of the first of keys that is set, or nil for the system's.
func (p properties) roots(keys ...string) (*x509.CertPool, error) {
	key := p.first(keys...)
	if key == "" || p[key] == systemRoots {
		return nil, nil
	}
	blocks, err := p.blocks(key)
	if err != nil {
		return nil, err
	}
	pool, found := x509.NewCertPool(), false
	for _, block := range blocks {
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil {
			pool.AddCert(certificate)
			found = true
		}
	}
	if !found {
		return nil, invalid(key, "contains no certificate")
	}
	return pool, nil
}

// clientCertificate returns the certificate for mutual TLS, if there is one. One file may hold both
// the chain and the key.
func (p properties) clientCertificate() ([]tls.Certificate, error) {
	chainKey := p.first("ssl.certificate.location", "ssl.certificate.pem", "ssl.keystore.certificate.chain", "ssl.keystore.location")
	keyKey := p.first("ssl.key.location", "ssl.key.pem", "ssl.keystore.key")
	switch {
	case chainKey == "" && keyKey == "":
		return nil, nil
	case chainKey == "":
		return nil, invalid(keyKey, "needs the key's certificate: set ssl.certificate.location")
	}
	chain, err := p.encodedBlocks(chainKey)
	if err != nil {
		return nil, err
	}
	key := chain
	if keyKey != "" {
		if key, err = p.encodedBlocks(keyKey); err != nil {
			return nil, err
		}
	} else if !strings.Contains(string(chain), "PRIVATE KEY") {
		return nil, invalid(chainKey, "needs the certificate's private key: set ssl.key.location")
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, invalid(chainKey, "%s", strings.TrimPrefix(err.Error(), "tls: "))
	}
	return []tls.Certificate{pair}, nil
}

func (p properties) encodedBlocks(key string) (text []byte, err error) {
	blocks, err := p.blocks(key)
	for _, block := range blocks {
		text = append(text, pem.EncodeToMemory(block)...)
	}
	return text, err
}

// parseVerification applies the properties that turn checks of the broker's certificate off.
func (c *Config) parseVerification(p properties) error {
	const verifyKey = "enable.ssl.certificate.verification"
	if text := p[verifyKey]; text != "" {
		verify, err := settings.ParseBool(text)
		if err != nil {
			return invalid(verifyKey, "must be true or false")
		}
		if !verify {
			c.TLS.InsecureSkipVerify = true
			c.warn(verifyKey, "certificates are not verified, so anyone on the network can pose as a broker")
			return nil
		}
	}
	switch algorithm, given := p[hostCheckKey]; {
	case !given, strings.EqualFold(algorithm, "https"):
	case algorithm == "", strings.EqualFold(algorithm, "none"):
		// Package tls verifies either both the chain and the host name, or neither.
		c.TLS.InsecureSkipVerify, c.TLS.VerifyConnection = true, verifyChain(c.TLS.RootCAs)
		c.warn(hostCheckKey, "host names are not verified, so anyone with a certificate from a trusted CA can pose as a broker")
	default:
		return invalid(hostCheckKey, "must be https, or else none or empty to skip the check of the host name")
	}
	return nil
}

func verifyChain(roots *x509.CertPool) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
		for _, certificate := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(certificate)
		}
		if _, err := state.PeerCertificates[0].Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
		}
		return nil
	}
}

// blocks returns the PEM blocks in the file that the property key names, or else in its value.
func (p properties) blocks(key string) (blocks []*pem.Block, err error) {
	switch info, statErr := os.Stat(p[key]); {
	case !NamesFile(key, p[key]):
		blocks, err = parsePEM(p[key])
	case statErr == nil && info.IsDir() && strings.HasSuffix(key, ".ca.location"):
		blocks, err = readPEMDirectory(p[key])
	default:
		blocks, err = readPEMFile(p[key])
	}
	if err != nil {
		return nil, invalid(key, "%v", err)
	}
	return blocks, nil
}

// readPEMDirectory reads a directory of certificates as OpenSSL keeps it, which has other files too.
func readPEMDirectory(dir string) (all []*pem.Block, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			blocks, _ := readPEMFile(path)
			all = append(all, blocks...)
		}
	}
	return all, err
}

// readPEMFile also takes a certificate in DER, and explains how to convert Java's key stores.
func readPEMFile(path string) ([]*pem.Block, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, err
	}
	switch _, notDER := x509.ParseCertificate(data); {
	case notDER == nil:
		return []*pem.Block{{Type: "CERTIFICATE", Bytes: data}}, nil
	case bytes.HasPrefix(data, []byte{0xFE, 0xED, 0xFE, 0xED}):
		return nil, fmt.Errorf("%s is a JKS store, but PEM is needed: convert it with `keytool -importkeystore -srckeystore %[1]s "+
			"-destkeystore store.p12 -deststoretype PKCS12 && openssl pkcs12 -in store.p12 -nodes -out store.pem`", path)
	case len(data) > 1 && data[0] == 0x30 && data[1] >= 0x80: // a long ASN.1 sequence
		return nil, fmt.Errorf("%s looks like a PKCS12 store, but PEM is needed: convert it with `openssl pkcs12 -in %[1]s -nodes -out store.pem`", path)
	}
	if data, err = textfile.Decode(data); err != nil {
		return nil, err
	}
	return parsePEM(string(data))
}

var errEncryptedKey = errors.New("the private key is encrypted, which is not supported: decrypt it with `openssl pkey -in FILE -out key.pem`")

// parsePEM parses PEM with any whitespace, because a value that is continued over several lines of a
// properties file loses its line breaks.
func parsePEM(text string) (blocks []*pem.Block, err error) {
	for _, part := range strings.Split(text, "-----BEGIN ")[1:] {
		label, rest, _ := strings.Cut(part, "-----")
		body, _, ended := strings.Cut(rest, "-----END ")
		if strings.HasPrefix(label, "ENCRYPTED") || strings.Contains(body, "Proc-Type:") {
			return nil, errEncryptedKey
		}
		der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(body), ""))
		if err != nil || !ended {
			return nil, fmt.Errorf("PEM block %d is incomplete or not valid base64", len(blocks)+1)
		}
		blocks = append(blocks, &pem.Block{Type: label, Bytes: der})
	}
	if len(blocks) == 0 {
		return nil, errors.New("expected PEM, which has a line that starts with -----BEGIN")
	}
	return blocks, nil
}
