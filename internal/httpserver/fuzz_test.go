package httpserver

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/server/request"
)

// No request gets beyond the probes without the password, even while the password is remembered.
// With the password, a request gets only its user's rights.
func FuzzLogin(f *testing.F) {
	for _, target := range []string{"/v1/topics", "/console/", "/console/session", "/metrics", "/livez", "/livez/../metrics", "/%76%31/", "http://a/debug/pprof/"} {
		head := "GET " + target + " HTTP/1.1\r\nHost: localhost\r\n"
		for _, credentials := range []string{"app:hunter2", "app:hunter", "app\n:hunter2", "ANONYMOUS:"} {
			f.Add(head+"Authorization: Basic ", credentials)
		}
		f.Add(head+"Origin: http://other.example\r\nAuthorization: Bearer ", "app:hunter2")
	}

	f.Fuzz(func(t *testing.T, head, credentials string) {
		text := head + base64.StdEncoding.EncodeToString([]byte(credentials)) + "\r\n\r\n"
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(text)))
		if err != nil {
			return
		}
		r.RemoteAddr = "127.0.0.1:1"
		user, password, _ := r.BasicAuth()
		valid := user == "app" && password == "hunter2"

		l := openLogin(t)
		l.get("/metrics", "app:hunter2", http.StatusOK)
		w := respond(routesThatCheckTheCaller(l, valid), r)

		if valid && w.Code == http.StatusUnauthorized {
			t.Error("the right password was rejected")
		}
		if len(l.events) < l.checks {
			t.Errorf("%d password checks have %d audit events", l.checks, len(l.events))
		}
		if output := fmt.Sprint(&l.log, l.events, w.Body); strings.Contains(output, "hunter2") && !strings.Contains(user, "hunter2") {
			t.Errorf("the password is in %q", output)
		}
	})
}

// routesThatCheckTheCaller fails the test if a request reaches a handler that it must not reach.
// valid says whether the request has the credentials of oneUser.
func routesThatCheckTheCaller(l *loginTest, valid bool) http.Handler {
	t := l.t
	forUsers := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if caller := request.SessionFrom(r.Context()).Principal; !valid || caller != "User:app" {
			t.Errorf("%q was served as %q; valid credentials: %t", r.URL.Path, caller, valid)
		}
	})
	others := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		allowed := map[string]bool{"/livez": true, "/readyz": true, "/metrics": valid}
		if !allowed[r.URL.Path] {
			t.Errorf("%q was served; valid credentials: %t", r.URL.Path, valid)
		}
	})

	l.gate.Operations = others
	l.gate.Open(Node{Accounts: l.oneUser, Page: naming("page"), API: forUsers})
	return l.gate
}
