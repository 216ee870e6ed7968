package clientsecurity

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/keystore"
)

// systemRoots is librdkafka's value of ssl.ca.location for the operating system's certificates.
const systemRoots = "probe"

// parseTLS sets c.TLS. A file that Java and librdkafka share may name a store for each, and
// librdkafka's comes first.
func (c *Config) parseTLS(p properties) (err error) {
	c.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.TLS.RootCAs, err = c.roots(p, "ssl.ca.location", "ssl.ca.pem", "ssl.truststore.location", "ssl.truststore.certificates"); err != nil {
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
func (c *Config) roots(p properties, keys ...string) (*x509.CertPool, error) {
	key := p.first(keys...)
	if key == "" || p[key] == systemRoots {
		return nil, nil
	}
	if info, err := os.Stat(p[key]); err == nil && info.IsDir() && strings.HasSuffix(key, ".ca.location") {
		return directoryRoots(key, p[key])
	}
	file, err := p.decode(key, "ssl.truststore.password")
	if err != nil {
		return nil, err
	}
	cas, skipped, err := file.CAs(keystore.Servers)
	if err != nil {
		return nil, invalid(key, "%v", err)
	}
	for _, err := range skipped {
		c.warn(key, "skipped "+err.Error())
	}
	return keystore.Pool(cas), nil
}

// directoryRoots reads a directory of certificates as OpenSSL keeps it, which has other files too.
func directoryRoots(key, dir string) (*x509.CertPool, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, invalid(key, "%v", err)
	}
	var all []*x509.Certificate
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue
		}
		if file, err := (properties{key: path}).decode(key, ""); err == nil && !file.IsStore {
			cas, _, _ := file.CAs(keystore.Servers)
			all = append(all, cas...)
		}
	}
	if len(all) == 0 {
		return nil, invalid(key, "contains no certificate")
	}
	return keystore.Pool(all), nil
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
	storePassword := cmp.Or(p.first("ssl.keystore.password", "ssl.key.password"), "ssl.keystore.password")
	chain, err := p.decode(chainKey, storePassword)
	keyFile := chain
	if err == nil && keyKey != "" {
		keyFile, err = p.decode(keyKey, storePassword)
	}
	if err != nil {
		return nil, err
	}
	key, err := keyFile.Key(secret.New(cmp.Or(p["ssl.key.password"], p[storePassword])))
	switch {
	case errors.Is(err, keystore.ErrNoKey) && keyKey == "":
		return nil, invalid(chainKey, "needs the certificate's private key: set ssl.key.location")
	case err != nil:
		return nil, decodeError(cmp.Or(keyKey, chainKey), "ssl.key.password", err)
	}
	pair, err := chain.Pair(key)
	if err != nil {
		return nil, invalid(chainKey, "%v", err)
	}
	return []tls.Certificate{*pair}, nil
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

// decode parses the file that the property key names, or else its value.
func (p properties) decode(key, passwordKey string) (file *keystore.File, err error) {
	data := []byte(p[key])
	if NamesFile(key, p[key]) {
		data, err = readFile(p[key])
	}
	if err == nil {
		file, err = keystore.Decode(data, secret.New(p[passwordKey]))
	}
	if err != nil {
		return nil, decodeError(key, passwordKey, err)
	}
	return file, nil
}

func decodeError(key, passwordKey string, err error) error {
	if errors.Is(err, keystore.ErrPassword) {
		return invalid(key, "%v: check %s", err, passwordKey)
	}
	return invalid(key, "%v", err)
}
