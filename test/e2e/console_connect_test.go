//go:build integration

package e2e

import (
	"context"
	"crypto/x509/pkix"
	"fmt"
	"go/format"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/browser"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// copied clicks a button, and returns what it writes to the clipboard.
func (c *console) copied(button string) (text string) {
	c.t.Helper()
	c.Eval(`void (window.copied = null, navigator.clipboard.writeText = async (text) => { window.copied = text; })`, nil)
	c.Click("button", button)
	c.Await(`window.copied`)
	c.Eval(`window.copied`, &text)
	return text
}

// chooseSnippet shows the snippet of a client for a topic.
func (c *console) chooseSnippet(client, topic string) {
	c.t.Helper()
	c.Click("#connect .segments a", client)
	c.shows("#connect [aria-current]", client)
	c.Fill("[name=first-topic]", topic+string(browser.Enter))
	c.mentions("#connect pre", `"`+topic+`"`)
}

// runScript runs commands that must all succeed, and returns their output. They may download.
func runScript(t *testing.T, dir, script string, env ...string) string {
	t.Helper()
	out, err := tryScript(t, dir, script, env...)
	if err != nil {
		t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return out
}

// tryScript is runScript for a script that may fail.
func tryScript(t *testing.T, dir, script string, env ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-e", "-c", script)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// A new user has no right on the cluster, and sees no topic.
func TestConsoleFirstRecord(t *testing.T) {
	ask(t, question{
		prepare: func(c *console) {
			c.addUser("newcomer", "--operation create --operation write --topic mouse", "--operation create --operation write --topic keyboard")
			c.addUser("guest")
		},
		steps: func(c *console) {
			const password = "KAFKA_PASSWORD=" + consolePassword
			c.logIn("newcomer", "?client=go&topic="+url.QueryEscape(injected))
			c.mentions("#connect .program", `const topic = "hello"`)
			c.chooseSnippet("curl", c.input)
			c.inspect("first-record-curl")
			script := c.copied("Copy commands")
			if !strings.Contains(script, `"configs":{"dedup.by":"header"}`) {
				t.Errorf("the snippet needs more settings than dedup.by:\n%s", script)
			}
			if strings.Contains(script, consolePassword) {
				t.Errorf("the snippet has the password:\n%s", script)
			}
			for _, want := range []string{`"offset":0,"duplicate":false`, `"offset":0,"duplicate":true`} {
				if out := runScript(t, t.TempDir(), script, password); !strings.Contains(out, want) {
					t.Errorf("output of\n%s\nis\n%s\nwant %s", script, out, want)
				}
			}

			c.visit("")
			c.refresh()
			c.mentions(column("#topics", 1), c.input)
			c.shows("#connect h2")
			c.Click("a", "Connect a client")
			c.shows("#connect h2", "Produce your first record")
		},
		others: func(c *console) {
			c.logIn("guest", "")
			c.mentions("#connect .program", strings.Join(c.cluster.Addrs(), ","))
			c.mentions("#connect .program", `config.put("enable.idempotence", "true");`)
			c.mentions("#connect", "this needs CREATE and WRITE on the topic hello.")
			c.inspect("first-record-java")
		},
	})
}

// snippetCase is a node with one kind of security.
type snippetCase struct {
	name string
	args []string
	// user and password are for the page and the clients. With anonymous, the page has no login.
	user, password string
	anonymous      bool
	// properties are those of the admin's client, and env has the further variables of the snippets.
	properties string
	env        []string
}

// start returns the page's URL below a path prefix, and a function that runs a command as admin.
func (s snippetCase) start(t *testing.T) (page string, admin func(args ...string) string) {
	dir, args, properties := t.TempDir(), s.args, s.properties
	if s.user != "" {
		args = append(args, "--bootstrap-user=admin", "--bootstrap-password-file", testcert.WriteFile(dir, "admin", []byte(consolePassword)))
		properties += "\nsasl.username=admin\nsasl.password=" + consolePassword
	}
	b := ownBroker(t, brokerproc.Config{Data: filepath.Join(dir, "data"), Args: args})
	file := testcert.WriteFile(dir, "admin.properties", []byte(properties))
	admin = func(args ...string) string { return mustRun(t, b, "", append(args, "-F", file)...) }
	if s.user != "" {
		admin("user", "create", s.user, "--password-file", testcert.WriteFile(dir, "password", []byte(s.password)))
		for _, topic := range []string{"first", "Java", "Python", "Go", "curl"} {
			admin("acl", "allow", "User:*", "--operation", "create", "--operation", "write", "--topic", topic)
		}
	}
	proxy := httptest.NewServer(http.StripPrefix("/it's/kafka", &httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: b.Config().HTTP}) },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL + "/it's/kafka/", admin
}

// TestConsoleSnippets runs what the first page offers, with the client libraries that its commands
// download.
func TestConsoleSnippets(t *testing.T) {
	ca, dir := testcert.NewCA(), t.TempDir()
	cert, key := ca.Server("127.0.0.1").Write(dir, "tls")
	caFile, client := ca.Write(dir, "ca"), ca.Client(pkix.Name{CommonName: "client"})
	clientFile := testcert.WriteFile(dir, "client.pem", slices.Concat(client.CertPEM, client.KeyPEM))
	const password = `p"a\s's $HOME;`
	cases := []snippetCase{{
		name: "TLS, certificate and SCRAM", user: `o'"\u0022$(id)` + "`" + injected[:6], password: password,
		args: []string{"--http-auth", "--sasl=SCRAM-SHA-512", "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", caFile},
		properties: fmt.Sprintf("security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.ca.location=%s\n"+
			"ssl.certificate.location=%s\nssl.key.location=%[2]s", caFile, clientFile),
		env: []string{"KAFKA_CA_FILE=" + caFile, "KAFKA_CERT_FILE=" + clientFile},
	}, {
		name: "PLAIN", user: "zoë😀", password: password,
		args: []string{"--http-auth", "--sasl=PLAIN"}, properties: "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN",
	}, {
		name: "page without a login", user: "app", password: password, anonymous: true, env: []string{"KAFKA_USER=app"},
		args: []string{"--http-allow-anonymous", "--sasl=SCRAM-SHA-256"}, properties: "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256",
	}, {
		name: "no security",
	}}
	c := &console{Browser: browser.Start(t), t: t}
	c.Resize(desktopWidth, desktopHeight)
	for i, s := range cases {
		page, admin := s.start(t)
		c.Open(page)
		if s.user != "" && !s.anonymous {
			// The driver cannot type characters beyond the Basic Multilingual Plane.
			c.Fill(".login [name=password]", s.password)
			c.Eval(`document.querySelector(".login [name=user]").value = `+browser.Literal(s.user), nil)
			c.Press(browser.Enter)
		}
		for _, client := range []string{"Java", "Python", "Go", "curl"} {
			// In the first case each snippet creates its topic, and then runs again. In the others,
			// they share a topic, in which all but the first find their record.
			topic, runs := client, 2
			if i > 0 {
				topic, runs = "first", 1
			}
			c.chooseSnippet(client, topic)
			for run := range runs {
				out := c.runSnippet(filepath.Join(dir, client), snippetAmount, append(s.env, "KAFKA_PASSWORD="+s.password))
				keys := admin("consume", topic, "-e", "-f", `%k\n`)
				if keys != "customer-7\n" || !strings.Contains(out, "acknowledged at offset 0") && !strings.Contains(out, `"offset":0`) {
					t.Errorf("%s, %s, run %d: keys %q and output\n%s\nwant one record at offset 0", s.name, client, run+1, keys, out)
				}
			}
			if i == 0 {
				c.checkSnippetConflict(filepath.Join(dir, client), topic, admin, append(s.env, "KAFKA_PASSWORD="+s.password))
			}
			if producers := admin("producers", topic, "--json"); !strings.Contains(producers, `"producer_id"`) {
				t.Errorf("%s, %s: producers = %s, want an idempotent one", s.name, client, producers)
			}
		}
		c.mustHaveNoErrors()
		c.Open("about:blank")
	}
}

// snippetAmount is the amount of the payment that the snippets send.
const snippetAmount = "40.00"

// checkSnippetConflict runs a snippet with another amount on the topic that the snippet created.
func (c *console) checkSnippetConflict(dir, topic string, admin func(args ...string) string, env []string) {
	c.t.Helper()
	described := admin("topic", "describe", topic, "--json")
	for name, value := range settings.RecommendedKeys() {
		if !strings.Contains(described, fmt.Sprintf("%q:%q", name, value)) {
			c.t.Errorf("topic %s lacks %s=%s:\n%s", topic, name, value, described)
		}
	}

	const amount = "999.00"
	out, err := tryScript(c.t, dir, c.prepareSnippet(dir, amount), env...)
	if err == nil && !strings.Contains(out, "IDEMPOTENCY_KEY_CONFLICT") { // curl only prints the error
		c.t.Errorf("topic %s: the snippet does not report the conflict:\n%s", topic, out)
	}
	if conflicts := admin("key", "conflicts", topic, "--json"); !strings.Contains(conflicts, amount) {
		c.t.Errorf("topic %s: conflicts = %q, want the payment of %s", topic, conflicts, amount)
	}
}

// runSnippet follows the page's steps in dir with the given amount in the payment, and returns
// their output. If dir exists, it has the libraries, and only the last command runs.
func (c *console) runSnippet(dir, amount string, env []string) string {
	c.t.Helper()
	return runScript(c.t, dir, c.prepareSnippet(dir, amount), env...)
}

// prepareSnippet writes the page's program into dir, and returns the commands that run it.
func (c *console) prepareSnippet(dir, amount string) string {
	c.t.Helper()
	copied := func(button string) string { return strings.ReplaceAll(c.copied(button), snippetAmount, amount) }
	script, file := copied("Copy commands"), c.Texts("#connect .program h3 code")
	if err := os.Mkdir(dir, 0o700); err != nil && len(file) > 0 {
		script = script[strings.LastIndex(script, "\n"):]
	}
	if len(file) > 0 {
		program := copied("Copy program")
		testcert.WriteFile(dir, file[0], []byte(program))
		if formatted, _ := format.Source([]byte(program)); file[0] == "main.go" && string(formatted) != program {
			c.t.Errorf("gofmt changes the program:\n%s", program)
		}
	}
	return script
}
