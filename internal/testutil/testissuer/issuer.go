// Package testissuer is an OAuth token issuer for tests, with a JWKS endpoint on loopback.
package testissuer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/oncemq/oncemq/internal/security/oauth"
)

// The issuer and audience of all tokens.
const (
	Name     = "https://issuer.test"
	Audience = "oncemq"
)

// Issuer signs tokens with one ECDSA key. All Issuers use the same key ID, so the token of one is a
// forgery to another.
type Issuer struct {
	t testing.TB
	// Key is the private key.
	Key jose.JSONWebKey
}

// New returns an Issuer with a new key.
func New(t testing.TB) *Issuer {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return &Issuer{t, jose.JSONWebKey{Key: key, KeyID: "key-1", Algorithm: string(jose.ES256), Use: "sig"}}
}

// JWKS returns the key set with the public keys of the issuers.
func JWKS(issuers ...*Issuer) []byte {
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	for _, i := range issuers {
		set.Keys = append(set.Keys, i.Key.Public())
	}
	data, err := json.Marshal(set)
	if err != nil {
		panic(err)
	}
	return data
}

// Config serves the key set over HTTPS until the test ends, and returns a Config that trusts it.
func (i *Issuer) Config() oauth.Config {
	return i.Serve(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(JWKS(i)) })
}

// Serve is like Config with another endpoint.
func (i *Issuer) Serve(endpoint http.HandlerFunc) oauth.Config {
	server := httptest.NewTLSServer(endpoint)
	i.t.Cleanup(server.Close)
	ca := i.write("ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	return oauth.Config{JWKS: server.URL + "/jwks", CAFile: ca, Issuer: Name, Audience: Audience}
}

// FileConfig writes the key set to a file, and returns a Config that trusts it.
func (i *Issuer) FileConfig() oauth.Config {
	return oauth.Config{JWKS: i.write("jwks.json", JWKS(i)), Issuer: Name, Audience: Audience}
}

func (i *Issuer) write(name string, data []byte) string {
	path := filepath.Join(i.t.TempDir(), name)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		i.t.Fatal(err)
	}
	return path
}

// Claims returns the claims of a valid token. The expiry is rounded down to a second.
func Claims(subject string, expiry time.Time) map[string]any {
	return map[string]any{"iss": Name, "aud": Audience, "sub": subject, "exp": expiry.Unix()}
}

// Token returns a signed token with Claims.
func (i *Issuer) Token(subject string, expiry time.Time) string {
	return i.Sign(Claims(subject, expiry))
}

// Sign returns a signed token with any claims. It may be called on any goroutine.
func (i *Issuer) Sign(claims map[string]any) string {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(i.Key.Algorithm), Key: i.Key}, nil)
	if err != nil {
		panic(err)
	}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		panic(err)
	}
	return token
}
