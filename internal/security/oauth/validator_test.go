package oauth_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

func open(t testing.TB, cfg oauth.Config) *oauth.Validator {
	t.Helper()
	v, err := oauth.New(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(v.Close)
	return v
}

// logLines receives each log line.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// openAndFetch returns a Validator whose first fetch has ended, and the line that it logged.
func openAndFetch(t *testing.T, cfg oauth.Config) (*oauth.Validator, string) {
	lines := make(logLines, 100)
	cfg.Logger = slog.New(slog.NewTextHandler(lines, nil))
	return open(t, cfg), <-lines
}

func TestValidate(t *testing.T) {
	now := time.Unix(2_000_000_000, 0)
	expiry := now.Add(time.Hour)
	issuer := testissuer.New(t)
	cfg := issuer.Config()
	cfg.Now = func() time.Time { return now }
	v, _ := openAndFetch(t, cfg)

	with := func(claim string, value any) string {
		claims := testissuer.Claims("app", expiry)
		if claims[claim] = value; value == nil {
			delete(claims, claim)
		}
		return issuer.Sign(claims)
	}
	encode := func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }
	good := issuer.Token("app", expiry)
	parts, admin := strings.Split(good, "."), strings.Split(issuer.Token("admin", expiry), ".")
	hmac, unknown, unnamed := testissuer.New(t), testissuer.New(t), *issuer
	hmac.Key.Key, hmac.Key.Algorithm = testissuer.JWKS(issuer), "HS256"
	unknown.Key.KeyID, unnamed.Key.KeyID = "key-2", ""

	for name, c := range map[string]struct {
		token string
		want  error
	}{
		"valid":               {good, nil},
		"one of audiences":    {with("aud", []string{"other", testissuer.Audience}), nil},
		"issuer's clock fast": {with("nbf", now.Unix()+30), nil},
		"no key ID":           {unnamed.Token("app", expiry), nil},
		"expired":             {with("exp", now.Unix()), oauth.ErrExpired},
		"no expiry":           {with("exp", nil), oauth.ErrNoExpiry},
		"expiry as text":      {with("exp", "never"), oauth.ErrMalformed},
		"not valid yet":       {with("nbf", now.Unix()+31), oauth.ErrNotYetValid},
		"other issuer":        {with("iss", testissuer.Name+"/"), oauth.ErrIssuer},
		"no issuer":           {with("iss", nil), oauth.ErrIssuer},
		"other audience":      {with("aud", "other"), oauth.ErrAudience},
		"no audience":         {with("aud", nil), oauth.ErrAudience},
		"no subject":          {with("sub", nil), oauth.ErrSubject},
		"long subject":        {with("sub", strings.Repeat("a", 256)), oauth.ErrSubject},
		"newline in subject":  {with("sub", "a\nb"), oauth.ErrSubject},
		"invalid UTF-8":       {with("sub", "a\xff"), oauth.ErrSubject},
		"algorithm none":      {encode(`{"alg":"none","kid":"key-1"}`) + "." + parts[1] + ".", oauth.ErrAlgorithm},
		"HMAC":                {hmac.Token("app", expiry), oauth.ErrAlgorithm},
		"other key":           {testissuer.New(t).Token("app", expiry), oauth.ErrSignature},
		"unknown key":         {unknown.Token("app", expiry), oauth.ErrUnknownKey},
		"changed claims":      {parts[0] + "." + admin[1] + "." + parts[2], oauth.ErrSignature},
		"no signature":        {parts[0] + "." + parts[1] + ".", oauth.ErrSignature},
		"empty":               {"", oauth.ErrMalformed},
		"opaque":              {"2YotnFZFEjr1zCsicMWpAA", oauth.ErrMalformed},
		"too large":           {with("groups", strings.Repeat("g", oauth.TokenBytesMax)), oauth.ErrTooLarge},
	} {
		want := oauth.Identity{}
		if c.want == nil {
			want = oauth.Identity{Subject: "app", Expiry: expiry}
		}
		if got, err := v.Validate(t.Context(), c.token); err != c.want || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: Validate = %v, %v; want %v, %v", name, got, err, want, c.want)
		}
	}
}

func TestIssueTimeDecidesWhetherAnUnknownKeyIsFinal(t *testing.T) {
	fetched := time.Unix(2_000_000_000, 0)
	var elapsed atomic.Int64
	cfg := testissuer.New(t).Config()
	cfg.Now = func() time.Time { return fetched.Add(time.Duration(elapsed.Load())) }
	v, _ := openAndFetch(t, cfg)
	v.Close() // no more fetches
	elapsed.Store(int64(time.Minute))
	unknown := testissuer.New(t)
	unknown.Key.KeyID = "key-2"
	for issued, want := range map[any]error{
		fetched.Unix() - 1: oauth.ErrUnknownKey, fetched.Unix(): oauth.ErrNoKeys, nil: oauth.ErrNoKeys,
	} {
		claims := testissuer.Claims("app", fetched.Add(time.Hour))
		if claims["iat"] = issued; issued == nil {
			delete(claims, "iat")
		}
		if _, err := v.Validate(t.Context(), unknown.Sign(claims)); err != want {
			t.Errorf("issued at %v: %v, want %v", issued, err, want)
		}
	}
}

func TestKeyTypes(t *testing.T) {
	_, edKey, _ := ed25519.GenerateKey(rand.Reader)
	strong, _ := rsa.GenerateKey(rand.Reader, 2048)
	weak, _ := rsa.GenerateKey(rand.Reader, 1024)
	cases := []struct {
		key      jose.JSONWebKey
		signWith string
		want     error
	}{
		{jose.JSONWebKey{Key: edKey}, "EdDSA", nil},
		{jose.JSONWebKey{Key: strong}, "RS256", nil},
		{jose.JSONWebKey{Key: strong, Algorithm: "PS512"}, "PS512", nil},
		{jose.JSONWebKey{Key: strong, Algorithm: "PS512"}, "RS256", oauth.ErrSignature},
		{jose.JSONWebKey{Key: strong, Use: "enc"}, "RS256", oauth.ErrUnknownKey},
		{jose.JSONWebKey{Key: weak}, "RS256", oauth.ErrUnknownKey},
	}
	var issuers []*testissuer.Issuer
	for i, c := range cases {
		issuers = append(issuers, testissuer.New(t))
		issuers[i].Key = c.key
		issuers[i].Key.KeyID = fmt.Sprint(i)
	}
	cfg := issuers[0].FileConfig()
	now := time.Now()
	cfg.SubjectClaim, cfg.Now = "client_id", func() time.Time { return now }
	write(t, cfg.JWKS, "\uFEFF"+strings.Replace(string(testissuer.JWKS(issuers...)), "[", `[{"kty":"future"},`+"\r\n", 1))
	v := open(t, cfg)
	for i, c := range cases {
		claims := testissuer.Claims("unused", now.Add(time.Hour))
		claims["client_id"], issuers[i].Key.Algorithm = "app", c.signWith
		if id, err := v.Validate(t.Context(), issuers[i].Sign(claims)); err != c.want || err == nil && id.Subject != "app" {
			t.Errorf("key %d: Validate = %v, %v; want error %v", i, id, err, c.want)
		}
	}
}

func TestAudienceIsUnverifiedOnlyIfNoneIsExpected(t *testing.T) {
	issuer := testissuer.New(t)
	for expected, want := range map[string]error{"": nil, testissuer.Audience: oauth.ErrAudience} {
		cfg := issuer.FileConfig()
		cfg.Audience, cfg.AllowUnverifiedAudience = expected, true
		claims := testissuer.Claims("app", time.Now().Add(time.Hour))
		claims["aud"] = "another"
		other := issuer.Sign(claims)
		delete(claims, "aud")
		for _, token := range []string{other, issuer.Sign(claims)} {
			if _, err := open(t, cfg).Validate(t.Context(), token); err != want {
				t.Errorf("expected audience %q: Validate = %v, want %v", expected, err, want)
			}
		}
	}
}

func write(t *testing.T, path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	issuer := testissuer.New(t)
	online := issuer.Config()
	content := func(text string) func(*oauth.Config) { return func(c *oauth.Config) { write(t, c.JWKS, text) } }
	for want, change := range map[string]func(*oauth.Config){
		"URL or file is required": func(c *oauth.Config) { c.JWKS = "" },
		"issuer is required":      func(c *oauth.Config) { c.Issuer = "" },
		"audience is required":    func(c *oauth.Config) { c.Audience = "" },
		"must not contain a user": func(c *oauth.Config) { c.JWKS = strings.Replace(online.JWKS, "//", "//u:p@", 1) },
		"must be an https:// URL": func(c *oauth.Config) { c.JWKS = strings.Replace(online.JWKS, "https", "http", 1) },
		"no such file":            func(c *oauth.Config) { c.JWKS += ".missing" },
		"needs an https URL":      func(c *oauth.Config) { c.CAFile = online.CAFile },
		"expected PEM":            func(c *oauth.Config) { c.JWKS, c.CAFile = online.JWKS, c.JWKS },
		"invalid JSON at byte":    content("-----BEGIN PUBLIC KEY-----"),
		`expected {"keys"`:        content(`{"jwks_uri":"x"}`),
		"no key for signatures":   content(`{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}`),
		"key 1: RSA key has 17":   content(`{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}`),
		"above the limit of 256":  content(`{"keys":[` + strings.Repeat("{},", 256) + "{}]}"),
	} {
		cfg := issuer.FileConfig()
		change(&cfg)
		if _, err := oauth.New(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New = %v, want an error with %q", err, want)
		}
	}
}

func TestUnusableEndpointGivesNoKeys(t *testing.T) {
	issuer := testissuer.New(t)
	keys := func(w http.ResponseWriter, _ *http.Request) { w.Write(testissuer.JWKS(issuer)) }
	plain := httptest.NewServer(http.HandlerFunc(keys))
	defer plain.Close()
	untrusted := issuer.Config()
	untrusted.CAFile = ""
	for want, cfg := range map[string]oauth.Config{
		"x509":             untrusted,
		"without https":    issuer.Serve(http.RedirectHandler(plain.URL, http.StatusFound).ServeHTTP),
		"than 5 redirects": issuer.Serve(http.RedirectHandler("/again", http.StatusFound).ServeHTTP),
		"HTTP status 503": issuer.Serve(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusServiceUnavailable)
			keys(w, r)
		}),
		"above the limit": issuer.Serve(func(w http.ResponseWriter, _ *http.Request) {
			for err := error(nil); err == nil; {
				_, err = w.Write(bytes.Repeat([]byte(" "), 1<<16))
			}
		}),
	} {
		cfg.JWKS += "?key=hunter2"
		v, line := openAndFetch(t, cfg)
		if !strings.Contains(line, want) || strings.Contains(line, "hunter2") {
			t.Errorf("logged %s, want %q and not the URL's query", line, want)
		}
		if _, err := v.Validate(t.Context(), issuer.Token("app", time.Now().Add(time.Hour))); err != oauth.ErrNoKeys {
			t.Errorf("%s: Validate = %v, want %v", want, err, oauth.ErrNoKeys)
		}
	}
}

// FuzzValidate checks that only the signed header and claims are ever accepted.
func FuzzValidate(f *testing.F) {
	issuer := testissuer.New(f)
	v := open(f, issuer.FileConfig())
	token := issuer.Token("app", time.Now().Add(24*time.Hour))
	f.Add(token)
	f.Add("e30.e30.")
	f.Fuzz(func(t *testing.T, token string) {
		if id, err := v.Validate(t.Context(), token); err == nil && id.Subject != "app" {
			t.Errorf("accepted %q as %q", token, id.Subject)
		}
	})
}
