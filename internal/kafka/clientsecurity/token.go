package clientsecurity

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
)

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
