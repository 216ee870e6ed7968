// Package keycloak runs Keycloak, a real OpenID Connect provider, for tests. It needs Java and Maven.
//
// The server has one realm, which realm.json describes, in a database in memory. The client
// "console" has a secret and needs PKCE, and each of its refresh tokens works only once. The client
// "program" exchanges a user's password for an access token.
//
// Browsers and nodes reach the server through a TLS proxy, which a test can close. Its host is
// localhost, so that for a browser it is another site than a console on 127.0.0.1. The methods
// bypass the proxy, fail the test on an error, and must be called from the test's goroutine.
package keycloak

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	_ "embed"
	"encoding/base64"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

// The realm's clients.
const (
	ConsoleClient = "console"
	ProgramClient = "program"
)

// What the realm's clients and users have.
const (
	ClientSecret = "secret-of-the-console" // of ConsoleClient
	Audience     = "oncemq"                // of the access tokens of ProgramClient
	NameClaim    = "preferred_username"
	GroupsClaim  = "groups"
	Password     = "password-at-the-provider" // of every user
)

const (
	// realmPath is that of the realm which every server has. A second one would take seconds to create.
	realmPath = "/realms/master"
	adminUser = "keycloak-admin"
	// timeout limits the download, the start and each request. It only ends hangs, so it is generous.
	timeout = 5 * time.Minute
)

//go:embed realm.json
var realm string

// Server is a Keycloak process behind its proxy.
type Server struct {
	// Issuer is the issuer of the tokens, and JWKS is the URL of the keys that sign them.
	Issuer, JWKS string

	t           testing.TB
	process     *apachekafka.Process
	direct      *url.URL // of the process
	public      string   // HOST:PORT of the proxy
	certificate tls.Certificate
	proxy       *http.Server
	adminToken  string
}

// Start starts a server with a certificate from ca, at which ConsoleClient has the given redirect
// URI. It does not wait, so that the test can start other things before it calls AwaitReady. The
// server is killed when the test ends.
func Start(t testing.TB, ca *testcert.CA, redirectURI string) *Server {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	installed, err := install(ctx)
	if err != nil {
		t.Fatalf("install Keycloak: %v", err)
	}

	s := &Server{t: t, certificate: ca.Server().Certificate()}
	s.direct = &url.URL{Scheme: "http", Host: s.freeAddr()}
	s.public = s.freeAddr()
	_, port, _ := net.SplitHostPort(s.public)
	origin := "https://localhost:" + port
	s.Issuer = origin + realmPath
	s.JWKS = s.Issuer + "/protocol/openid-connect/certs"

	home := t.TempDir()
	imports := filepath.Join(home, "data", "import")
	s.check(os.MkdirAll(imports, 0o755))
	values := strings.NewReplacer("${SIGNING_KEY}", s.newKey(), "${CLIENT_SECRET}", ClientSecret, "${REDIRECT_URI}", redirectURI)
	testcert.WriteFile(imports, "master-realm.json", []byte(values.Replace(realm)))

	s.process, err = apachekafka.StartProcess(filepath.Join(home, "output"), "java", s.arguments(installed, home, origin)...)
	s.check(err)
	t.Cleanup(s.stop)
	s.OpenProxy()
	return s
}

// arguments returns those of Keycloak's start script, with a JVM that is tuned for a short run.
func (s *Server) arguments(installed, home, origin string) []string {
	return []string{
		"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xms384m", "-Xmx512m",
		"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
		"--add-opens=java.base/java.util=ALL-UNNAMED", "--add-opens=java.base/java.util.concurrent=ALL-UNNAMED",
		"--add-opens=java.base/java.security=ALL-UNNAMED", "--add-opens=java.base/java.lang=ALL-UNNAMED",
		"-Djava.util.concurrent.ForkJoinPool.common.threadFactory=io.quarkus.bootstrap.forkjoin.QuarkusForkJoinWorkerThreadFactory",
		"-Djava.util.logging.manager=org.jboss.logmanager.LogManager", "-Dpicocli.disable.closures=true",
		"-Djava.net.preferIPv4Stack=true", "-Duser.language=en", "-Djava.io.tmpdir=" + home, "-Dkc.home.dir=" + home,
		// The distribution is built with the default options. Building it again would take as long as the start.
		"-Dkc.config.built=true",
		"-cp", filepath.Join(installed, "lib", "quarkus-run.jar"), "io.quarkus.bootstrap.runner.QuarkusEntryPoint",

		"start", "--verbose", "--import-realm", "--cache=local", "--db-url=jdbc:h2:mem:keycloak;DB_CLOSE_DELAY=-1;NON_KEYWORDS=VALUE",
		"--http-enabled=true", "--http-host=" + s.direct.Hostname(), "--http-port=" + s.direct.Port(),
		"--hostname=" + origin, "--proxy-headers=xforwarded",
		"--bootstrap-admin-username=" + adminUser, "--bootstrap-admin-password=" + Password,
	}
}

// AwaitReady waits until the server accepts logins.
func (s *Server) AwaitReady() {
	s.t.Helper()
	waittest.Poller{Interval: 100 * time.Millisecond, Timeout: timeout}.Await(s.t, "Keycloak", func() error {
		select {
		case <-s.process.Done():
			s.t.Fatal("Keycloak exited")
		default:
		}
		response, err := client.Get(s.direct.String() + realmPath)
		if err != nil {
			return err
		}
		return decode(response, nil)
	})
	s.logInAdmin()
}

// CloseProxy closes the proxy's port and connections, as if the provider were down.
func (s *Server) CloseProxy() {
	s.t.Helper()
	s.check(s.proxy.Close())
}

// OpenProxy undoes CloseProxy.
func (s *Server) OpenProxy() {
	s.t.Helper()
	listener, err := tls.Listen("tcp", s.public, &tls.Config{Certificates: []tls.Certificate{s.certificate}})
	s.check(err)

	proxy := &http.Server{Handler: &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(s.direct)
			r.SetXForwarded()
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}}
	s.proxy = proxy
	go func() { _ = proxy.Serve(listener) }() // until Close
}

func (s *Server) stop() {
	if s.proxy != nil {
		_ = s.proxy.Close() // the test may have closed it
	}
	if err := s.process.Kill(); err != nil {
		s.t.Error(err)
	}
	if s.t.Failed() {
		s.t.Logf("last output of Keycloak:\n%s", s.process.Output())
	}
}

// newKey returns an RSA key in Keycloak's form. The server would take seconds to generate one.
func (s *Server) newKey() string {
	s.t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	s.check(err)
	return base64.StdEncoding.EncodeToString(x509.MarshalPKCS1PrivateKey(key))
}

func (s *Server) freeAddr() string {
	s.t.Helper()
	address, err := brokerproc.FreeAddr()
	s.check(err)
	return address
}

func (s *Server) check(err error) {
	if s.t.Helper(); err != nil {
		s.t.Fatalf("Keycloak: %v", err)
	}
}
