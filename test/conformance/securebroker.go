package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

const (
	adminUser = "admin"
	// password is that of every user, and the secret of every OAuth client.
	password = "correct-password"
	// sessionLifetime is the time after which a connection must log in again.
	sessionLifetime = 3 * time.Second
)

// secureConfig has a listener for all SASL mechanisms over TLS, and one for client certificates.
const secureConfig = `
bootstrap-user = "admin"
bootstrap-password-file = "DIR/admin.pw"
audit-log = "DIR/audit.log"
sasl = ["SCRAM-SHA-512"]

[listener.sasl]
listen = %q
tls-cert = "DIR/server.crt"
tls-key = "DIR/server.key"
sasl = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"]
oauth-jwks = %q
oauth-ca = "DIR/ca.crt"
oauth-issuer = %q
oauth-audience = %q

[listener.mtls]
listen = %q
tls-cert = "DIR/server.crt"
tls-key = "DIR/server.key"
tls-client-ca = "DIR/ca.crt"
`

// secureBroker is a broker that requires a login and enforces ACLs, with its CA and token issuer.
type secureBroker struct {
	*brokerproc.Broker
	dir                string
	saslAddr, mtlsAddr string // HOST:PORT
	ca                 *testcert.CA
	keys, tokens       *httptest.Server
	admin              *kadm.Client
}

func startSecureBroker(ctx context.Context, binary, dir string) (_ *secureBroker, err error) {
	b := &secureBroker{dir: dir, ca: testcert.NewCA()}
	b.ca.Write(dir, "ca")
	b.ca.Server().Write(dir, "server")
	b.startIssuer()
	defer func() {
		if err != nil {
			err = errors.Join(err, b.stop())
		}
	}()
	for _, addr := range []*string{&b.saslAddr, &b.mtlsAddr} {
		if *addr, err = brokerproc.FreeAddr(); err != nil {
			return nil, err
		}
	}
	testcert.WriteFile(dir, "admin.pw", []byte(password))
	text := fmt.Sprintf(secureConfig, b.saslAddr, b.keys.URL, testissuer.Name, testissuer.Audience, b.mtlsAddr)
	file := testcert.WriteFile(dir, "oncemq.toml", []byte(strings.ReplaceAll(text, "DIR/", dir+"/")))
	b.Broker, err = brokerproc.Start(brokerproc.Config{Binary: binary, Data: filepath.Join(dir, "data"), Env: []string{"ONCEMQ_CONFIG=" + file},
		Set: []string{noDelay, fmt.Sprint("connections.max.reauth.ms=", sessionLifetime.Milliseconds())}})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if _, err := b.AwaitReady(ctx); err != nil {
		return nil, err
	}
	b.admin, err = kadm.NewOptClient(kgo.SeedBrokers(b.Addr()), kgo.SASL(scram.Auth{User: adminUser, Pass: password}.AsSha512Mechanism()))
	return b, err
}

// startIssuer serves a key set, and tokens by the client credentials grant. A client with a wrong
// secret gets a forged token, so that it is the broker that rejects it.
func (b *secureBroker) startIssuer() {
	issuer, forger := testissuer.New(nil), testissuer.New(nil) // signing needs no testing.TB
	b.keys = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(testissuer.JWKS(issuer))
	}))
	b.keys.TLS = &tls.Config{Certificates: []tls.Certificate{b.ca.Server().Certificate()}}
	b.keys.StartTLS()
	b.tokens = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		signer := issuer
		client, secret, _ := r.BasicAuth()
		if secret != password {
			signer = forger
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]string{"token_type": "Bearer", "access_token": signer.Token(client, time.Now().Add(time.Hour))})
	}))
}

func (b *secureBroker) stop() (err error) {
	if b.admin != nil {
		b.admin.Close()
	}
	if b.Broker != nil {
		if b.Exited() {
			err = fmt.Errorf("broker exited unexpectedly:\n%s", b.Output())
		}
		err = errors.Join(err, b.Kill())
	}
	b.keys.Close()
	b.tokens.Close()
	return err
}

// prepare creates a user, and then calls prepareTopics.
func (b *secureBroker) prepare(ctx context.Context, name, principal string) error {
	for _, mechanism := range []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512} {
		users, err := b.admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: name, Mechanism: mechanism, Iterations: 4096, Password: password}})
		if err = errors.Join(err, users.Error()); err != nil {
			return fmt.Errorf("create user: %w", err)
		}
	}
	return b.prepareTopics(ctx, name, principal)
}

// prepareTopics creates a topic and a forbidden topic. The principal may write and read the topic, and
// use the consumer group of the same name.
func (b *secureBroker) prepareTopics(ctx context.Context, name, principal string) error {
	topics, err := b.admin.CreateTopics(ctx, 1, 1, nil, name, forbidden(name))
	if err = errors.Join(err, topics.Error()); err != nil {
		return fmt.Errorf("create topics: %w", err)
	}
	acls, err := b.admin.CreateACLs(ctx, kadm.NewACLs().Allow(principal).AllowHosts("*").Topics(name).Groups(name).
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead, kadm.OpWrite))
	for _, acl := range acls {
		err = errors.Join(err, acl.Err)
	}
	return err
}

// forbidden returns the name of a topic and consumer group on which a user has no rights.
func forbidden(user string) string { return "not-" + user }

// reauthentications counts how often a principal has logged in again on an open connection.
func (b *secureBroker) reauthentications(principal string) (n int, err error) {
	log, err := os.ReadFile(filepath.Join(b.dir, "audit.log"))
	for line := range strings.Lines(string(log)) {
		var e audit.Event
		if json.Unmarshal([]byte(line), &e) == nil && string(e.Principal) == principal && e.Detail == "re-authentication" && e.Result == audit.OK {
			n++
		}
	}
	return n, err
}
