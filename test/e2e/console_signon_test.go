//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/browser"
	"github.com/oncemq/oncemq/internal/testutil/keycloak"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// shortLifetime is that of the tokens whose expiry the test waits for. A node must get the time to
// verify one, also on a busy machine.
const shortLifetime = 5 * time.Second

// signOn is a browser on the console of three nodes behind a load balancer, which trust Keycloak.
//
// The provider's user ann is in the group support, which may read the topic payments. She may read
// the topic notes in her own right, and may not read the topic salaries.
type signOn struct {
	*console
	ca       *testcert.CA
	provider *keycloak.Server
	balancer *balancer
	nodes    []string // HOST:PORT of each HTTP port
	http     *http.Client
	// firstToken is an access token of ann from seconds before the key is rotated. For one from the
	// same second, a node cannot tell a retired key from a new one, and responds with 503.
	firstToken string
}

// TestConsoleSingleSignOn checks sessions and tokens with a real provider. Its steps share one
// Keycloak, one cluster and one browser, and build on each other.
func TestConsoleSingleSignOn(t *testing.T) {
	s := startSignOn(t)
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"PKCE is required", s.checkPKCERequired},
		{"sign-on", s.checkSignOn},
		{"same rights", s.checkSameRights},
		{"logout", s.checkLogout},
		{"name of a local user", s.checkLocalName},
		{"renewal", s.checkRenewal},
		{"rotated key", s.checkRotatedKey},
		{"rejected renewal", s.checkRejectedRenewal},
		{"outage", s.checkOutage},
		{"other origins", s.checkOtherOrigins},
		{"changed password and deleted user", s.checkChangedUser},
		{"end of the outage", s.checkEndOfOutage},
	} {
		started := time.Now()
		step.run()
		t.Logf("%s: %v", step.name, time.Since(started).Round(time.Millisecond))
	}
	s.Open("about:blank")
}

func startSignOn(t *testing.T) *signOn {
	ctx, cancel := context.WithTimeout(t.Context(), 20*waitTimeout)
	t.Cleanup(cancel)
	s := &signOn{ca: testcert.NewCA()}
	s.balancer = startBalancer(t, s.ca)
	page := s.balancer.URL + "/"
	s.provider = keycloak.Start(t, s.ca, page)
	s.http = &http.Client{Timeout: waitTimeout, Transport: &http.Transport{TLSClientConfig: s.ca.ClientConfig(), DisableKeepAlives: true}}

	dir, passwordFile := writeAdminFiles(t)
	caFile := s.ca.Write(dir, "ca")
	cert, key := s.ca.Server().Write(dir, "node")
	properties, err := os.ReadFile(filepath.Join(dir, "admin.properties"))
	noError(t, err)
	testcert.WriteFile(dir, "admin.properties", fmt.Appendf(properties, "\nsecurity.protocol=SASL_SSL\nssl.ca.location=%s", caFile))

	// The build and the browser use the time of Keycloak's start. The nodes wait for it, because they
	// pause after a failure to read its keys.
	oncemq(t)
	s.console = &console{Browser: browser.Start(t), t: t, ctx: ctx, url: page, dir: dir}
	s.provider.AwaitReady()
	s.cluster = launchCluster(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance}, Args: []string{
		"--cluster-secret-file", testcert.WriteFile(dir, "cluster-secret", []byte(strings.Repeat("0123456789abcdef", 4))),
		"--tls-cert", cert, "--tls-key", key, "--http-tls-cert", cert, "--http-tls-key", key,
		"--sasl=SCRAM-SHA-512,OAUTHBEARER", "--bootstrap-user=admin", "--bootstrap-password-file", passwordFile,
		"--oauth-issuer", s.provider.Issuer, "--oauth-jwks", s.provider.JWKS, "--oauth-ca", caFile, "--oauth-audience", keycloak.Audience,
		"--oauth-subject-claim", keycloak.NameClaim, "--oauth-groups-claim", keycloak.GroupsClaim,
		"--oidc-client-id", keycloak.ConsoleClient,
		"--oidc-client-secret-file", testcert.WriteFile(dir, "client-secret", []byte(keycloak.ClientSecret)),
	}})
	s.provider.AddGroup("support")
	s.provider.AddUser("ann", "support")
	s.provider.AddUser("admin")

	for i := range s.cluster.Nodes() {
		s.nodes = append(s.nodes, s.cluster.Config(i).HTTP)
	}
	s.balancer.use(s.nodes)
	s.awaitStatus("readyz", nil, http.StatusOK)
	s.prepareCluster()
	s.Resize(desktopWidth, desktopHeight)
	s.EmulateMedia("prefers-color-scheme", "light")
	return s
}

func (s *signOn) prepareCluster() {
	s.client = newFranz(s.t, s.cluster.Node(0), loginAs("admin"), kgo.DialTLSConfig(s.ca.ClientConfig()), kgo.MetadataMinAge(metadataAge))
	s.admin = kadm.NewClient(s.client)
	eventually(s.t, func() (bool, string) {
		brokers, err := s.admin.ListBrokers(s.ctx)
		return len(brokers) == s.cluster.Nodes(), fmt.Sprintf("nodes = %v, %v", brokers, err)
	})
	for _, topic := range []string{"payments", "notes", "salaries"} {
		s.createTopic(topic, 1, 3)
		s.produce(&kgo.Record{Topic: topic, Value: []byte("one of the " + topic)})
	}
	s.oncemq("acl", "allow", "Group:support", "--operation", "read", "--topic", "payments")
	s.oncemq("acl", "allow", "User:ann", "--operation", "read", "--topic", "notes")
	s.addUser("local", "--operation read --topic payments")
	s.awaitMetadata()
}

// get sends a request to one node, as the balancer would. The status is 0 if there is no response.
func (s *signOn) get(node, path string, credentials http.Header) (status int, body string) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.ctx, http.MethodGet, "https://"+node+"/"+path, nil)
	noError(s.t, err)
	request.Host = s.balancer.Listener.Addr().String()
	if credentials != nil {
		request.Header = credentials
	}
	response, err := s.http.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	noError(s.t, err)
	return response.StatusCode, string(content)
}

// mustGet checks the status with which every node responds.
func (s *signOn) mustGet(path string, credentials http.Header, want int) {
	s.t.Helper()
	for i, node := range s.nodes {
		if status, body := s.get(node, path, credentials); status != want {
			s.t.Fatalf("GET /%s on node %d = %d %s, want %d", path, i+1, status, body, want)
		}
	}
}

// awaitStatus waits until every node responds with a status.
func (s *signOn) awaitStatus(path string, credentials http.Header, want int) {
	s.t.Helper()
	for i, node := range s.nodes {
		eventually(s.t, func() (bool, string) {
			status, body := s.get(node, path, credentials)
			return status == want, fmt.Sprintf("GET /%s on node %d = %d %s, want %d", path, i+1, status, body, want)
		})
	}
}

// recordsPath returns the route of the API that reads a topic.
func recordsPath(topic string) string { return "v1/topics/" + topic + "/records?partition=0" }

func bearer(token string) http.Header { return http.Header{"Authorization": {"Bearer " + token}} }

// cookie returns the credentials of the browser's session.
func (s *signOn) cookie() http.Header {
	s.t.Helper()
	cookies := s.Cookies(s.url)
	if len(cookies) != 1 || !cookies[0].HTTPOnly || !cookies[0].Secure || cookies[0].SameSite != "Strict" {
		s.t.Fatalf("cookies = %+v, want one that is HttpOnly, Secure and SameSite=Strict", cookies)
	}
	return http.Header{"Cookie": {cookies[0].Name + "=" + cookies[0].Value}}
}

// kafkaTopics returns the topics that a token's user may describe on the Kafka port.
func (s *signOn) kafkaTopics(token string) ([]string, error) {
	client := newFranz(s.t, s.cluster.Node(0), kgo.DialTLSConfig(s.ca.ClientConfig()), kgo.SASL(oauth.Auth{Token: token}.AsMechanism()))
	defer client.Close()
	topics, err := kadm.NewClient(client).ListTopics(s.ctx)
	return topics.Names(), err
}

func (s *signOn) mustSeeOnKafkaPort(token string, want ...string) {
	s.t.Helper()
	if topics, err := s.kafkaTopics(token); err != nil || !slices.Equal(topics, want) {
		s.t.Fatalf("topics on the Kafka port = %q, %v; want %q", topics, err, want)
	}
}

// mustRejectToken checks that neither the API nor the Kafka port accepts a token.
func (s *signOn) mustRejectToken(token string) {
	s.t.Helper()
	s.mustGet("v1/session", bearer(token), http.StatusUnauthorized)
	if topics, err := s.kafkaTopics(token); !errors.Is(err, kerr.SaslAuthenticationFailed) {
		s.t.Fatalf("topics on the Kafka port = %q, %v; want a failed login", topics, err)
	}
}

// goToProvider starts a sign-on from a route, in a browser that has no session anywhere.
func (s *signOn) goToProvider(route string) {
	s.t.Helper()
	s.openLogin(route)
	s.Click(".login button", "single sign-on")
	s.Await(`document.querySelector("#kc-form-login")`)
}

func (s *signOn) logInAtProvider(user string) {
	s.t.Helper()
	s.Fill("#username", user)
	s.Fill("#password", keycloak.Password+string(browser.Enter))
}

// signOnAnn makes a new session for ann, whose page shows the records of a topic.
func (s *signOn) signOnAnn(topic string) {
	s.t.Helper()
	s.goToProvider("topics/" + topic + "/records")
	s.logInAtProvider("ann")
	s.mentions("#records", "one of the "+topic)
}

// checkPKCERequired shows that the later steps would fail without PKCE, and that the page displays
// a provider's error.
func (s *signOn) checkPKCERequired() {
	s.openLogin("topics")
	s.shows(".login button", "Log in with single sign-on", "Log in")
	s.inspect("login-sign-on")
	s.goToProvider("topics")
	s.Eval(`location.replace(location.href.replace(/code_challenge/g, "ignored"))`, nil)
	s.mentions(".login [role=alert]", "The identity provider did not log you in: Missing parameter: code_challenge")
	s.Await(`location.search === "" && location.hash === "#/topics"`)
	s.inspect("login-sign-on-rejected")
}

func (s *signOn) checkSignOn() {
	isPost := func(e exchange) bool { return e.method == http.MethodPost }
	s.balancer.take(isPost)
	s.signOnAnn("payments")
	if posts := s.balancer.take(isPost); len(posts) != 2 || posts[0].node == posts[1].node {
		s.t.Fatalf("POST requests = %+v, want the start and the callback on different nodes", posts)
	}

	s.Await(`location.hash === "#/topics/payments/records" && navigation.entries().every((e) => !e.url.includes("code="))`)
	s.shows(".session b, .session li", "User:ann", "Group:support")
	s.inspect("signed-on")
}

func (s *signOn) checkSameRights() {
	s.firstToken = s.provider.AccessToken("ann")
	s.mustSeeOnKafkaPort(s.firstToken, "notes", "payments")
	s.visit("topics")
	s.shows(column("#topics", 1), "notes", "payments")

	for _, credentials := range []http.Header{s.cookie(), bearer(s.firstToken)} {
		var session struct{ Principal string }
		_, body := s.get(s.nodes[0], "v1/session", credentials)
		if err := json.Unmarshal([]byte(body), &session); err != nil || session.Principal != "User:ann" {
			s.t.Fatalf("session = %s, want that of User:ann", body)
		}
		s.mustGet(recordsPath("payments"), credentials, http.StatusOK)
		s.mustGet(recordsPath("notes"), credentials, http.StatusOK)
		s.mustGet(recordsPath("salaries"), credentials, http.StatusForbidden)
	}

	// She has no password that a program could use.
	s.visit("?client=curl")
	s.mentions("#connect pre", `-H "Authorization: Bearer $ACCESS_TOKEN"`)
}

func (s *signOn) checkLogout() {
	s.visit("topics/notes/records")
	cookie := s.cookie()
	s.Click("aside button", "Log out")
	s.mentions(".login .notice", "You are still logged in at your identity provider.")
	s.inspect("signed-off")
	s.mustGet("v1/session", cookie, http.StatusUnauthorized)
	if cookies := s.Cookies(s.url); len(cookies) != 0 {
		s.t.Errorf("cookies after the logout = %+v, want none", cookies)
	}

	// As the page has said, the provider asks for no password.
	s.Click(".login button", "single sign-on")
	s.mentions("#records", "one of the notes")
}

func (s *signOn) checkLocalName() {
	s.goToProvider("")
	s.logInAtProvider("admin")
	s.mentions(".login [role=alert]", "local user")
	if cookies := s.Cookies(s.url); len(cookies) != 0 {
		s.t.Errorf("cookies after the rejected sign-on = %+v, want none", cookies)
	}
	s.mustRejectToken(s.provider.AccessToken("admin"))
}

// checkRenewal removes ann from her group. Only a renewal can tell her session about that.
func (s *signOn) checkRenewal() {
	s.provider.SetTokenLifetime(keycloak.ConsoleClient, shortLifetime)
	s.signOnAnn("payments")
	cookie := s.cookie()
	s.provider.LeaveGroup("ann", "support")
	s.mustSeeOnKafkaPort(s.provider.AccessToken("ann"), "notes")

	s.awaitStatus(recordsPath("payments"), cookie, http.StatusForbidden)
	s.mustGet(recordsPath("notes"), cookie, http.StatusOK)
	s.Reload()
	s.shows(".session b, .session li", "User:ann")
	s.mentions(".empty h3", "Not allowed")
}

// checkRotatedKey also lets a bearer token expire, which outlives the ID tokens of the old key.
func (s *signOn) checkRotatedKey() {
	s.mustGet("v1/session", bearer(s.firstToken), http.StatusOK)
	s.provider.RotateKey()

	current := s.provider.AccessToken("ann")
	s.awaitStatus("v1/session", bearer(current), http.StatusOK)
	s.mustSeeOnKafkaPort(current, "notes")
	s.mustRejectToken(s.firstToken)

	s.provider.SetTokenLifetime(keycloak.ProgramClient, shortLifetime)
	brief := s.provider.AccessToken("ann")
	s.mustGet("v1/session", bearer(brief), http.StatusOK)
	s.provider.SetTokenLifetime(keycloak.ProgramClient, time.Hour)
	s.awaitStatus("v1/session", bearer(brief), http.StatusUnauthorized)
	s.mustRejectToken(brief)

	s.mustGet(recordsPath("notes"), s.cookie(), http.StatusOK)
}

func (s *signOn) checkRejectedRenewal() {
	s.visit("topics/notes/records") // a denied view polls only rarely
	cookie := s.cookie()
	s.provider.EndSessions("ann")
	s.awaitSessionEnd(cookie)
}

// awaitSessionEnd waits until all nodes reject the browser's session, and the page says so.
func (s *signOn) awaitSessionEnd(cookie http.Header) {
	s.t.Helper()
	s.awaitStatus("v1/session", cookie, http.StatusUnauthorized)
	s.refresh()
	s.shows(".login .notice", "Your session has ended. Log in to continue.")
}

// checkOutage leaves the provider down for the next steps, which need only local users.
func (s *signOn) checkOutage() {
	s.signOnAnn("notes")
	cookie := s.cookie()
	token := s.provider.AccessToken("ann")
	s.provider.CloseProxy()
	s.awaitSessionEnd(cookie)
	s.mustGet(recordsPath("notes"), bearer(token), http.StatusOK) // the nodes have the keys

	terminate(s.t, s.cluster.Node(1))
	noError(s.t, s.cluster.Start(1))
	s.awaitStatus("readyz", nil, http.StatusOK)

	s.Click(".login button", "single sign-on")
	s.mentions(".login [role=alert]", "identity provider")
	s.inspect("login-provider-down")
	s.enterPassword("admin", consolePassword)
	s.mentions("#records", "one of the notes")
	s.awaitStatus(recordsPath("salaries"), s.cookie(), http.StatusOK)
}

// checkOtherOrigins runs scripts on pages of two other origins, while the admin has a session. The
// browser sends the cookie for the first, which differs from the console only in its port.
func (s *signOn) checkOtherOrigins() {
	other := startTLSServer(s.t, s.ca, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<!doctype html><title>Another site</title>")
	}))
	for _, origin := range []string{other.URL, strings.Replace(other.URL, "127.0.0.1", "localhost", 1)} {
		s.Open(origin)
		var outcomes []string
		s.Eval(fmt.Sprintf(`Promise.allSettled([
			["v1/topics", { method: "POST", mode: "no-cors", body: '{"topic":"forged"}' }],
			["console/session", { method: "POST", mode: "no-cors", body: JSON.stringify({ user: "local", password: %q }) }],
			["console/session", { method: "DELETE" }],
			["console/session"],
			[%q],
		].map(([path, options]) => fetch(%q + path, { ...options, credentials: "include" })))
			.then((all) => all.slice(2).map((one) => one.status))`, consolePassword, recordsPath("salaries"), s.url), &outcomes)
		if slices.Contains(outcomes, "fulfilled") {
			s.t.Errorf("outcomes of the readable requests from %s = %q, want all rejected", origin, outcomes)
		}

		exchanges := s.balancer.take(func(e exchange) bool { return e.origin == origin })
		hadCookie := slices.ContainsFunc(exchanges, func(e exchange) bool { return e.hasCookie })
		admitted := slices.ContainsFunc(exchanges, func(e exchange) bool { return e.status != http.StatusForbidden })
		if len(exchanges) < 5 || admitted || hadCookie != (origin == other.URL) {
			s.t.Errorf("requests from %s = %+v, want 5 with status 403, and cookies only from the same site", origin, exchanges)
		}
	}

	// A link from another site leads to the session, although the browser follows it without the cookie.
	s.Eval(fmt.Sprintf(`location.assign(%q)`, s.url+"#/topics"), nil)
	s.shows(".session b", "User:admin")
	s.shows(column("#topics", 1), "notes", "payments", "salaries")
}

func (s *signOn) checkChangedUser() {
	const newPassword = "another-long-password"
	s.logIn("local", "topics/payments/records")
	cookie := s.cookie()
	s.mustGet(recordsPath("payments"), cookie, http.StatusOK)
	s.oncemq("user", "password", "local", "--password-file", testcert.WriteFile(s.dir, "new-password", []byte(newPassword)))
	s.awaitSessionEnd(cookie)

	s.enterPassword("local", newPassword)
	s.mentions("#records", "one of the payments")
	cookie = s.cookie()
	s.mustGet(recordsPath("payments"), cookie, http.StatusOK)
	s.oncemq("user", "delete", "local")
	s.awaitSessionEnd(cookie)
}

// checkEndOfOutage needs no restart, also of the node that has started without the provider's keys.
func (s *signOn) checkEndOfOutage() {
	s.provider.OpenProxy()
	s.signOnAnn("notes")
	s.awaitStatus(recordsPath("notes"), bearer(s.provider.AccessToken("ann")), http.StatusOK)
}
