package httpserver

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

const (
	// loginTimeout limits the wait for the metadata leader and for a hashing slot.
	loginTimeout = 5 * time.Second
	// checksMax limits concurrent password checks, which outlive a closed connection.
	checksMax = 64
	// verifiedMax limits the users whose passwords are remembered.
	verifiedMax = 1024
)

// Accounts are the users of a cluster and their rights.
type Accounts interface {
	// CheckPassword is sasl.Authenticator.CheckPassword.
	CheckPassword(ctx context.Context, from netip.Addr, user string, password secret.Value) error
	// User returns nil for an unknown name, and another pointer after each change of the user.
	User(name string) *metadata.User
	// AuthorizeCluster, AuthorizeSuperUser and Audit are those of request.Env.
	AuthorizeCluster(ctx context.Context, s *request.Session, action string, op acl.Operation) error
	AuthorizeSuperUser(ctx context.Context, s *request.Session, action string) error
	Audit(s *request.Session, event audit.Event)
}

// Login requires HTTP Basic authentication for all paths but the probes. It is safe for concurrent
// use.
type Login struct {
	log      *slog.Logger
	now      func() time.Time
	accounts atomic.Pointer[Accounts]
	failures loglimit.Limiter
	checks   *turns.Queue[netip.Prefix] // so that wrong passwords delay only their own network

	mu sync.Mutex
	// verified spares frequent scrapes the password hashing. An entry counts only while its user is
	// unchanged in the metadata, so it needs no expiry.
	verified map[string]verifiedPassword
}

type verifiedPassword struct {
	user   *metadata.User
	digest [sha256.Size]byte
}

// NewLogin returns a Login that responds with 503 until Open is called.
func NewLogin(log *slog.Logger, now func() time.Time) *Login {
	return &Login{log: log, now: now, checks: turns.New[netip.Prefix](checksMax), verified: make(map[string]verifiedPassword)}
}

// Open admits the users of accounts.
func (l *Login) Open(accounts Accounts) { l.accounts.Store(&accounts) }

// Protect returns next behind the login. /livez and /readyz stay open. While ACLs are enforced,
// /metrics needs DESCRIBE on the cluster, and every other path a super user, so that a new route is
// closed by default.
func (l *Login) Protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isProbe(r) {
			next.ServeHTTP(w, r)
			return
		}
		if err := l.admit(r); err != nil {
			loginRefusal(err).write(w, false)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func loginRefusal(err error) *refusal {
	switch {
	case errors.Is(err, sasl.ErrFailed):
		return &refusal{http.StatusUnauthorized, "UNAUTHENTICATED", "a valid user name and password are required"}
	case errors.Is(err, request.ErrDenied):
		return forbidden("not authorized: /metrics needs DESCRIBE on the cluster, and other paths a super user")
	}
	return &refusal{http.StatusServiceUnavailable, "BROKER_NOT_AVAILABLE", "this node cannot check the login now; see /readyz"}
}

// loginContext limits the waits of a login. A client that hangs up on a slow response must not
// escape the delay and the audit log.
func loginContext(r *http.Request) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(r.Context()), loginTimeout)
}

// admit returns nil if the request's user has logged in and may use its path.
func (l *Login) admit(r *http.Request) error {
	ctx, cancel := loginContext(r)
	defer cancel()
	session, _, err := l.logIn(ctx, r)
	if err != nil {
		return err
	}
	accounts := *l.accounts.Load()
	if r.URL.Path == "/metrics" {
		return accounts.AuthorizeCluster(ctx, session, "HTTP /metrics", acl.Describe)
	}
	return accounts.AuthorizeSuperUser(ctx, session, "HTTP /debug/pprof")
}

// caller returns the session of a request for the console or the API, which any user may send. The
// Kafka server applies the ACLs to what follows from it.
func (l *Login) caller(r *http.Request) (*request.Session, *refusal) {
	ctx, cancel := loginContext(r)
	defer cancel()
	session, user, err := l.logIn(ctx, r)
	if err == nil && user == nil { // the node learned of the user only during the check
		session, user, err = l.logIn(ctx, r)
	}
	if err != nil || user == nil {
		return nil, loginRefusal(err)
	}
	session.Login = user.ID
	return session, nil
}

// logIn checks the credentials of a request. It also returns their user as of before the check,
// which may be nil.
func (l *Login) logIn(ctx context.Context, r *http.Request) (*request.Session, *metadata.User, error) {
	name, password, given := r.BasicAuth()
	accounts := l.accounts.Load()
	switch {
	case !given: // browsers send credentials only when asked, so this is no failed login
		return nil, nil, sasl.ErrFailed
	case accounts == nil:
		return nil, nil, sasl.ErrUnconfirmed
	}
	session := request.NewHTTPSession("", clientOf(r))
	if security.CheckUserName(name) == nil {
		session.Principal = security.User(name)
	}
	// The user is read before the check, so that a change in between voids the entry.
	entry := verifiedPassword{(*accounts).User(name), sha256.Sum256([]byte(password))}
	if l.remembers(name, entry) {
		return session, entry.user, nil
	}
	waiting, cancel := context.WithTimeout(r.Context(), loginTimeout)
	defer cancel()
	release, err := l.checks.Take(waiting, security.Network(session.Address), 1)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	entry.user = (*accounts).User(name)
	if l.remembers(name, entry) { // from a request that had its turn meanwhile
		return session, entry.user, nil
	}
	err = l.authenticate(ctx, *accounts, session, name, secret.New(password))
	if err == nil {
		l.remember(name, entry)
	}
	return session, entry.user, err
}

// authenticate checks a password, and audits the result.
func (l *Login) authenticate(ctx context.Context, accounts Accounts, s *request.Session, name string, password secret.Value) error {
	event := audit.Event{Kind: audit.Login, Action: "HTTP Basic", Result: audit.OK}
	err := accounts.CheckPassword(ctx, s.Address, name, password)
	if err != nil {
		event.Result = err.Error()
		if suppressed, ok := l.failures.Allow(l.now()); ok {
			l.log.Warn("HTTP login failed", "principal", s.Principal, "address", s.Address, "reason", err, "suppressed", suppressed)
		}
	}
	accounts.Audit(s, event)
	return err
}

func (l *Login) remembers(name string, entry verifiedPassword) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := l.verified[name]
	return subtle.ConstantTimeCompare(known.digest[:], entry.digest[:]) == 1 && known.user == entry.user && entry.user != nil
}

func (l *Login) remember(name string, entry verifiedPassword) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.verified) >= verifiedMax {
		clear(l.verified)
	}
	l.verified[name] = entry
}
