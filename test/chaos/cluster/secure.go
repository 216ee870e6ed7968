package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// All clients under test are appUser. outsiderUser has no ACL.
	adminUser, appUser, outsiderUser = "admin", "app", "outsider"
	// sessionLifetime is connections.max.reauth.ms. franz-go, sarama and Java then log in again,
	// while kcat and the raw clients lose their connections.
	sessionLifetime = 10 * time.Second
	// outsiderInterval is the time between the outsider's attempts to produce.
	outsiderInterval = 100 * time.Millisecond
)

// security holds the credentials of a run with --secure, and the evidence that they were checked.
// It is safe for concurrent use once the nodes have started.
type security struct {
	dir                            string
	ca                             *testcert.CA
	caFile, password, passwordFile string // all users have the same password
	rotation

	denials          atomic.Int64 // of the outsider
	logins, connects atomic.Int64 // of franz-go
}

// prepareSecurity writes the nodes' credentials to the working directory, and returns their arguments.
func (c *chaosTest) prepareSecurity(ctx context.Context) ([]string, error) {
	dir := c.Dir
	s := &security{dir: dir, ca: testcert.NewCA(), password: rand.Text()}
	s.caFile, s.passwordFile = s.ca.Write(dir, "ca"), testcert.WriteFile(dir, "password", []byte(s.password))
	c.security = s
	pair := s.writeCertificate()
	args := []string{
		"--tls-cert", pair, "--tls-key", pair, "--sasl", "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
		"--bootstrap-user", adminUser, "--bootstrap-password-file", s.passwordFile,
		"--http-allow-anonymous", // the disk faults read the metrics
		"--set", fmt.Sprint("connections.max.reauth.ms=", sessionLifetime.Milliseconds()),
	}
	if c.cfg.nodes == 1 {
		return args, nil
	}
	var err error
	s.secret, err = c.newSecret(ctx)
	return append(args, "--cluster-secret-file", s.writeSecrets(s.secret)), err
}

// createUsers creates the users and their ACLs, as an operator would.
func (c *chaosTest) createUsers(ctx context.Context) error {
	s := c.security
	properties := testcert.WriteFile(s.dir, "admin.properties", []byte(strings.Join(s.login(adminUser).Properties(), "\n")))
	for _, args := range [][]string{
		{"user", "create", appUser, "--password-file", s.passwordFile},
		{"acl", "allow", "User:ANONYMOUS", "--operation", "describe", "--cluster"},
		{"user", "create", outsiderUser, "--password-file", s.passwordFile},
		{"acl", "allow", "User:" + appUser, "--operation", "create,write,read,alter,alter_configs,delete", "--topic-prefix", "cluster-"},
		{"acl", "allow", "User:" + appUser, "--operation", "alter", "--cluster"}, // for ElectLeaders and moves
	} {
		if err := c.Oncemq(ctx, append(args, "-b", c.nodes.Addr(0), "--command-config", properties)...); err != nil {
			return err
		}
	}
	return nil
}

// login returns a user's credentials for a child process, or nil without --secure.
func (s *security) login(user string) *clients.Login {
	if s == nil {
		return nil
	}
	return &clients.Login{CAFile: s.caFile, User: user, Password: s.password}
}

func (s *security) mechanism(user string) sasl.Mechanism {
	return scram.Auth{User: user, Pass: s.password}.AsSha512Mechanism()
}

// countedMechanism counts the logins that start.
type countedMechanism struct {
	sasl.Mechanism
	logins *atomic.Int64
}

func (m countedMechanism) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	m.logins.Add(1)
	return m.Mechanism.Authenticate(ctx, host)
}

// secure returns the options of a franz-go client with TLS and SASL, or o without --secure.
func (s *security) secure(o verify.ClientOptions) verify.ClientOptions {
	if s == nil {
		return o
	}
	o.Security = &clientsecurity.Config{Layers: clientsecurity.Layers{
		TLS: s.ca.ClientConfig(), SASL: countedMechanism{s.mechanism(appUser), &s.logins},
	}}
	dial := o.Security.Dialer(clientTimeout)
	o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err == nil {
			s.connects.Add(1)
		}
		return conn, err
	}
	return o
}

// abruptConn closes without a TLS alert, as a client that crashes does.
type abruptConn struct{ *tls.Conn }

func (c abruptConn) Close() error { return c.NetConn().Close() }

// connect opens a raw connection, with --secure as user. timeout limits each step and each response.
func (c *chaosTest) connect(ctx context.Context, node int, user string, timeout time.Duration) (*rawclient.Client, error) {
	options := rawclient.Options{Timeout: timeout}
	if c.security == nil {
		return rawclient.Dial(c.nodes.Addr(node), options)
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: timeout}, Config: c.security.ca.ClientConfig()}
	conn, err := dialer.DialContext(ctx, "tcp", c.nodes.Addr(node))
	if err != nil {
		return nil, err
	}
	client := rawclient.New(abruptConn{conn.(*tls.Conn)}, options)
	if err := c.logIn(ctx, client, user); err != nil {
		_ = client.Close()
		return nil, err
	}
	return client, nil
}

// logIn runs a SASL exchange. A fault may break it, but must never make a valid login fail.
func (c *chaosTest) logIn(ctx context.Context, conn *rawclient.Client, user string) error {
	m := c.security.mechanism(user)
	if _, err := rawclient.Roundtrip[*kmsg.SASLHandshakeResponse](conn, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: m.Name()}); err != nil {
		return err
	}
	session, message, err := m.Authenticate(ctx, "")
	for done := false; err == nil && !done; {
		var resp *kmsg.SASLAuthenticateResponse
		if resp, err = rawclient.Roundtrip[*kmsg.SASLAuthenticateResponse](conn, &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: message}); err != nil {
			return err
		}
		if err = kerr.ErrorForCode(resp.ErrorCode); err == nil {
			done, message, err = session.Challenge(resp.SASLAuthBytes)
		}
	}
	if err != nil {
		c.Violate("login of %s: %v", user, err)
	}
	return err
}

// dialAs returns a dialer that calls connect.
func (c *chaosTest) dialAs(node int, user string, timeout time.Duration) harness.Dialer {
	return func(ctx context.Context) (*rawclient.Client, func(), error) {
		conn, err := c.connect(ctx, node, user, timeout)
		if err != nil {
			return nil, nil, err
		}
		return conn, harness.CloseWith(ctx, conn), nil
	}
}

// runOutsider tries to produce at a node without the right to, until ctx is done. It reconnects at
// once after a restart, when the node's ACLs are most likely to be stale.
func (c *chaosTest) runOutsider(ctx context.Context, node int) {
	for ; ctx.Err() == nil; c.Backoff(ctx) {
		conn, closeConn, err := c.dialAs(node, outsiderUser, responseTimeout)(ctx)
		if err != nil {
			continue
		}
		for i := 0; ctx.Err() == nil; i++ {
			p := c.Partitions[i%len(c.Partitions)]
			result, err := conn.Produce(rawclient.ProduceVersion, p.Topic, p.Index, rawclient.Plain([]byte(outsiderUser)).Bytes())
			if err != nil {
				break
			}
			if result.Code == kerr.TopicAuthorizationFailed.Code {
				c.security.denials.Add(1)
			} else if !kerr.IsRetriable(kerr.ErrorForCode(result.Code)) {
				c.Violate("node %d, %v: error code %d for a user without ACLs", node+1, p, result.Code)
			}
			delay.Sleep(ctx, outsiderInterval)
		}
		closeConn()
	}
}

// reportSecurity prints the evidence, and fails the run if some is missing.
func (c *chaosTest) reportSecurity() {
	s := c.security
	certificates, secrets, err := c.countReloads()
	if err != nil {
		c.Fail("%v", err)
	}
	again := s.logins.Load() - s.connects.Load()
	fmt.Fprintf(c.Out, "security: %d certificate reloads, %d cluster secrets replaced, at least %d re-authentications of franz-go, "+
		"%d denials of the outsider\n", certificates, secrets, max(again, 0), s.denials.Load())
	if certificates == 0 || secrets == 0 && c.cfg.nodes > 1 || again <= 0 || s.denials.Load() == 0 {
		c.Fail("inconclusive: a part of --secure never took effect; raise --duration")
	}
}
