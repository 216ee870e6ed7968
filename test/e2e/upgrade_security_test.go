//go:build soak

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// securedCluster is three nodes with TLS, SCRAM, a cluster secret and HTTP logins, as the security guide
// of FifthRelease sets them up. All users have consolePassword.
type securedCluster struct {
	t        *testing.T
	cluster  *brokerproc.Cluster
	ca       *testcert.CA
	caFile   string
	password string // a file
	flags    []string

	binary string // runs the commands
	sent   atomic.Int64
}

// newSecuredCluster starts no node.
func newSecuredCluster(t *testing.T) *securedCluster {
	dir := t.TempDir()
	s := &securedCluster{t: t, ca: testcert.NewCA(), password: saveFile(t, consolePassword), binary: buildRelease(t, brokerproc.FifthRelease)}
	s.caFile = s.ca.Write(dir, "ca")
	cert, key := s.ca.Server().Write(dir, "tls")
	secret := filepath.Join(dir, "cluster.key")
	mustRunBinary(t, s.binary, "", "secret", "new", secret)

	s.flags = []string{
		"--tls-cert", cert, "--tls-key", key, "--sasl", "SCRAM-SHA-512", "--bootstrap-user", "admin", "--bootstrap-password-file", s.password,
		"--cluster-secret-file", secret, "--http-tls-cert", cert, "--http-tls-key", key, "--http-auth",
	}

	var err error
	s.cluster, err = brokerproc.NewCluster(brokerproc.ClusterConfig{Binary: s.binary, Dir: dir, Nodes: 3, Set: withSmallReserve(nil)})
	noError(t, err)
	t.Cleanup(func() { noError(t, s.cluster.Close()) })
	return s
}

func (s *securedCluster) startNode(node int, binary string) {
	noError(s.t, s.cluster.StartWith(node, func(cfg *brokerproc.Config) {
		cfg.Binary = binary
		cfg.Args = slices.Concat(cfg.Args, s.flags)
	}))
}

func (s *securedCluster) start() {
	for node := range s.cluster.Nodes() {
		s.startNode(node, s.binary)
	}
	for node := range s.cluster.Nodes() {
		s.awaitStatus(node, "/readyz", "", http.StatusOK)
	}
}

// awaitStatus requests a path as a user, or without a login if user is empty.
func (s *securedCluster) awaitStatus(node int, path, user string, want int) {
	s.t.Helper()
	eventually(s.t, func() (bool, string) {
		got := statusWithLogin(s.t, s.ca.ClientConfig(), "https://"+s.cluster.Config(node).HTTP+path, func(r *http.Request) {
			if user != "" {
				r.SetBasicAuth(user, consolePassword)
			}
		})
		return got == want, fmt.Sprintf("node %d: GET %s as %q = %d, want %d:\n%s", node+1, path, user, got, want, s.cluster.Node(node).Output())
	})
}

func (s *securedCluster) argsOf(user, line string) []string {
	login := saveFile(s.t, "security.protocol=SASL_SSL\nssl.ca.location="+s.caFile+"\nsasl.mechanism=SCRAM-SHA-512\n"+
		"sasl.username="+user+"\nsasl.password="+consolePassword)
	return append(strings.Fields(line), "-b", strings.Join(s.cluster.Addrs(), ","), "-F", login)
}

func (s *securedCluster) run(user, line string) string {
	s.t.Helper()
	return mustRunBinary(s.t, s.binary, "", s.argsOf(user, line)...)
}

func (s *securedCluster) createUser(name string) {
	s.t.Helper()
	mustRunBinary(s.t, s.binary, "", append(s.argsOf("admin", "user create "+name), "--password-file", s.password)...)
}

func (s *securedCluster) wantMode(want string) {
	s.t.Helper()
	if got := strings.TrimSpace(s.run("admin", "acl mode")); got != want {
		s.t.Fatalf("ACL mode = %q, want %q", got, want)
	}
}

// startApp produces the numbers from 0 on as the user app. verify stops it, and reads them back.
func (s *securedCluster) startApp() (verify func()) {
	t := s.t
	var load sync.WaitGroup
	t.Cleanup(load.Wait) // after the client is closed

	client := kafkatest.NewFranz(t, kgo.SeedBrokers(s.cluster.Addrs()...), kgo.DialTLSConfig(s.ca.ClientConfig()), loginAs("app"),
		kgo.ProducerLinger(0), kgo.MetadataMinAge(100*time.Millisecond))
	running, stop := context.WithCancel(t.Context())
	load.Go(func() {
		for ; running.Err() == nil; s.sent.Add(1) {
			record := &kgo.Record{Topic: "payments", Value: fmt.Append(nil, s.sent.Load())}
			if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil && t.Context().Err() == nil {
				t.Errorf("record %s: %v", record.Value, err)
				return
			}
		}
	})

	return func() {
		stop()
		load.Wait()

		var want strings.Builder
		for n := range s.sent.Load() {
			fmt.Fprintln(&want, n)
		}
		if got := s.run("app", "consume payments --group billing -e"); got != want.String() {
			t.Errorf("the topic has %d records, want each of %d once and in order", strings.Count(got, "\n"), s.sent.Load())
		}
	}
}

func (s *securedCluster) awaitProgress() {
	s.t.Helper()
	before := s.sent.Load()
	eventually(s.t, func() (bool, string) { return s.sent.Load() > before+10, "the producer makes no progress" })
}

// roll restarts one node at a time with this build and unchanged flags.
func (s *securedCluster) roll() {
	s.t.Helper()
	for node := range s.cluster.Nodes() {
		s.awaitProgress()
		terminate(s.t, s.cluster.Node(node))
		s.startNode(node, oncemq(s.t))

		s.awaitStatus(node, "/readyz", "", http.StatusOK)
		s.run("admin", "cluster status --wait")
		s.awaitStatus(node, "/metrics", "scraper", http.StatusOK)
		s.awaitStatus(node, "/metrics", "", http.StatusUnauthorized)
	}
	s.binary = oncemq(s.t)
	s.awaitProgress()
}

// upgrade rolls to this build, finalizes and restarts, while the application produces.
func (s *securedCluster) upgrade(wantMode string) {
	s.t.Helper()
	verify := s.startApp()
	s.roll()
	s.wantMode(wantMode)

	s.run("admin", "cluster finalize --yes")
	s.roll()
	s.wantMode(wantMode)
	verify()
}

func TestUpgradeOfSecuredCluster(t *testing.T) {
	t.Parallel()
	s := newSecuredCluster(t)
	s.start()

	s.run("admin", "topic create payments --partitions 1")
	s.createUser("app")
	s.createUser("scraper")
	s.run("admin", "acl allow User:app --produce --topic payments")
	s.run("admin", "acl allow User:app --consume --topic payments --group billing")
	s.run("admin", "acl allow User:scraper --operation describe --cluster")
	s.wantMode("enforce")
	for node := range s.cluster.Nodes() { // a node that has the last ACL has all of them
		s.awaitStatus(node, "/metrics", "scraper", http.StatusOK)
	}

	s.upgrade("enforce")
	s.awaitStatus(0, "/metrics", "app", http.StatusForbidden)
}

// A cluster that got its logins after its first topic has never had an ACL mode, and its users have
// no ACLs.
func TestUpgradeOfSecuredClusterWithoutACLs(t *testing.T) {
	t.Parallel()
	s := newSecuredCluster(t)
	for node := range s.cluster.Nodes() {
		noError(t, s.cluster.Start(node))
	}
	awaitNodes(t, s.cluster)
	mustRunBinary(t, s.binary, "", "topic", "create", "payments", "--partitions", "1", "-b", s.cluster.Addr(0))
	noError(t, s.cluster.Terminate(t.Context()))

	s.start()
	s.createUser("app")
	s.createUser("scraper")
	s.wantMode("off")

	s.upgrade("audit")

	var findings strings.Builder
	check := runBinary(t, s.binary, nil, &findings, s.argsOf("admin", "cluster check")...)
	if check.code == 0 || !strings.Contains(findings.String(), "the ACL mode is audit") {
		t.Errorf("cluster check exited with %d, want a finding about the ACL mode:\n%s%s", check.code, &findings, check.stderr)
	}
}
