package oauth_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

var testFlow = oauth.Flow{RedirectURI: "https://console.test/", State: "state", Nonce: "nonce", Verifier: strings.Repeat("v", 43)}

// provider is an OpenID Connect provider that accepts every code. A test changes its maps before the
// first request.
type provider struct {
	config            oauth.Config
	discovery, claims map[string]any
	// status, if set, makes the token endpoint fail with the error invalid_grant.
	status        int
	tokenRequests chan *http.Request
}

func startProvider(t *testing.T) *provider {
	issuer := testissuer.New(t)
	p := &provider{tokenRequests: make(chan *http.Request, 4)}
	p.config = issuer.Serve(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")

		var body any = p.discovery
		switch r.URL.Path {
		case "/jwks":
			body = json.RawMessage(testissuer.JWKS(issuer))
		case "/token":
			_ = r.ParseForm() // a test finds the fields missing
			p.tokenRequests <- r.Clone(t.Context())
			body = map[string]string{"access_token": "a", "refresh_token": "r", "id_token": issuer.Sign(p.claims)}
			if p.status != 0 {
				w.WriteHeader(p.status)
				body = map[string]string{"error": "invalid_grant"}
			}
		}
		_ = json.NewEncoder(w).Encode(body) // the client may have gone
	})

	base := strings.TrimSuffix(p.config.JWKS, "/jwks")
	p.config.Issuer = base
	p.config.GroupsClaim = "groups"
	p.discovery = map[string]any{
		"issuer": base, "authorization_endpoint": base + "/login", "token_endpoint": base + "/token", "jwks_uri": base + "/jwks",
		"id_token_signing_alg_values_supported": []string{"ES256"},
	}
	p.claims = map[string]any{
		"iss": base, "aud": "console", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix(), "nonce": testFlow.Nonce, "groups": []string{"support"},
	}
	return p
}

func (p *provider) signOn(t *testing.T, clientSecret string) *oauth.SignOn {
	t.Helper()
	s, err := oauth.NewSignOn(p.config, oauth.Client{ID: "console", Secret: secret.New(clientSecret), Scopes: []string{"openid", "groups"}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestLoginPageGetsTheChallengeButNotTheVerifier(t *testing.T) {
	location, err := startProvider(t).signOn(t, "").Begin(t.Context(), testFlow)
	if err != nil {
		t.Fatal(err)
	}
	page, err := url.Parse(location)
	if err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]string{
		"state": testFlow.State, "nonce": testFlow.Nonce, "redirect_uri": testFlow.RedirectURI, "scope": "openid groups", "code_challenge_method": "S256",
	} {
		if got := page.Query().Get(name); got != want {
			t.Errorf("%s = %q, want %q", name, got, want)
		}
	}
	if strings.Contains(location, testFlow.Verifier) {
		t.Errorf("%s has the verifier", location)
	}
}

func TestClientAuthenticatesAsItsProviderExpects(t *testing.T) {
	for name, c := range map[string]struct {
		secret, method  string
		basic, inParams string
	}{
		"public client": {method: "client_secret_basic", inParams: "console:"},
		"basic":         {secret: "s", method: "client_secret_basic", basic: "console:s"},
		"only post":     {secret: "s", method: "client_secret_post", inParams: "console:s"},
	} {
		t.Run(name, func(t *testing.T) {
			p := startProvider(t)
			p.discovery["token_endpoint_auth_methods_supported"] = []string{c.method}
			grant, err := p.signOn(t, c.secret).Finish(t.Context(), testFlow, "code")
			if err != nil || grant.Subject != "ann" || !slices.Equal(grant.Groups, []string{"support"}) || grant.RefreshToken.Reveal() != "r" {
				t.Fatalf("Finish = %v, %v; want ann of the group support", grant, err)
			}

			r := <-p.tokenRequests
			var basic, inParams string
			if user, password, ok := r.BasicAuth(); ok {
				basic = user + ":" + password
			}
			if r.PostForm.Has("client_id") {
				inParams = r.PostForm.Get("client_id") + ":" + r.PostForm.Get("client_secret")
			}
			if basic != c.basic || inParams != c.inParams || r.PostForm.Get("code_verifier") != testFlow.Verifier {
				t.Errorf("Basic login %q and form %v, want %q, %q and the verifier", basic, r.PostForm, c.basic, c.inParams)
			}
		})
	}
}

func TestSignOnRejectsInvalidResponses(t *testing.T) {
	var unencrypted atomic.Int32
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { unencrypted.Add(1) }))
	defer plain.Close()

	for name, c := range map[string]struct {
		change    func(*provider)
		want      string
		retriable bool
	}{
		"wrong nonce":         {func(p *provider) { p.claims["nonce"] = "other" }, "another login", false},
		"no nonce":            {func(p *provider) { delete(p.claims, "nonce") }, "another login", false},
		"wrong audience":      {func(p *provider) { p.claims["aud"] = testissuer.Audience }, "audience", false},
		"expired":             {func(p *provider) { p.claims["exp"] = 1 }, "expired", false},
		"large ID token":      {func(p *provider) { p.claims["note"] = strings.Repeat("x", oauth.TokenBytesMax) }, "32 KiB", false},
		"rejected code":       {func(p *provider) { p.status = http.StatusBadRequest }, "invalid_grant", false},
		"overload":            {func(p *provider) { p.status = http.StatusServiceUnavailable }, "503", true},
		"large response":      {func(p *provider) { p.discovery["note"] = strings.Repeat("x", 1<<20) }, "too large", true},
		"http login page":     {func(p *provider) { p.discovery["authorization_endpoint"] = plain.URL }, "https://", false},
		"http token endpoint": {func(p *provider) { p.discovery["token_endpoint"] = plain.URL }, "https://", true},
		"http key set":        {func(p *provider) { p.discovery["jwks_uri"] = plain.URL }, "https://", true},
	} {
		p := startProvider(t)
		c.change(p)
		_, err := p.signOn(t, "s").Finish(t.Context(), testFlow, "code")
		if err == nil || !strings.Contains(err.Error(), c.want) || errors.Is(err, oauth.ErrUnavailable) != c.retriable {
			t.Errorf("%s: error = %v, want %q with retriable = %t", name, err, c.want, c.retriable)
		}
	}
	if n := unencrypted.Load(); n > 0 {
		t.Errorf("%d requests without TLS, want none", n)
	}
}

// A provider may accept a refresh token only once, so a renewal that cannot succeed must not send it.
func TestUnreadableKeysDoNotUseUpRefreshToken(t *testing.T) {
	p := startProvider(t)
	p.discovery["jwks_uri"] = p.config.Issuer + "/no-keys"
	_, err := p.signOn(t, "s").Renew(t.Context(), secret.New("r"))
	if !errors.Is(err, oauth.ErrUnavailable) || len(p.tokenRequests) > 0 {
		t.Errorf("error = %v after %d token requests, want %v after none", err, len(p.tokenRequests), oauth.ErrUnavailable)
	}
}
