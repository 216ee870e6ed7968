package broker

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/httplimit"
	"github.com/oncemq/oncemq/internal/httpserver"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// CheckHTTPAuth returns an error if HTTPAuth would expose passwords.
func (c Config) CheckHTTPAuth() error {
	if c.HTTPAuth && c.HTTP != "" && c.HTTPTLS.Cert == "" && slices.ContainsFunc(SplitList(c.HTTP), IsPublic) {
		return errors.New("HTTP logins would send passwords over the network unencrypted; " +
			"set --http-tls-cert and --http-tls-key, or keep --http on loopback")
	}
	return nil
}

// NewSignOn returns the console's single sign-on at the issuer of the first listener that accepts
// tokens. It returns nil without Console.SignOn, and contacts no server.
func (c Config) NewSignOn() (*oauth.SignOn, error) {
	at := slices.IndexFunc(c.Listeners, ListenerConfig.takesTokens)
	switch client := c.Console.SignOn; {
	case client.ID == "" && (!client.Secret.IsEmpty() || len(client.Scopes) > 0):
		return nil, errors.New("a value is required with the other oidc keys")
	case client.ID == "":
		return nil, nil
	case at < 0:
		return nil, errors.New("single sign-on uses the issuer of a Kafka listener, but none has OAUTHBEARER in sasl")
	case c.Console.Off || c.Console.AllowAnonymous:
		return nil, errors.New("has no effect with --no-console or --http-allow-anonymous")
	}
	return oauth.NewSignOn(c.Listeners[at].OAuth, c.Console.SignOn)
}

// serveHTTP starts the HTTP server, if there is one.
func (b *Broker) serveHTTP(ctx context.Context) (err error) {
	cfg := &b.cfg
	if cfg.HTTP == "" {
		return nil
	}

	var secure *tls.Config
	if cfg.HTTPTLS.Cert != "" {
		if secure, err = b.openTLS(string(HTTPListener), cfg.HTTPTLS); err != nil {
			return err
		}
	}
	access, err := b.httpAccess()
	if err != nil {
		return err
	}
	l, err := b.listen(ctx, HTTPListener, cfg.HTTP)
	if err != nil {
		return err
	}
	access.LoopbackPort = !l.isPublic()

	operations := httpserver.Handler(b.Ready, b.metrics, cfg.Pprof)
	operations = httpserver.WithCaughtUp(operations, b.Ready, func() string { return b.core.Node.CatchingUp() })
	b.gate = &httpserver.Gate{Access: access, Operations: operations, NoConsole: cfg.Console.Off, Now: time.Now}
	b.httpSockets, b.httpAddr = l, l.Addr().String()

	// The division of the open file limit leaves half as many files as Kafka connections get.
	options := httplimit.Options{
		TLS: secure, Connections: cfg.Files.Connections / 8 * 3, Log: cfg.Logger, Now: time.Now, Panics: cfg.Panics,
	}
	if access.Login != nil && len(access.Login.Issuers) > 0 {
		options.TokenBytes = oauth.TokenBytesMax
	}
	b.http = httplimit.Serve(l, b.withClusterID(b.gate), options)
	return nil
}

// httpAccess returns the rules of the HTTP port, after the Kafka listeners are bound. A client that needs
// a login for them needs one for HTTP too. ACLs alone would not keep it out, because one for User:*
// includes User:ANONYMOUS.
func (b *Broker) httpAccess() (access httpserver.Access, err error) {
	hostsFile, _ := os.ReadFile("/etc/hosts") // without it there are no aliases
	access = httpserver.Access{MetricsToken: b.cfg.MetricsToken, Hosts: b.httpHosts(), Aliases: httpserver.LoopbackAliases(string(hostsFile))}

	switch anonymous, login := b.cfg.reaches(); {
	case b.cfg.Console.AllowAnonymous:
		access.Console, access.Metrics = httpserver.Anywhere, httpserver.Anywhere
		return access, nil
	case login == httpserver.Nowhere:
		access.Console, access.Metrics = httpserver.Loopback, httpserver.Anywhere
		return access, nil
	case !b.cfg.HTTPAuth:
		access.Console, access.Metrics = min(anonymous, httpserver.Loopback), anonymous
	}

	access.Login, err = b.newLogin()
	return access, err
}

// newLogin returns the logins of the HTTP port. Unless the operator has asked for logins there, the port
// takes a password or a token only if that would also get its clients into a Kafka listener.
func (b *Broker) newLogin() (*httpserver.Login, error) {
	signOn, err := b.cfg.NewSignOn()
	if err != nil {
		return nil, err
	}
	logins := httpserver.LoginConfig{NoPasswords: !b.cfg.HTTPAuth, Log: b.cfg.Logger, Now: time.Now, Random: rand.Reader}
	if signOn != nil {
		logins.SignOn = signOn
	}

	// Without TLS, only loopback clients can log in.
	clients := httpserver.Loopback
	if b.cfg.HTTPTLS.Cert != "" {
		clients = reachOf(b.cfg.HTTP)
	}

	for _, l := range b.kafka {
		usable := l.config.TLS.ClientCA == "" && reachOf(l.config.Listen) >= clients
		if l.config.takesPasswords() && usable {
			logins.NoPasswords = false
		}
		if l.config.takesTokens() && (usable || b.cfg.HTTPAuth || signOn != nil) {
			logins.Issuers = append(logins.Issuers, sasl.Options{
				Tokens: l.served.Tokens, PrincipalPrefix: l.config.PrincipalPrefix, LocalUsers: l.config.LocalUsers,
			})
		}
	}
	return httpserver.NewLogin(logins), nil
}

// consoleSessions returns CoreConfig.ConsoleSessions.
func (b *Broker) consoleSessions() leadercall.Method {
	if b.gate == nil || b.gate.Login == nil {
		return nil
	}
	return b.gate.Login.ServeSessions
}

// httpAccounts adapts a core to httpserver.Accounts.
type httpAccounts struct {
	*request.Env
	*sasl.Authenticator
	node *node.Node
	hub  *leadercall.Hub
}

func (a httpAccounts) User(name string) *metadata.User   { return a.node.Topics().Users().ByName(name) }
func (a httpAccounts) Refresh(ctx context.Context) error { return a.node.Refresh(ctx) }
func (a httpAccounts) ClusterID() string                 { return a.node.ClusterID() }
func (a httpAccounts) NodeID() int32                     { return a.node.NodeID() }

func (a httpAccounts) Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	return a.hub.CallMethod(ctx, node, method, request)
}
