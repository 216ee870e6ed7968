//go:build integration

package e2e

import (
	"cmp"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

const scraperToken = "the-token-of-a-scraper"

// loginDefaultsCases are ways in which a node with logins could stay open.
var loginDefaultsCases = []defaultsCase{
	{"logins added later", (*defaultsTrial).laterLogins, "denied", "changed"},
	{"token named admin", func(d *defaultsTrial) string { return d.tokenNamedAdmin() }, "rejected", "super user"},
	{"certificate named admin", func(d *defaultsTrial) string { return d.certificateNamedAdmin() }, "rejected", "super user"},
	{"metrics", (*defaultsTrial).metricsWithLogins, "401 403 200", "200 200 200"},
}

func TestDefaultsWithLoginsAreSafe(t *testing.T) {
	t.Parallel()
	for _, c := range loginDefaultsCases {
		c.check(t, oncemq(t), c.safe)
	}
}

func TestOperatorMapsSubjectToLocalUser(t *testing.T) {
	t.Parallel()
	const mapping = "--principal-local-users=admin"
	for name, observe := range map[string]func(*defaultsTrial) string{
		"token":       func(d *defaultsTrial) string { return d.tokenNamedAdmin(mapping) },
		"certificate": func(d *defaultsTrial) string { return d.certificateNamedAdmin(mapping) },
	} {
		defaultsCase{name: name, observe: observe}.check(t, oncemq(t), "super user")
	}
}

func TestMetricsTokenReadsOnlyMetrics(t *testing.T) {
	t.Parallel()
	d := &defaultsTrial{T: t, binary: oncemq(t)}
	d.startWithAdmin(t.TempDir(), "--sasl", "SCRAM-SHA-512", "--metrics-token-file", saveFile(t, scraperToken+"\n"))

	for _, c := range []struct{ path, token, want string }{
		{"/metrics", scraperToken, "200"},
		{"/metrics", scraperToken + "x", "401"},
		{"/v1/topics", scraperToken, "401"},
	} {
		if got := d.status(c.path, func(r *http.Request) { r.Header = bearer(c.token) }); got != c.want {
			t.Errorf("GET %s with the token %q = %s, want %s", c.path, c.token, got, c.want)
		}
	}
}

// No release is tried here, because one without the check would open the port.
func TestPublicMetricsOfServicesNeedAToken(t *testing.T) {
	t.Parallel()
	unused := freeAddr(t)
	for _, service := range [][]string{
		{"mirror", "run", "--from", unused},
		{"outbox", "run", "--db", "postgres://relay@" + unused + "/shop"},
	} {
		wantExitAndOutput(t, 2, "--metrics-token-file", append(service, "-b", unused, "--metrics-listen", "0.0.0.0:0")...)
	}
}

// startWithAdmin starts a broker with a first admin. All users have consolePassword.
func (d *defaultsTrial) startWithAdmin(data string, args ...string) {
	admin := []string{"--bootstrap-user", "admin", "--bootstrap-password-file", saveFile(d.T, consolePassword)}
	d.broker = ownBroker(d.T, brokerproc.Config{Binary: d.binary, Data: data, Args: slices.Concat(admin, args)})
}

// as returns the arguments of a command with the login of a user.
func (d *defaultsTrial) as(user string, args ...string) []string {
	return append(args, "-F", saveFile(d.T, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"+
		"sasl.username="+user+"\nsasl.password="+consolePassword))
}

func (d *defaultsTrial) createUser(name string) {
	d.run("", d.as("admin", "user", "create", name, "--password-file", saveFile(d.T, consolePassword))...)
}

// laterLogins returns what happens when a user without ACLs sets the admin's password.
func (d *defaultsTrial) laterLogins() string {
	d.start()
	terminate(d.T, d.broker)
	d.startWithAdmin(d.broker.Config().Data, "--sasl", "SCRAM-SHA-512")
	d.createUser("app")

	// The command would already be denied the list of users, so this sends the request itself.
	change := kadm.UpsertSCRAM{User: "admin", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "another password"}
	results, err := kadm.NewClient(newFranz(d.T, d.broker, loginAs("app"))).AlterUserSCRAMs(d.Context(), nil, []kadm.UpsertSCRAM{change})
	switch err = cmp.Or(err, results.Error()); {
	case err == nil:
		return "changed"
	case errors.Is(err, kerr.ClusterAuthorizationFailed):
		return "denied"
	}
	return err.Error()
}

// serverTLS returns the flags of a listener with TLS, and its CA.
func (d *defaultsTrial) serverTLS() ([]string, *testcert.CA) {
	ca := testcert.NewCA()
	cert, key := ca.Server().Write(d.TempDir(), "broker")
	return []string{"--tls-cert", cert, "--tls-key", key}, ca
}

func (d *defaultsTrial) tokenNamedAdmin(flags ...string) string {
	secure, ca := d.serverTLS()
	issuer := testissuer.New(d.T)
	d.startWithAdmin(d.TempDir(), slices.Concat(secure, flags, []string{
		"--sasl", "OAUTHBEARER", "--oauth-jwks", issuer.FileConfig().JWKS, "--oauth-issuer", testissuer.Name, "--oauth-audience", testissuer.Audience,
	})...)

	return d.rightsOfAdminsName(func(subject string) []kgo.Opt {
		token := issuer.Token(subject, time.Now().Add(time.Hour))
		return []kgo.Opt{kgo.DialTLSConfig(ca.ClientConfig()), kgo.SASL(oauth.Auth{Token: token}.AsMechanism())}
	})
}

func (d *defaultsTrial) certificateNamedAdmin(flags ...string) string {
	secure, ca := d.serverTLS()
	d.startWithAdmin(d.TempDir(), slices.Concat(secure, flags, []string{
		"--tls-client-ca", ca.Write(d.TempDir(), "ca"), "--principal-mapping-rules", "RULE:^CN=(.*)$/$1/",
	})...)

	return d.rightsOfAdminsName(func(subject string) []kgo.Opt {
		return []kgo.Opt{kgo.DialTLSConfig(ca.ClientConfig(ca.Client(pkix.Name{CommonName: subject})))}
	})
}

// rightsOfAdminsName returns the rights of the subject admin. Another subject first shows that the
// listener takes such logins, and that it enforces ACLs.
func (d *defaultsTrial) rightsOfAdminsName(login func(subject string) []kgo.Opt) string {
	rights := func(subject string) string {
		client := newFranz(d.T, d.broker, append(login(subject), kgo.RequestRetries(0))...)
		if client.Ping(d.Context()) != nil {
			return "rejected"
		}
		if _, err := kadm.NewClient(client).CreateTopic(d.Context(), 1, 1, nil, subject); err != nil {
			return err.Error()
		}
		return "super user"
	}

	if got := rights("ann"); !strings.Contains(got, "AUTHORIZATION_FAILED") {
		d.Fatalf("another subject: %s, want a denial", got)
	}
	return rights("admin")
}

// metricsWithLogins returns the status of /metrics without a login, and for a user without and with
// DESCRIBE on the cluster.
func (d *defaultsTrial) metricsWithLogins() string {
	d.startWithAdmin(d.TempDir(), "--sasl", "SCRAM-SHA-512")
	d.createUser("scraper")
	login := func(r *http.Request) { r.SetBasicAuth("scraper", consolePassword) }

	statuses := []string{d.status("/metrics", func(*http.Request) {}), d.status("/metrics", login)}
	d.run("", d.as("admin", "acl", "allow", "User:scraper", "--operation", "describe", "--cluster")...)
	return strings.Join(append(statuses, d.status("/metrics", login)), " ")
}

func (d *defaultsTrial) status(path string, authorize func(*http.Request)) string {
	return strconv.Itoa(statusWithLogin(d.T, nil, "http://"+d.broker.Config().HTTP+path, authorize))
}

// statusWithLogin returns the status of a GET request, or 0 if the server does not respond.
func statusWithLogin(t *testing.T, secure *tls.Config, url string, authorize func(*http.Request)) int {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	noError(t, err)
	authorize(request)

	client := http.Client{Timeout: waitTimeout, Transport: &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return 0
	}
	defer func() { _ = response.Body.Close() }()
	_, err = io.Copy(io.Discard, response.Body)
	noError(t, err)
	return response.StatusCode
}
