package httpserver

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// oneUser is Accounts whose only user may describe the cluster.
type oneUser struct {
	Accounts
	user        *metadata.User
	password    string
	duringCheck func(context.Context) error
	checks      int
	events      []audit.Event
}

func (a *oneUser) CheckPassword(ctx context.Context, _ netip.Addr, user string, password secret.Value) (err error) {
	if a.checks++; a.User(user) == nil || password.Reveal() != a.password {
		return sasl.ErrFailed
	}
	if a.duringCheck != nil {
		err, a.duringCheck = a.duringCheck(ctx), nil
	}
	return err
}

func (a *oneUser) User(name string) *metadata.User {
	if name != "app" {
		return nil
	}
	return a.user
}

func (*oneUser) AuthorizeCluster(_ context.Context, s *request.Session, _ string, op acl.Operation) error {
	if op == request.SuperUsersOnly && s.Principal != security.Anonymous {
		return request.ErrDenied
	}
	return nil
}

func (*oneUser) ClusterID() string { return "c" }
func (*oneUser) NodeID() int32     { return 1 }

func (*oneUser) Call(context.Context, int32, uint8, []byte) ([]byte, error) {
	return nil, transport.ErrNotConnected
}

func (a *oneUser) Audit(_ *request.Session, event audit.Event) { a.events = append(a.events, event) }

type loginTest struct {
	*oneUser
	t    *testing.T
	ctx  context.Context
	gate *Gate
	log  strings.Builder
}

func newLoginTest(t *testing.T) *loginTest {
	l := &loginTest{oneUser: &oneUser{user: new(metadata.User), password: "hunter2"}, t: t, ctx: t.Context()}
	login := NewLogin(LoginConfig{Log: slog.New(slog.NewTextHandler(&l.log, nil)), Now: func() time.Time { return time.Time{} }, Random: rand.Reader})
	l.gate = &Gate{Access: Access{Login: login}, Operations: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), Now: time.Now}
	return l
}

func (l *loginTest) open(accounts Accounts) {
	l.gate.Open(Node{Accounts: accounts, API: naming("api")})
}

// get checks the status of a request with credentials of the form USER:PASSWORD, or none.
func (l *loginTest) get(path, credentials string, want int) {
	l.t.Helper()
	r, w := httptest.NewRequestWithContext(l.ctx, "GET", "https://node"+path, nil), httptest.NewRecorder()
	if user, password, ok := strings.Cut(credentials, ":"); ok {
		r.SetBasicAuth(user, password)
	}
	l.gate.ServeHTTP(w, r)
	if w.Code != want || (w.Header().Get("WWW-Authenticate") != "") != (want == http.StatusUnauthorized) {
		l.t.Errorf("GET %s as %q = %d %v, want %d", path, credentials, w.Code, w.Header(), want)
	}
}

func TestLoginProtectsAllButProbes(t *testing.T) {
	l := newLoginTest(t)
	l.get("/livez", "", 200)
	l.get("/readyz", "app:wrong", 200)
	l.get("/metrics", "app:hunter2", 503)
	l.open(l.oneUser)
	l.get("/metrics", "app:hunter2", 200)
	for _, path := range []string{"/debug/pprof/heap", "/metrics/../debug/pprof/", "/livez/../metrics", "/livez/", "/new"} {
		l.get(path, "", 401)
		l.get(path, "app:hunter2", 403)
	}
}

func TestPasswordIsHashedOnceWhileItsUserIsUnchanged(t *testing.T) {
	l := newLoginTest(t)
	l.open(l.oneUser)
	for range 3 {
		l.get("/metrics", "app:hunter2", 200)
		l.get("/metrics", "app:hunter3", 401)
	}
	l.get("/metrics", "other:hunter2", 401)
	if l.checks != 1+4 || len(l.events) != 1+4 || strings.Count(l.log.String(), "\n") != 1 || strings.Contains(l.log.String(), "hunter") {
		t.Errorf("%d checks, events %v, log %s; want one success, four failures and one line", l.checks, l.events, &l.log)
	}

	l.user, l.password = new(metadata.User), "second"
	l.get("/metrics", "app:hunter2", 401)
	l.duringCheck = func(context.Context) error {
		l.user, l.password = new(metadata.User), "third"
		return nil
	}
	l.get("/metrics", "app:second", 200)
	l.get("/metrics", "app:second", 401)
	l.get("/metrics", "app:third", 200)
	l.user = nil
	l.get("/metrics", "app:third", 401)
}

func TestUndecidedLoginIsRetriable(t *testing.T) {
	l := newLoginTest(t)
	l.open(l.oneUser)
	l.duringCheck = func(context.Context) error { return sasl.ErrUnconfirmed }
	l.get("/metrics", "app:hunter2", 503)

	ctx, hangUp := context.WithCancel(l.ctx)
	l.ctx, l.duringCheck = ctx, func(ctx context.Context) error { hangUp(); return ctx.Err() }
	if l.get("/metrics", "app:hunter2", 200); l.checks != 2 {
		t.Errorf("%d checks, want 2", l.checks)
	}
}

func TestWrongPasswordsDelayOnlyTheirOwnAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoginTest(t)
		accounts := stalledChecks{l.oneUser, make(chan struct{}), new(atomic.Int32)}
		l.open(accounts)
		for range 2 * checksMax {
			go l.get("/metrics", "app:wrong", 401)
		}
		if synctest.Wait(); accounts.begun.Load() != checksMax/2 {
			t.Errorf("%d checks for one address, want %d", accounts.begun.Load(), checksMax/2)
		}
		r := requestFrom("127.0.0.2:1", "GET", "/metrics")
		r.SetBasicAuth("app", "hunter2")
		if w := respond(l.gate, r); w.Code != 200 {
			t.Errorf("login from another address: %d %s", w.Code, w.Body)
		}
		l.get("/metrics", "app:hunter2", 200) // a remembered password needs no turn
		close(accounts.release)
		synctest.Wait()
	})
}

func TestLoginWithoutATurnIsRetriable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoginTest(t)
		accounts := stalledChecks{l.oneUser, make(chan struct{}), new(atomic.Int32)}
		l.open(accounts)
		for range checksMax / 2 {
			go l.get("/metrics", "app:wrong", 401)
		}
		synctest.Wait()
		l.get("/metrics", "app:hunter2", 503)
		close(accounts.release)
		synctest.Wait()
		l.get("/metrics", "app:hunter2", 200)
	})
}

// stalledChecks fails the check of a wrong password once release is closed.
type stalledChecks struct {
	*oneUser
	release chan struct{}
	begun   *atomic.Int32
}

func (s stalledChecks) CheckPassword(_ context.Context, _ netip.Addr, _ string, password secret.Value) error {
	if s.begun.Add(1); password.Reveal() == s.password {
		return nil
	}
	<-s.release
	return sasl.ErrFailed
}

func (stalledChecks) Audit(*request.Session, audit.Event) {}
