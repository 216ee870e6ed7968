package httpserver

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// fakeProvider logs everyone in as ann, with tokens that last a minute.
type fakeProvider struct {
	subject  string
	groups   []string
	err      error
	requests int
}

func (*fakeProvider) Begin(_ context.Context, flow oauth.Flow) (string, error) {
	return flow.State, nil
}

func (p *fakeProvider) Finish(ctx context.Context, _ oauth.Flow, _ string) (oauth.Grant, error) {
	return p.Renew(ctx, secret.Value{})
}

func (p *fakeProvider) Renew(context.Context, secret.Value) (oauth.Grant, error) {
	p.requests++
	id := oauth.Identity{Subject: p.subject, Groups: p.groups, Expiry: time.Now().Add(time.Minute)}
	return oauth.Grant{Identity: id, RefreshToken: secret.New("r")}, p.err
}

// sessionNode is one of two nodes. Its calls reach home, or get no response while that is nil.
type sessionNode struct {
	*oneUser
	id   int32
	gate *Gate
	home *Login
}

func (n *sessionNode) NodeID() int32 { return n.id }

func (n *sessionNode) Call(ctx context.Context, _ int32, _ uint8, request []byte) ([]byte, error) {
	if n.home == nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return n.home.ServeSessions(ctx, request)
}

func (*sessionNode) AdmitToken(_ context.Context, valid oauth.Identity, _ sasl.Options) (sasl.Identity, error) {
	groups, err := security.NewGroups("", valid.Groups)
	return sasl.Identity{Principal: security.User(valid.Subject), Groups: groups, Expiry: valid.Expiry}, err
}

// sessionTest is a browser that logs in at home.
type sessionTest struct {
	t           *testing.T
	home, other *sessionNode
	provider    *fakeProvider
	cookies     map[string]string
}

func withSessions(t *testing.T, test func(*sessionTest)) {
	synctest.Test(t, func(t *testing.T) {
		s := &sessionTest{t: t, provider: &fakeProvider{subject: "ann"}, cookies: map[string]string{}}
		accounts := newLoginTest(t).oneUser
		start := func(id int32) *sessionNode {
			login := NewLogin(LoginConfig{
				Issuers: []sasl.Options{{}}, SignOn: s.provider, Log: slog.New(slog.DiscardHandler), Now: time.Now, Random: rand.Reader,
			})
			n := &sessionNode{oneUser: accounts, id: id}
			n.gate = mounted(Access{Login: login}, n)
			return n
		}

		s.home = start(1)
		s.other = start(2)
		s.other.home = s.home.gate.Login
		test(s)
	})
}

// expect sends a request, checks the status and a part of the response, and returns the response.
func (s *sessionTest) expect(n *sessionNode, route, body string, status int, text string) string {
	s.t.Helper()
	method, path, _ := strings.Cut(route, " ")
	r := httptest.NewRequestWithContext(s.t.Context(), method, "https://localhost"+path, strings.NewReader(body))
	for name, value := range s.cookies {
		r.AddCookie(&http.Cookie{Name: name, Value: value})
	}

	w := respond(n.gate, r)
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		s.t.Fatalf("node %d: %s = %d %s, want %d and %q", n.id, route, w.Code, w.Body, status, text)
	}
	for _, line := range w.Header().Values("Set-Cookie") {
		pair, _, _ := strings.Cut(line, ";")
		name, value, _ := strings.Cut(pair, "=")
		s.cookies[name] = value
	}
	return w.Body.String()
}

func (s *sessionTest) expectAPI(status int, text string) {
	s.t.Helper()
	s.expect(s.home, "GET /v1/topics", "", status, text)
	s.expect(s.other, "GET /v1/topics", "", status, text)
}

func (s *sessionTest) logIn() {
	s.t.Helper()
	s.expect(s.home, "POST "+sessionPath, `{"user":"app","password":"hunter2"}`, 204, "")
}

// begin returns the state of a new single sign-on.
func (s *sessionTest) begin() string {
	s.t.Helper()
	response := s.expect(s.other, "POST "+signOnPath, `{"redirect_uri":"https://localhost/"}`, 200, "")
	return strings.Split(response, `"`)[3]
}

func (s *sessionTest) finish(state string, status int) {
	s.t.Helper()
	s.expect(s.home, "POST "+sessionPath, fmt.Sprintf(`{"code":"c","state":%q}`, state), status, "")
}

func TestSessionEndsAfterEightHoursDespiteUse(t *testing.T) {
	for name, logIn := range map[string]func(*sessionTest){
		"password":       (*sessionTest).logIn,
		"single sign-on": func(s *sessionTest) { s.finish(s.begin(), 204) },
	} {
		t.Run(name, func(t *testing.T) {
			withSessions(t, func(s *sessionTest) {
				logIn(s)
				<-time.After(8*time.Hour - time.Second)
				s.expectAPI(200, "User:")
				<-time.After(time.Second)
				s.expectAPI(401, "the session has ended")
			})
		})
	}
}

func TestLoginEndsTheSessionThatItReplaces(t *testing.T) {
	withSessions(t, func(s *sessionTest) {
		s.logIn()
		replaced := maps.Clone(s.cookies)
		s.logIn()
		s.expectAPI(200, "User:app")

		s.cookies = replaced
		s.expectAPI(401, "the session has ended")
	})
}

func TestSessionLimitEndsOldestSessionOfUserWithMost(t *testing.T) {
	var now time.Time
	s := newSessions(func() time.Time { return now })
	key := func(n int) sessionKey { return sha256.Sum256(fmt.Append(nil, n)) }
	s.add(key(0), sessionUser{Principal: "User:ann"}, nil, time.Time{})

	// add would take quadratic time to fill the table.
	for n := 1; n < sessionsMax; n++ {
		now = now.Add(time.Second)
		s.byKey[key(n)] = &session{sessionStatus: sessionStatus{sessionValid, sessionUser{Principal: "User:script"}}, end: now.Add(sessionLifetime)}
	}
	s.add(key(sessionsMax), sessionUser{Principal: "User:bob"}, nil, time.Time{})

	for n := range sessionsMax + 1 {
		if state := s.lookUp(key(n)).State; (state == sessionEnded) != (n == 1) {
			t.Errorf("session %d is %s, want only session 1 to have ended", n, state)
		}
	}
}

func TestSessionOutlastsSilenceOfItsHome(t *testing.T) {
	withSessions(t, func(s *sessionTest) {
		s.logIn()
		s.other.home = nil

		began := time.Now()
		s.expect(s.other, "GET /v1/topics", "", 401, "does not respond")
		if waited := time.Since(began); waited != peercall.Timeout {
			s.t.Errorf("the request took %v, want %v", waited, peercall.Timeout)
		}
		s.expect(s.other, "GET "+sessionPath, "", 200, `"logged_in":false`)

		s.other.home = s.home.gate.Login
		s.expectAPI(200, "User:app")

		s.other.home = nil
		s.expect(s.other, "DELETE "+sessionPath, "", 503, "a copy of the cookie may work")
		s.expect(s.home, "GET /v1/topics", "", 401, "")
	})
}

func TestSignOnNeedsStateOfBrowsersLatestFlow(t *testing.T) {
	withSessions(t, func(s *sessionTest) {
		s.finish("", 401)
		s.finish("guess", 401)
		earlier, latest := s.begin(), s.begin()
		s.finish("", 401)
		s.finish(earlier, 401)
		if s.provider.requests != 0 {
			s.t.Errorf("%d codes reached the provider, want none", s.provider.requests)
		}

		s.finish(latest, 204)
		s.expectAPI(200, "User:ann")
		s.finish(latest, 401)
	})
}

func TestSessionIsSuspendedDuringProvidersOutage(t *testing.T) {
	withSessions(t, func(s *sessionTest) {
		s.finish(s.begin(), 204)
		s.provider.err = oauth.ErrUnavailable
		s.expectAPI(200, "User:ann")

		<-time.After(time.Minute)
		s.expectAPI(401, "the identity provider is unavailable")
		if s.provider.requests != 2 {
			s.t.Errorf("%d requests to the provider, want the login and one renewal", s.provider.requests)
		}

		s.provider.err = nil
		s.provider.groups = []string{"support"}
		<-time.After(renewalPause)
		s.expectAPI(200, "User:ann")
		s.expect(s.other, "GET "+sessionPath, "", 200, "Group:support")
	})
}

func TestRejectedRenewalEndsSessionForGood(t *testing.T) {
	for name, rejecting := range map[string]fakeProvider{
		"error":         {subject: "ann", err: errors.New("invalid_grant")},
		"other subject": {subject: "bob"},
	} {
		t.Run(name, func(t *testing.T) {
			withSessions(t, func(s *sessionTest) {
				s.finish(s.begin(), 204)
				*s.provider = rejecting
				<-time.After(time.Minute)
				s.expectAPI(401, "the session has ended")

				*s.provider = fakeProvider{subject: "ann"}
				<-time.After(renewalPause)
				s.expectAPI(401, "the session has ended")
			})
		})
	}
}
