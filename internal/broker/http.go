package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/httplimit"
	"github.com/oncemq/oncemq/internal/httpserver"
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
	l, err := b.listen(ctx, HTTPListener, cfg.HTTP)
	if err != nil {
		return err
	}
	handler := httpserver.Handler(b.Ready, b.metrics, cfg.Pprof)
	handler = httpserver.WithCaughtUp(handler, b.Ready, func() string { return b.core.Node.CatchingUp() })
	access := httpserver.Access{AllowAnonymous: cfg.Console.AllowAnonymous, Hosts: b.httpHosts()}
	hostsFile, _ := os.ReadFile("/etc/hosts") // without it there are no aliases
	b.httpGate = &httpserver.Anonymous{Loopback: !l.isPublic(), Hosts: append(httpserver.LoopbackAliases(string(hostsFile)), access.Hosts...)}
	if cfg.HTTPAuth {
		access.Login = httpserver.NewLogin(cfg.Logger, time.Now)
		b.httpGate = access.Login
	}
	handler = b.httpGate.Protect(handler)
	if !cfg.Console.Off {
		b.console = &httpserver.Console{Access: access}
		handler = b.console.Mount(handler, time.Now)
	}
	b.httpSockets, b.httpAddr = l, l.Addr().String()
	// The division of the open file limit leaves half as many files as Kafka connections get.
	b.http = httplimit.Serve(l, handler, httplimit.Options{
		TLS: secure, Connections: cfg.Files.Connections / 8 * 3, Log: cfg.Logger, Now: time.Now, Panics: cfg.Panics,
	})
	return nil
}

// httpGate decides who may read /metrics and pprof.
type httpGate interface {
	Protect(next http.Handler) http.Handler
	Open(httpserver.Accounts)
}

// openHTTPGate applies the users and ACLs once the core is open.
func (b *Broker) openHTTPGate() {
	if b.httpGate != nil {
		b.httpGate.Open(httpAccounts{b.core.Server.Env, b.core.Server.Logins})
	}
}

// httpAccounts adapts a server to httpserver.Accounts.
type httpAccounts struct {
	*request.Env
	*sasl.Authenticator
}

func (a httpAccounts) User(name string) *metadata.User { return a.Node.Topics().Users().ByName(name) }
