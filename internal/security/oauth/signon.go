package oauth

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/secret"
)

const (
	// SignOnTimeout is the time that a provider gets for one step of a SignOn.
	SignOnTimeout = 8 * time.Second
	// responseBytesMax limits each response of a provider to a SignOn.
	responseBytesMax = 1 << 20
)

// ErrUnavailable means that a provider has not decided, so that a later attempt may succeed.
var ErrUnavailable = errors.New("the identity provider is unavailable")

// Client is the console's registration at an OpenID Connect provider.
type Client struct {
	ID string
	// Secret is empty for a public client.
	Secret secret.Value
	// Scopes are requested besides openid.
	Scopes []string
}

// SignOn logs people in by OpenID Connect's authorization code flow with PKCE. It is safe for
// concurrent use.
//
// Each step reads the provider's configuration and keys anew. Logins are rare, and so a SignOn has no
// state that an outage or a rotation of keys could leave stale. The caller limits the time of a step.
type SignOn struct {
	config Config
	client Client
	http   *http.Client
}

// NewSignOn returns a SignOn for the issuer of cfg, whose identities have the claims that cfg names.
// It contacts no server.
func NewSignOn(cfg Config, client Client) (*SignOn, error) {
	if !isHTTPS(cfg.Issuer) {
		return nil, errors.New("single sign-on needs an https:// URL as oauth-issuer")
	}

	cfg = cfg.withDefaults()
	httpClient, err := newHTTPClient(cfg)
	if err != nil {
		return nil, err
	}
	httpClient.Transport = boundedTransport{httpClient.Transport}
	return &SignOn{config: cfg, client: client, http: httpClient}, nil
}

// Flow is what ties the end of a login to its beginning. State, Nonce and Verifier must be random,
// and only the browser that has begun the login may know the Verifier.
type Flow struct {
	RedirectURI string `json:"redirect_uri"`
	State       string `json:"state"`
	Nonce       string `json:"nonce"`
	// Verifier is PKCE's code verifier, with 43 to 128 letters and digits.
	Verifier string `json:"verifier"`
}

// Grant is the result of a login or of its renewal.
type Grant struct {
	Identity
	// RefreshToken is empty if the provider allows no renewal.
	RefreshToken secret.Value
}

// Begin returns the URL of the provider's login page for a flow.
func (s *SignOn) Begin(ctx context.Context, flow Flow) (string, error) {
	_, config, err := s.discover(oidc.ClientContext(ctx, s.http))
	if err != nil {
		return "", err
	}

	config.RedirectURL = flow.RedirectURI
	return config.AuthCodeURL(flow.State, oidc.Nonce(flow.Nonce), oauth2.S256ChallengeOption(flow.Verifier)), nil
}

// Finish redeems the code with which the provider has sent the browser back. The caller has compared
// the state that came with it.
func (s *SignOn) Finish(ctx context.Context, flow Flow, code string) (Grant, error) {
	grant, nonce, err := s.obtain(ctx, func(ctx context.Context, config *oauth2.Config) (*oauth2.Token, error) {
		config.RedirectURL = flow.RedirectURI
		return config.Exchange(ctx, code, oauth2.VerifierOption(flow.Verifier))
	})
	if err == nil && (nonce != flow.Nonce || nonce == "") {
		return Grant{}, errors.New("the ID token belongs to another login")
	}
	return grant, err
}

// Renew returns a grant with the user's current claims.
func (s *SignOn) Renew(ctx context.Context, refreshToken secret.Value) (Grant, error) {
	grant, _, err := s.obtain(ctx, func(ctx context.Context, config *oauth2.Config) (*oauth2.Token, error) {
		return config.TokenSource(ctx, &oauth2.Token{RefreshToken: refreshToken.Reveal()}).Token()
	})
	return grant, err
}

// obtain gets tokens through request, and returns the grant and the nonce of their verified ID token.
func (s *SignOn) obtain(ctx context.Context, request func(context.Context, *oauth2.Config) (*oauth2.Token, error)) (Grant, string, error) {
	ctx = oidc.ClientContext(ctx, s.http)
	provider, config, err := s.discover(ctx)
	if err != nil {
		return Grant{}, "", err
	}

	// The keys come first, because a failure to get them must not use up a code or a refresh token.
	verifier, err := s.newVerifier(ctx, provider)
	if err != nil {
		return Grant{}, "", fmt.Errorf("%w: read its keys: %s", ErrUnavailable, loglimit.Text(err.Error()))
	}
	tokens, err := request(ctx, config)
	if err != nil {
		return Grant{}, "", tokenError(err)
	}

	raw, _ := tokens.Extra("id_token").(string)
	if raw == "" {
		return Grant{}, "", errors.New("the identity provider has sent no ID token")
	}
	if len(raw) > TokenBytesMax || len(tokens.RefreshToken) > TokenBytesMax {
		return Grant{}, "", ErrTooLarge
	}
	idToken, err := verifier.Verify(ctx, raw)
	if err != nil {
		return Grant{}, "", fmt.Errorf("verify the ID token: %s", loglimit.Text(err.Error()))
	}

	var claims map[string]any
	if idToken.Claims(&claims) != nil {
		return Grant{}, "", ErrMalformed
	}
	identity, err := s.config.identity(claims, idToken.Expiry)
	return Grant{Identity: identity, RefreshToken: secret.New(tokens.RefreshToken)}, idToken.Nonce, err
}

// newVerifier returns a verifier of ID tokens with the provider's current keys.
func (s *SignOn) newVerifier(ctx context.Context, provider *oidc.Provider) (*oidc.IDTokenVerifier, error) {
	var published struct {
		JWKS string `json:"jwks_uri"`
	}
	if err := provider.Claims(&published); err != nil {
		return nil, err
	}
	body, err := get(ctx, s.http, published.JWKS)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	keys, _, err := readKeySet(body)
	if err != nil {
		return nil, err
	}

	var set oidc.StaticKeySet
	for _, key := range keys {
		set.PublicKeys = append(set.PublicKeys, key.Key)
	}
	config := &oidc.Config{ClientID: s.client.ID, Now: s.config.Now}
	for _, algorithm := range algorithms {
		config.SupportedSigningAlgs = append(config.SupportedSigningAlgs, string(algorithm))
	}
	return oidc.NewVerifier(s.config.Issuer, &set, config), nil
}

// tokenError describes a failed request for tokens without the response's body, which may have any
// content.
func tokenError(err error) error {
	response, ok := errors.AsType[*oauth2.RetrieveError](err)
	switch {
	case !ok:
		return fmt.Errorf("%w: %s", ErrUnavailable, loglimit.Text(err.Error()))
	case response.ErrorCode == "" || response.Response.StatusCode >= http.StatusTooManyRequests:
		return fmt.Errorf("%w: HTTP status %d", ErrUnavailable, response.Response.StatusCode)
	}
	return fmt.Errorf("the identity provider has rejected the login: %s", loglimit.Text(response.ErrorCode+" "+response.ErrorDescription))
}

func (s *SignOn) discover(ctx context.Context) (*oidc.Provider, *oauth2.Config, error) {
	provider, err := oidc.NewProvider(ctx, s.config.Issuer)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %s", ErrUnavailable, loglimit.Text(err.Error()))
	}
	endpoint := provider.Endpoint()
	if !isHTTPS(endpoint.AuthURL) {
		return nil, nil, errors.New("the identity provider's login page has no https:// URL")
	}

	// Without a style, package oauth2 would repeat a failed request in the other one, and report only
	// that the code is used up.
	var supported struct {
		Methods []string `json:"token_endpoint_auth_methods_supported"`
	}
	endpoint.AuthStyle = oauth2.AuthStyleInHeader
	if s.client.Secret.IsEmpty() || provider.Claims(&supported) == nil && slices.Contains(supported.Methods, "client_secret_post") &&
		!slices.Contains(supported.Methods, "client_secret_basic") {
		endpoint.AuthStyle = oauth2.AuthStyleInParams
	}

	scopes := slices.Concat([]string{oidc.ScopeOpenID}, slices.DeleteFunc(slices.Clone(s.client.Scopes), func(scope string) bool {
		return scope == oidc.ScopeOpenID
	}))
	return provider, &oauth2.Config{ClientID: s.client.ID, ClientSecret: s.client.Secret.Reveal(), Endpoint: endpoint, Scopes: scopes}, nil
}

func isHTTPS(location string) bool {
	u, err := url.Parse(location)
	return err == nil && u.Scheme == "https" && u.Hostname() != "" && u.User == nil
}

// boundedTransport requires TLS of the URLs that a provider names, and limits its responses.
type boundedTransport struct{ next http.RoundTripper }

func (t boundedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return nil, errors.New("the URL must begin with https://")
	}

	response, err := t.next.RoundTrip(r)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, responseBytesMax)
	}
	return response, err
}
