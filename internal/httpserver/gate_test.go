package httpserver

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
)

// naming responds with its name and the caller.
func naming(name string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s := request.SessionFrom(r.Context()); s != nil {
			fmt.Fprintln(w, name, s.Listener.Name, s.Principal, s.Address, s.Login[0])
		} else {
			fmt.Fprintln(w, name)
		}
	})
}

// mounted returns all routes of a node.
func mounted(access Access, accounts Accounts) *Gate {
	g := &Gate{Access: access, Operations: Handler(func() error { return nil }, NewMetrics("1", "a"), true), Now: time.Now}
	g.Open(Node{Accounts: accounts, Page: naming("page"), API: naming("api")})
	return g
}

// withoutLogins is the Access of a node with the default configuration.
var withoutLogins = Access{Console: Loopback, Metrics: Anywhere}

func mountedWithLogin(t *testing.T, access Access) *Gate {
	l := openLogin(t)
	access.Login = l.gate.Login
	return mounted(access, l.oneUser)
}

func openLogin(t *testing.T) *loginTest {
	l := newLoginTest(t)
	l.user.ID[0] = 7
	l.open(l.oneUser)
	return l
}

func respond(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func requestFrom(client, method, path string) *http.Request {
	r := httptest.NewRequest(method, path, nil)
	r.RemoteAddr, r.Host = client, "localhost:9644"
	return r
}

// The kinds of Host header.
const (
	loopbackHost = iota
	knownHost
	foreignHost
)

var (
	clients = []struct {
		remote, address string
		loopback        bool
	}{
		{"127.0.0.1:1", "127.0.0.1", true}, {"[::1]:1", "::1", true}, {"[::ffff:127.0.0.2]:1", "127.0.0.2", true},
		{"192.0.2.1:1", "192.0.2.1", false}, {"[2001:db8::1]:1", "2001:db8::1", false},
	}
	hosts = map[string]int{
		"LocalHost": loopbackHost, "127.0.0.1:9644": loopbackHost, "[::1]:9644": loopbackHost, "[::1]": loopbackHost,
		"192.0.2.9:9644": knownHost, "0.0.0.0": knownHost, "[2001:db8::9]": knownHost, "node.EXAMPLE:9644": knownHost,
		"": foreignHost, "localhost.example": foreignHost, "127.0.0.1.example": foreignHost, "a.node.example": foreignHost,
	}
	// origins are the headers of browsers. HOST stands for the Host header.
	origins = []struct {
		origin, site, dest string
		reads, writes      bool
	}{
		{"", "", "", true, true},
		{"http://HOST", "", "", true, true},
		{"http://HOST", "same-origin", "empty", true, true},
		{"", "none", "document", true, true},
		{"", "cross-site", "document", true, false},
		{"", "cross-site", "iframe", false, false},
		{"http://localhost:3000", "same-site", "empty", false, false},
		{"http://other.example", "", "", false, false},
		{"http://HOST", "cross-site", "empty", false, false},
	}
)

// accessCase is one combination of a node's configuration and a request.
type accessCase struct {
	mode                 string
	tls                  bool
	client, origin       int
	host, method, header string // header is that of a proxy, or ""
	password             string
}

func (c accessCase) request() *http.Request {
	r := requestFrom(clients[c.client].remote, c.method, "/v1/topics")
	o := origins[c.origin]
	r.Host = c.host
	r.Header = http.Header{"Origin": {strings.Replace(o.origin, "HOST", c.host, 1)}, "Sec-Fetch-Site": {o.site}, "Sec-Fetch-Dest": {o.dest}}
	if c.tls {
		r.TLS = new(tls.ConnectionState)
	}
	if c.header != "" {
		r.Header.Set(c.header, "127.0.0.1")
	}
	if c.password != "" {
		r.SetBasicAuth("app", c.password)
	}
	return r
}

// want returns the status, and the caller if it is 200.
func (c accessCase) want() (int, string) {
	client, o := clients[c.client], origins[c.origin]
	takesLogins := c.mode == "login" || c.mode == "mixed"
	canLogIn := takesLogins && (c.tls || client.loopback)
	local := client.loopback && hosts[c.host] == loopbackHost && c.header == ""

	switch {
	case c.method == "GET" && !o.reads, c.method == "POST" && !o.writes:
	case canLogIn && c.password == "hunter2":
		return 200, "api http User:app " + client.address + " 7\n"
	case c.mode == "anonymous" && hosts[c.host] != foreignHost, local && (c.mode == "default" || c.mode == "mixed"):
		return 200, "api http User:ANONYMOUS " + client.address + " 0\n"
	case canLogIn:
		return 401, ""
	}
	return 403, ""
}

// times returns each case with each of the values.
func times[T any](cases []accessCase, set func(*accessCase, T), values ...T) (all []accessCase) {
	for _, c := range cases {
		for _, v := range values {
			set(&c, v)
			all = append(all, c)
		}
	}
	return all
}

func TestEveryCombinationOfAccess(t *testing.T) {
	var cases []accessCase
	for client := range clients {
		for host := range hosts {
			for origin := range origins {
				cases = append(cases, accessCase{client: client, host: host, origin: origin})
			}
		}
	}
	cases = times(cases, func(c *accessCase, v string) { c.method = v }, "GET", "POST")
	cases = times(cases, func(c *accessCase, v string) { c.header = v }, "", "X-Forwarded-For")
	cases = times(cases, func(c *accessCase, v string) { c.password = v }, "", "hunter2")
	cases = times(cases, func(c *accessCase, v bool) { c.tls = v }, false, true)
	for mode, h := range map[string]*Gate{
		"default":   mounted(withoutLogins, nil),
		"anonymous": mounted(Access{Console: Anywhere, Hosts: []string{"Node.example"}}, nil),
		"login":     mountedWithLogin(t, Access{}),
		"mixed":     mountedWithLogin(t, withoutLogins),
	} {
		for _, c := range cases {
			c.mode = mode
			status, caller := c.want()
			if w := respond(h, c.request()); w.Code != status || status == 200 && w.Body.String() != caller {
				t.Fatalf("%+v: %d %q, want %d %q", c, w.Code, w.Body, status, caller)
			}
		}
	}
}

func TestMetricsNeedWhatTheNodeNeeds(t *testing.T) {
	const basic, bearer = "Basic YXBwOmh1bnRlcjI=", "bearer the-token"
	token := secret.New("the-token")
	login, withToken := mountedWithLogin(t, Access{}), mountedWithLogin(t, Access{MetricsToken: token})
	localOnly := mountedWithLogin(t, Access{Metrics: Loopback})
	tokenOnly := mounted(Access{Metrics: Anywhere, MetricsToken: token}, new(oneUser))

	for i, c := range []struct {
		gate                        *Gate
		client, path, authorization string
		want                        int
	}{
		{login, "127.0.0.1:1", "/metrics", "", 401},
		{login, "127.0.0.1:1", "/metrics", "Bearer ", 401},
		{login, "127.0.0.1:1", "/metrics", basic, 200},
		{login, "192.0.2.1:1", "/metrics", basic, 401}, // without TLS
		{login, "192.0.2.1:1", "/readyz", "", 200},
		{localOnly, "127.0.0.1:1", "/metrics", "", 200},
		{localOnly, "127.0.0.1:1", "/metrics", "Basic YXBwOndyb25n", 401},
		{localOnly, "192.0.2.1:1", "/metrics", "", 401},
		{withToken, "192.0.2.1:1", "/metrics", bearer, 200},
		{withToken, "127.0.0.1:1", "/metrics", basic, 200},
		{withToken, "127.0.0.1:1", "/metrics", bearer + "x", 401},
		{withToken, "127.0.0.1:1", "/debug/pprof/", bearer, 401},
		{withToken, "127.0.0.1:1", "/v1/topics", bearer, 401},
		{tokenOnly, "127.0.0.1:1", "/metrics", "", 401},
		{tokenOnly, "192.0.2.1:1", "/metrics", bearer, 200},
	} {
		r := requestFrom(c.client, "GET", c.path)
		r.Header.Set("Authorization", c.authorization)
		if w := respond(c.gate, r); w.Code != c.want {
			t.Errorf("case %d: %s from %s with %q = %d %.80q, want %d", i, c.path, c.client, c.authorization, w.Code, w.Body, c.want)
		}
	}
}

func TestOnlyProgramsWithASafeConnectionAreAskedForAPassword(t *testing.T) {
	browser := requestFrom("127.0.0.1:1", "GET", "/v1/topics")
	browser.Header.Set("Sec-Fetch-Dest", "empty")
	plainBrowser := requestFrom("127.0.0.1:1", "GET", "/v1/topics") // without a secure context
	plainBrowser.Header.Set("Referer", "http://node/")

	for r, want := range map[*http.Request]bool{
		requestFrom("127.0.0.1:1", "GET", "/v1/topics"): true, requestFrom("192.0.2.1:1", "GET", "/metrics"): false, browser: false, plainBrowser: false,
	} {
		w := respond(mountedWithLogin(t, Access{}), r)
		if challenges := strings.Join(w.Header().Values("WWW-Authenticate"), ", "); w.Code != 401 || strings.Contains(challenges, "Basic") != want {
			t.Errorf("%s from %s with %v = %d %q, want 401 and Basic: %t", r.URL, r.RemoteAddr, r.Header, w.Code, challenges, want)
		}
	}
}

func TestProxiesAreNotLoopback(t *testing.T) {
	for _, header := range []string{"Forwarded", "x-forwarded-for", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "Via"} {
		r := requestFrom("127.0.0.1:1", "GET", "/")
		r.Header.Set(header, "")
		if w := respond(mounted(withoutLogins, nil), r); w.Code != 403 || !strings.Contains(w.Body.String(), "--http-allow-anonymous") {
			t.Errorf("%s: %d %q, want 403 with the flag", header, w.Code, w.Body)
		}
	}
}

// No spelling of a path reaches the console without its rules, or another route with them.
func TestPathsGetTheRulesOfTheirHandler(t *testing.T) {
	byDefault, withLogin := mounted(withoutLogins, new(oneUser)), mountedWithLogin(t, Access{})
	for path, want := range map[string]struct {
		remote int    // status by default, beyond loopback
		user   string // start of the body for a user who may not use pprof
	}{
		"/":                           {403, "page"},
		"/console/app.js":             {403, "page"},
		"/console/../metrics":         {403, "page"},
		"/console/../debug/pprof/":    {403, "page"},
		"/v1":                         {403, "api"},
		"/%761/topics":                {403, "api"},
		"/v1%2Ftopics":                {403, "api"},
		"/v1/../debug/pprof/":         {403, "api"},
		"http://localhost/v1/topics":  {403, "api"},
		"//v1/topics":                 {307, "not authorized"},
		"/livez/../v1/topics":         {307, "not authorized"},
		"/metrics/%2E%2E/v1/topics":   {404, "not authorized"},
		"/V1/topics":                  {404, "not authorized"},
		"/v1x":                        {404, "not authorized"},
		"/debug/pprof/cmdline?x=/v1/": {200, "not authorized"},
		"/metrics":                    {200, "# HELP"},
		"/readyz":                     {200, "ok"},
	} {
		r := requestFrom("192.0.2.1:1", "GET", path)
		r.TLS = new(tls.ConnectionState)
		if w := respond(byDefault, r); w.Code != want.remote {
			t.Errorf("%s = %d %.50q, want %d", path, w.Code, w.Body, want.remote)
		}
		if w := respond(withLogin, r); w.Code != 401 && path != "/readyz" && w.Body.String() != "page\n" {
			t.Errorf("%s without a login = %d, want 401", path, w.Code)
		}
		r.SetBasicAuth("app", "hunter2")
		if w := respond(withLogin, r); !strings.HasPrefix(w.Body.String(), want.user) {
			t.Errorf("%s with a login = %d %.50q, want %q", path, w.Code, w.Body, want.user)
		}
	}
}

func TestRefusalsAreErrorsOfTheAPI(t *testing.T) {
	for _, c := range []struct {
		handler              http.Handler
		client, code, header string
		status               int
	}{
		{&Gate{Access: withoutLogins}, "127.0.0.1:1", "BROKER_NOT_AVAILABLE", "Retry-After", 503},
		{&Gate{Access: withoutLogins}, "192.0.2.1:1", "FORBIDDEN", "X-Content-Type-Options", 403},
		{mountedWithLogin(t, Access{}), "127.0.0.1:1", "UNAUTHENTICATED", "WWW-Authenticate", 401},
	} {
		var body struct {
			Error struct{ Code, Message string }
		}
		w, page := respond(c.handler, requestFrom(c.client, "GET", "/v1/topics")), respond(c.handler, requestFrom(c.client, "GET", "/"))
		if err := json.NewDecoder(w.Body).Decode(&body); err != nil || w.Code != c.status || body.Error.Code != c.code || w.Header().Get(c.header) == "" {
			t.Errorf("%d %v %+v, %v; want %d %s with %s", w.Code, w.Header(), body, err, c.status, c.code, c.header)
		}
		if text, _ := io.ReadAll(page.Body); c.status != 401 && (page.Code != c.status || string(text) != body.Error.Message+"\n") {
			t.Errorf("page = %d %q, want %d with the same message", page.Code, text, c.status)
		}
	}
}

// laggingUser is a node that learns of its user only when it checks a password.
type laggingUser struct {
	*oneUser
	known bool
}

func (l *laggingUser) User(name string) *metadata.User {
	if !l.known {
		return nil
	}
	return l.oneUser.User(name)
}

func TestFirstRequestOfANewUserHasItsID(t *testing.T) {
	l := openLogin(t)
	node := &laggingUser{oneUser: l.oneUser}
	l.duringCheck = func(context.Context) error { node.known = true; return nil }
	l.open(node)
	r := requestFrom("127.0.0.1:1", "GET", "/v1/topics")
	r.SetBasicAuth("app", "hunter2")
	if w := respond(l.gate, r); w.Body.String() != "api http User:app 127.0.0.1 7\n" {
		t.Errorf("%d %q, want the user's ID", w.Code, w.Body)
	}
}
