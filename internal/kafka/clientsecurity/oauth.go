package clientsecurity

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// TokenLogin returns the mechanism OAUTHBEARER. It calls token for each login, concurrently. A
// client retries after an error of token, unless that is an *Error.
func TokenLogin(token func(context.Context) (string, error), extensions map[string]string) sasl.Mechanism {
	return oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		text, err := token(ctx)
		if _, final := errors.AsType[*Error](err); err != nil && !final {
			err = tokenUnavailableError{err.Error()}
		}
		return oauth.Auth{Token: text, Extensions: extensions}, err
	})
}

// tokenUnavailableError hides the cause's type, so that it is not taken for a broker's failure.
type tokenUnavailableError struct{ cause string }

func (e tokenUnavailableError) Error() string { return "get an OAuth token: " + e.cause }

// Temporary makes franz-go retry instead of failing the buffered records.
func (tokenUnavailableError) Temporary() bool { return true }

// parseOAuth sets c.SASL to a login with tokens from a file or a token endpoint.
func (c *Config) parseOAuth(p, jaas properties) error {
	extensions := make(map[string]string)
	for name, value := range jaas {
		if name, ok := strings.CutPrefix(name, "extension_"); ok {
			extensions[name] = value
		}
	}
	for pair := range strings.FieldsFuncSeq(p["sasl.oauthbearer.extensions"], func(c rune) bool { return c == ',' }) {
		name, value, ok := strings.Cut(strings.TrimSpace(pair), "=")
		if !ok {
			return invalid("sasl.oauthbearer.extensions", "must be NAME=VALUE[,...]")
		}
		extensions[name] = value
	}
	var token func(context.Context) (string, error)
	endpoint, err := url.Parse(p[endpointKey])
	switch {
	case err == nil && endpoint.Scheme == "file" && endpoint.Host == "":
		token, err = tokenFile(cmp.Or(endpoint.Path, endpoint.Opaque))
	case err == nil && (endpoint.Scheme == "https" || endpoint.Scheme == "http") && endpoint.Host != "" && endpoint.User == nil:
		token, err = c.parseEndpoint(p, jaas, endpoint)
	default:
		err = invalid(endpointKey, "OAUTHBEARER needs https://HOST/PATH of a token endpoint, or file:///PATH of a file with a token")
	}
	c.SASL = TokenLogin(token, extensions)
	return err
}

// tokenFile reads the file for each login, because another program renews the token in it.
func tokenFile(path string) (func(context.Context) (string, error), error) {
	if _, err := readSecret(path); err != nil {
		return nil, invalid(endpointKey, "%v", err)
	}
	return func(context.Context) (string, error) {
		token, err := readSecret(path)
		return strings.TrimSpace(token.Reveal()), err
	}, nil
}

func (c *Config) parseEndpoint(p, jaas properties, endpoint *url.URL) (func(context.Context) (string, error), error) {
	const prefix = "sasl.oauthbearer."
	id := cmp.Or(p[prefix+"client.id"], p[prefix+"client.credentials.client.id"], jaas["clientId"])
	clientSecret := cmp.Or(p[prefix+"client.secret"], p[prefix+"client.credentials.client.secret"], jaas["clientSecret"])
	if id == "" || clientSecret == "" {
		return nil, invalid(endpointKey, "needs %sclient.id and %[1]sclient.secret, or clientId and clientSecret in %s", prefix, jaasKey)
	}
	if strings.EqualFold(p[prefix+"header.urlencode"], "true") {
		id, clientSecret = url.QueryEscape(id), url.QueryEscape(clientSecret)
	}
	roots, err := c.roots(p, "https.ca.location", "https.ca.pem")
	if roots == nil && err == nil {
		if roots, err = c.roots(jaas, "ssl.truststore.location", "ssl.truststore.certificates"); err != nil {
			err = invalid(jaasKey, "%v", err)
		}
	}
	if host := endpoint.Hostname(); endpoint.Scheme == "http" && host != "localhost" && !net.ParseIP(host).IsLoopback() {
		c.warn(endpointKey, "the client secret is sent without encryption; use https")
	}
	source := &tokenEndpoint{
		url: endpoint, id: id, secret: secret.New(clientSecret), scope: cmp.Or(p[prefix+"scope"], jaas["scope"]),
		now: time.Now, fetching: make(chan struct{}, 1),
		client: &http.Client{
			Transport: &http.Transport{
				Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
			},
			// A redirect could take the client secret elsewhere.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	return source.token, err
}

const (
	// tokenTimeout limits a request to the token endpoint, and tokenBytesMax its response.
	tokenTimeout  = 5 * time.Second
	tokenBytesMax = 256 << 10
	// tokenRetryInterval is the minimum time between a failed request and the next one.
	tokenRetryInterval = time.Second
	// tokenLifeUnknown is assumed if neither the response nor the token states an expiry.
	tokenLifeUnknown, tokenLifeMax = time.Minute, 24 * time.Hour
)

// tokenEndpoint gets tokens with OAuth's client credentials grant (RFC 6749, section 4.4). All
// connections share one token.
//
// Package oauth2/clientcredentials does not fit. It always URL-encodes the client secret, which
// Kafka's clients do only on request, and it drops a valid token as soon as a renewal fails.
type tokenEndpoint struct {
	url       *url.URL
	id, scope string
	secret    secret.Value
	client    *http.Client
	now       func() time.Time

	fetching       chan struct{} // a lock, whose waiters can give up; guards the fields below
	current        secret.Value
	renew, expires time.Time
	failure        error // of the last request
}

// token renews the token after 80% of its life, as Kafka does, which is before a connection
// re-authenticates. While the endpoint fails, the old token is used until it expires.
func (e *tokenEndpoint) token(ctx context.Context) (string, error) {
	select {
	case e.fetching <- struct{}{}:
		defer func() { <-e.fetching }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	if start := e.now(); !start.Before(e.renew) {
		token, life, err := e.fetch(ctx)
		if ctx.Err() != nil { // says nothing about the endpoint to other clients
			return "", ctx.Err()
		}
		e.failure = err
		if err == nil {
			e.current, e.renew, e.expires = secret.New(token), start.Add(life*8/10), start.Add(life)
		} else {
			e.renew = e.now().Add(tokenRetryInterval)
		}
	}
	if e.failure != nil && !e.now().Before(e.expires) {
		return "", e.failure
	}
	return e.current.Reveal(), nil
}

func (e *tokenEndpoint) fetch(ctx context.Context) (token string, life time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	form := url.Values{"grant_type": {"client_credentials"}}
	if e.scope != "" {
		form.Set("scope", e.scope)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url.String(), strings.NewReader(form.Encode()))
	if err != nil {
		return "", 0, err
	}
	request.SetBasicAuth(e.id, e.secret.Reveal())
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Accept", "application/json")
	name := "token endpoint " + e.url.Host // the rest of the URL may hold a secret
	response, err := e.client.Do(request)
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "", 0, &Error{Problem: fmt.Sprintf("%s is not trusted: %v", name, untrusted.Err), Advice: "set https.ca.location to its CA certificate"}
	}
	if err != nil {
		return "", 0, fmt.Errorf("%s: %w", name, errors.Unwrap(err))
	}
	defer response.Body.Close()
	var body struct {
		Token   string      `json:"access_token"`
		Seconds json.Number `json:"expires_in"`
		Error   string      `json:"error"`
	}
	_ = json.NewDecoder(io.LimitReader(response.Body, tokenBytesMax)).Decode(&body) // what is missing is reported below
	switch status := response.StatusCode; {
	case status == http.StatusOK && body.Token != "":
		return body.Token, tokenLife(body.Token, body.Seconds, e.now()), nil
	case status == http.StatusOK:
		return "", 0, fmt.Errorf("%s: the response has no access_token", name)
	case status >= 500, status == http.StatusTooManyRequests, status == http.StatusRequestTimeout:
		return "", 0, fmt.Errorf("%s: HTTP status %d", name, status)
	}
	problem := fmt.Sprintf("%s refused with HTTP status %d", name, response.StatusCode)
	// Other text could repeat the request's secret.
	if slices.Contains([]string{"invalid_request", "invalid_client", "invalid_grant", "unauthorized_client", "unsupported_grant_type", "invalid_scope"}, body.Error) {
		problem += " (" + body.Error + ")"
	}
	return "", 0, &Error{Problem: problem, Advice: "check its URL, the client ID, the client secret and the scope"}
}

// tokenLife returns how long a new token is valid, by expires_in or else by its exp claim.
func tokenLife(token string, expiresIn json.Number, now time.Time) time.Duration {
	seconds, _ := expiresIn.Float64()
	if parts := strings.Split(token, "."); seconds <= 0 && len(parts) == 3 {
		var claims struct{ Exp float64 }
		payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
		if json.Unmarshal(payload, &claims) == nil {
			seconds = claims.Exp - float64(now.Unix())
		}
	}
	if seconds <= 0 {
		return tokenLifeUnknown
	}
	return time.Duration(min(seconds, tokenLifeMax.Seconds()) * float64(time.Second))
}
