package clientsecurity

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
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
	roots, err := p.roots("https.ca.location", "https.ca.pem")
	if roots == nil && err == nil {
		if roots, err = jaas.roots("ssl.truststore.location", "ssl.truststore.certificates"); err != nil {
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
