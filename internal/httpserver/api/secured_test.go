package api_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// browserAddress is where HTTP clients appear to be. Peers connect from 127.0.0.1.
const browserAddress = "192.0.2.7"

// remoteListener makes its loopback connections appear to come from browserAddress.
type remoteListener struct{ net.Listener }

type remoteConn struct{ net.Conn }

func (l remoteListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return remoteConn{c}, err
}

func (remoteConn) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.ParseIP(browserAddress), Port: 1}
}

// securedCluster is three nodes with TLS and logins on every port. Only node 1 has the API.
type securedCluster struct {
	*cluster
	kafka *kgo.Client // of the first admin
	dir   string
	acls  []acl.ACL
}

func startSecuredCluster(t *testing.T) *securedCluster {
	ca, dir := testcert.NewCA(), t.TempDir()
	s := &securedCluster{dir: dir}
	listener := broker.ListenerConfig{Name: broker.DefaultListener, SASL: []string{"PLAIN"}}
	listener.TLS.Cert, listener.TLS.Key = ca.Server("127.0.0.1").Write(dir, "tls")
	secretFile := testcert.WriteFile(dir, "cluster.key", []byte(strings.Repeat("a", 64)))
	s.cluster = startNodes(t, func(node int, cfg *broker.Config) {
		cfg.Listeners, cfg.ClusterSecretFile, cfg.AuditLog = []broker.ListenerConfig{listener}, secretFile, s.auditFile(node)
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter1")}
		cfg.HTTP, cfg.HTTPTLS, cfg.HTTPAuth, cfg.Console.Off = "127.0.0.1:0", listener.TLS, true, node != 1
		delete(cfg.Settings, "super.users")
		bind := cfg.Bind
		cfg.Bind = func(address netip.AddrPort) (net.Listener, error) {
			if address.String() != cfg.HTTP {
				return bind(address)
			}
			l, err := bind(address)
			return remoteListener{l}, err
		}
	})
	s.url, s.http = "https://"+s.nodes[0].HTTPAddr(), &http.Client{Transport: &http.Transport{TLSClientConfig: ca.ClientConfig()}}
	t.Cleanup(func() {
		s.http.CloseIdleConnections()
		must(t, s.local.Close())
	})
	s.kafka = s.client(t, kgo.DialTLSConfig(ca.ClientConfig()), kgo.SASL(plain.Auth{User: "admin", Pass: "hunter1"}.AsMechanism()))
	s.admin = kadm.NewClient(s.kafka)
	return s
}

func (s *securedCluster) auditFile(node int) string {
	return filepath.Join(s.dir, fmt.Sprint("audit", node))
}

// awaitAudit waits until a line in the audit log of one of the nodes has all parts.
func (s *securedCluster) awaitAudit(t *testing.T, nodes []int, parts ...string) {
	t.Helper()
	eventually(t, func() bool {
		for _, node := range nodes {
			content, _ := os.ReadFile(s.auditFile(node))
			for line := range strings.Lines(string(content)) {
				if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
					return true
				}
			}
		}
		return false
	})
}

// settle returns once all nodes have applied the metadata changes so far.
func (s *securedCluster) settle(t *testing.T) {
	t.Helper()
	for _, b := range s.nodes {
		s.retry(t, b.Node().Refresh)
	}
}

// retry repeats an idempotent operation that an election can fail.
func (s *securedCluster) retry(t *testing.T, operation func(context.Context) error) {
	t.Helper()
	eventually(t, func() bool { return operation(t.Context()) == nil })
}

func (s *securedCluster) change(t *testing.T, command metadata.Command) {
	t.Helper()
	s.retry(t, func(ctx context.Context) error { return s.nodes[0].Node().Execute(ctx, command) })
}

// right is an operation on a resource.
type right struct {
	op       acl.Operation
	resource acl.Resource
}

// from returns the ACL that gives the right to the user app on host.
func (r right) from(host string) acl.ACL {
	return acl.ACL{Resource: r.resource, Pattern: acl.Literal, Principal: "User:app", Host: host, Operation: r.op, Permission: acl.Allow}
}

// grant replaces all ACLs with those that give the user app these rights from host.
func (s *securedCluster) grant(t *testing.T, host string, rights ...right) {
	t.Helper()
	if len(s.acls) > 0 {
		s.change(t, &metadata.DeleteACLs{ACLs: s.acls})
	}
	s.acls = nil
	for _, r := range rights {
		s.acls = append(s.acls, r.from(host))
	}
	if len(s.acls) > 0 {
		s.change(t, &metadata.CreateACLs{ACLs: s.acls})
	}
	s.settle(t)
}

// setPassword creates the user app, or deletes it if password is empty.
func (s *securedCluster) setPassword(t *testing.T, password string) {
	t.Helper()
	req := kafkatest.SetPassword("app", password, scram.SHA256)
	if password == "" {
		req = kafkatest.DeletePassword("app", scram.SHA256)
	}
	resp, err := req.RequestWith(testContext(t), s.kafka)
	if must(t, err); resp.Results[0].ErrorCode != 0 {
		t.Fatalf("change the user: %+v", resp.Results)
	}
	s.settle(t)
}

// asApp returns the header of a login as the user app.
func asApp(password string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte("app:"+password))}
}
