// Package clustersecret turns the secret that the nodes of a cluster share into their credentials
// for mutual TLS 1.3.
//
// Every node derives the same Ed25519 CA from a secret with HKDF, and issues itself a certificate
// for a random key. A certificate proves only that its holder knows the secret: it names no node.
// The first secret of a file signs, and all are trusted.
//
// Invariants:
//
//  1. No clock is read, so certificates never expire and a wrong clock does no harm.
//  2. Sessions are not resumed, so a removed secret admits nobody.
//  3. No error contains any part of a secret.
package clustersecret

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// derivationLabel is part of the peer protocol: nodes with different labels cannot connect.
const derivationLabel = "oncemq peer CA v1"

// ID identifies a secret without revealing it. It is the public key of the secret's CA.
type ID [ed25519.PublicKeySize]byte

// fingerprintBytes is the length of an ID's short form before its encoding in hex.
const fingerprintBytes = 4

// String returns a short form for messages.
func (id ID) String() string {
	sum := sha256.Sum256(id[:])
	return hex.EncodeToString(sum[:fingerprintBytes])
}

// Keys are a node's credentials from one version of a secret file. They are immutable.
type Keys struct {
	ids []ID
	// own is a function so that printing Keys shows no private key.
	own func() (*tls.Certificate, error)
}

// Read parses a secret file, and issues a certificate with its first secret.
func Read(file, random io.Reader) (*Keys, error) {
	secrets, err := parse(file)
	if err != nil {
		return nil, err
	}
	k := new(Keys)
	for i, s := range secrets {
		seed, err := hkdf.Key(sha256.New, s[:], nil, derivationLabel, ed25519.SeedSize)
		if err != nil {
			return nil, err
		}
		ca := ed25519.NewKeyFromSeed(seed)
		k.ids = append(k.ids, ID(ca.Public().(ed25519.PublicKey)))
		if i == 0 {
			cert, err := issue(ca, k.ids[0], random)
			if err != nil {
				return nil, fmt.Errorf("issue certificate: %w", err)
			}
			k.own = func() (*tls.Certificate, error) { return cert, nil }
		}
	}
	return k, nil
}

// issue returns a certificate for a new key. Its issuer is the short form of id.
func issue(ca ed25519.PrivateKey, id ID, random io.Reader) (*tls.Certificate, error) {
	public, private, err := ed25519.GenerateKey(random)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(random, &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(public[:16]),
		Subject:      pkix.Name{CommonName: "oncemq node"},
		NotBefore:    time.Unix(0, 0),
		NotAfter:     time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // no expiry, by RFC 5280
		KeyUsage:     x509.KeyUsageDigitalSignature,
	}, &x509.Certificate{Subject: pkix.Name{CommonName: id.String()}}, public, ca)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}, err
}

// IDs returns the trusted secrets, starting with the one that signs.
func (k *Keys) IDs() []ID { return slices.Clone(k.ids) }

// Signer returns the secret that has signed this node's certificate.
func (k *Keys) Signer() ID { return k.ids[0] }

// Trusts reports whether a secret is in the file.
func (k *Keys) Trusts(id ID) bool { return slices.Contains(k.ids, id) }

// ErrUntrusted is wrapped by the error of a handshake with a peer that has another secret.
var ErrUntrusted = errors.New("wrong cluster secret")

// Config returns the configuration for one handshake, as client or server. It stores the secret
// that has signed the peer's certificate in peer, which is proven once the handshake has succeeded.
func (k *Keys) Config(peer *ID) *tls.Config {
	return &tls.Config{
		MinVersion:           tls.VersionTLS13,
		GetCertificate:       func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return k.own() },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return k.own() },
		// VerifyConnection replaces the standard verification, which needs a host name and a clock.
		InsecureSkipVerify: true,
		ClientAuth:         tls.RequireAnyClientCert,
		VerifyConnection: func(state tls.ConnectionState) (err error) {
			*peer, err = k.verify(state.PeerCertificates[0])
			return err
		},
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}
}

// verify returns the secret that has signed a certificate.
func (k *Keys) verify(cert *x509.Certificate) (ID, error) {
	names := make([]string, len(k.ids))
	for i, id := range k.ids {
		if ed25519.Verify(id[:], cert.RawTBSCertificate, cert.Signature) {
			return id, nil
		}
		names[i] = id.String()
	}
	claimed, err := hex.DecodeString(cert.Issuer.CommonName)
	if err != nil || len(claimed) != fingerprintBytes {
		return ID{}, fmt.Errorf("%w: the peer's certificate is not that of a OnceMQ node", ErrUntrusted)
	}
	return ID{}, fmt.Errorf("%w: the peer uses secret %x, but this node trusts only %s", ErrUntrusted, claimed, strings.Join(names, ", "))
}

const (
	secretBytes = 32
	// SecretsMax limits the secrets of a file. A rotation needs two.
	SecretsMax = 8
)

// Generate returns a new secret, as a line of a file without its line ending.
func Generate(random io.Reader) (secret.Value, error) {
	key := make([]byte, secretBytes)
	if _, err := io.ReadFull(random, key); err != nil {
		return secret.Value{}, err
	}
	return secret.New(hex.EncodeToString(key)), nil
}

// parse returns the distinct secrets of a file in order. Each line holds one, is blank, or is a
// comment that starts with #.
func parse(file io.Reader) (secrets [][secretBytes]byte, _ error) {
	lines, err := secret.ReadLines(file)
	if err != nil {
		return nil, err
	}
	count := 0
	for _, line := range lines {
		text := strings.TrimSpace(line.Reveal())
		if text == "" || text[0] == '#' {
			continue
		}
		count++
		key, ok := decode(text)
		if !ok {
			return nil, fmt.Errorf("secret %d is not 256 bits in hex or base64, alone on its line; create one with `oncemq secret new`", count)
		}
		if !slices.Contains(secrets, key) {
			secrets = append(secrets, key)
		}
	}
	switch {
	case len(secrets) == 0:
		return nil, errors.New("file has no secret; create one with `oncemq secret new`")
	case len(secrets) > SecretsMax:
		return nil, fmt.Errorf("file has %d secrets, at most %d are allowed", len(secrets), SecretsMax)
	}
	return secrets, nil
}

// decode accepts what `openssl rand` and secret managers produce for 32 bytes. A password is
// rejected, because anyone who reaches the peer port could test guesses offline.
func decode(text string) (_ [secretBytes]byte, ok bool) {
	key, err := hex.DecodeString(text)
	if strings.Trim(text, "0123456789abcdefABCDEF") != "" { // hex that was cut short is not base64
		key, err = base64.RawStdEncoding.DecodeString(strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimSuffix(text, "=")))
	}
	if err != nil || len(key) != secretBytes {
		return [secretBytes]byte{}, false
	}
	return [secretBytes]byte(key), true
}
