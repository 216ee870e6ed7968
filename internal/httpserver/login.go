package httpserver

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/httplimit"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

const (
	// loginTimeout limits the wait for the metadata leader and for a hashing slot.
	loginTimeout = 5 * time.Second
	// checksMax limits concurrent password checks, which outlive a closed connection.
	checksMax = 64
	// verifiedMax limits the credentials that are remembered.
	verifiedMax = 1024
)

// Accounts are the users of a cluster and their rights, as a started node knows them.
type Accounts interface {
	// CheckPassword, CheckToken and AdmitToken are those of sasl.Authenticator.
	CheckPassword(ctx context.Context, from netip.Addr, user string, password secret.Value) error
	CheckToken(ctx context.Context, token secret.Value, o sasl.Options) (sasl.Identity, error)
	AdmitToken(ctx context.Context, valid oauth.Identity, o sasl.Options) (sasl.Identity, error)
	// AuthorizeCluster and Audit are those of request.Env.
	AuthorizeCluster(ctx context.Context, s *request.Session, action string, op acl.Operation) error
	Audit(s *request.Session, event audit.Event)

	// User returns nil for an unknown name, and another pointer after each change of the user.
	User(name string) *metadata.User
	// Refresh waits until User knows all changes that the cluster has committed.
	Refresh(ctx context.Context) error
	ClusterID() string
	NodeID() int32
	peercall.Caller
}

// LoginConfig configures a Login.
type LoginConfig struct {
	// Issuers has the options of each Kafka listener that accepts tokens.
	Issuers []sasl.Options
	// NoPasswords means that a password alone would not get a client of this port into a Kafka listener.
	NoPasswords bool
	// SignOn, if set, is the console's single sign-on at the first of the Issuers.
	SignOn Provider

	Log *slog.Logger
	Now func() time.Time
	// Random must be cryptographically secure, and safe for concurrent use.
	Random io.Reader
}

// Login checks the credentials of HTTP requests: a user's password, a token, or the cookie of a console
// session. It is safe for concurrent use.
type Login struct {
	LoginConfig
	sessions *sessions
	failures loglimit.Limiter

	// Wrong passwords delay only their own network, a slow provider only single sign-on, and a slow node
	// only its own sessions.
	checks  *turns.Queue[netip.Prefix]
	signOns *turns.Queue[netip.Prefix]
	lookups *turns.Queue[int32]

	mu sync.Mutex
	// verified spares frequent requests the password hashing and an audit event. An entry counts only
	// while its user is unchanged in the metadata, so it needs no expiry. A token is validated each time.
	verified map[credential]bool
}

// credential is a password with the version of its user, or a token.
type credential struct {
	user   *metadata.User
	digest [sha256.Size]byte
}

func newCredential(user *metadata.User, text secret.Value) credential {
	return credential{user, sha256.Sum256([]byte(text.Reveal()))}
}

// NewLogin returns a Login without sessions.
func NewLogin(cfg LoginConfig) *Login {
	return &Login{
		LoginConfig: cfg,
		sessions:    newSessions(cfg.Now),
		checks:      turns.New[netip.Prefix](checksMax),
		signOns:     turns.New[netip.Prefix](signOnsMax),
		lookups:     turns.New[int32](lookupsMax),
		verified:    make(map[credential]bool),
	}
}

// loginContext limits the waits of a login. A client that hangs up on a slow response must not
// escape the delay and the audit log.
func loginContext(r *http.Request) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(r.Context()), loginTimeout)
}

// caller returns who has sent a request with credentials.
func (l *Login) caller(r *http.Request, accounts Accounts) (*request.Session, *refusal) {
	name, password, isBasic := r.BasicAuth()
	token := httplimit.Bearer(r)

	switch {
	case isBasic:
		return l.passwordCaller(r, accounts, name, secret.New(password))
	case !token.IsEmpty():
		return l.tokenCaller(r, accounts, token)
	case r.Header.Get("Authorization") != "":
		return nil, needsLogin
	}
	return l.sessionCaller(r, accounts)
}

func (l *Login) passwordCaller(r *http.Request, accounts Accounts, name string, password secret.Value) (*request.Session, *refusal) {
	user, no := l.logIn(r, accounts, passwordLogin{name: name, password: password, action: "HTTP Basic", repeated: true})
	if no != nil {
		return nil, no
	}

	caller := request.NewHTTPSession(security.User(name), clientOf(r))
	caller.Login = user.ID
	return caller, nil
}

// passwordLogin is an attempt to log in as a local user.
type passwordLogin struct {
	name     string
	password secret.Value
	action   string // for the audit log
	// repeated means that the client sends its password with each request.
	repeated bool
}

// logIn returns the version of the user that has the password.
func (l *Login) logIn(r *http.Request, accounts Accounts, attempt passwordLogin) (*metadata.User, *refusal) {
	if l.NoPasswords {
		return nil, unauthenticated("this port takes no passwords, because its clients could not use a Kafka listener with one alone; " +
			"start the node with --http-auth")
	}

	user, err := l.checkPassword(r, accounts, attempt)
	if err == nil && user == nil { // the node learned of the user only during the check
		user, err = l.checkPassword(r, accounts, attempt)
	}

	switch {
	case errors.Is(err, sasl.ErrFailed):
		return nil, unauthenticated("the user name or the password is wrong")
	case err != nil || user == nil:
		return nil, undecided
	}
	return user, nil
}

// checkPassword returns the user as of before the check, so that a change in between voids what is
// derived from it. That user may be nil.
func (l *Login) checkPassword(r *http.Request, accounts Accounts, attempt passwordLogin) (*metadata.User, error) {
	entry := newCredential(accounts.User(attempt.name), attempt.password)
	isKnown := func() bool { return attempt.repeated && entry.user != nil && l.remembers(entry) }
	if isKnown() {
		return entry.user, nil
	}

	waiting, cancel := context.WithTimeout(r.Context(), loginTimeout)
	defer cancel()
	release, err := l.checks.Take(waiting, security.Network(clientOf(r)), 1)
	if err != nil {
		return nil, err
	}
	defer release()

	// Another request may have had its turn meanwhile.
	entry.user = accounts.User(attempt.name)
	if isKnown() {
		return entry.user, nil
	}

	ctx, cancel := loginContext(r)
	defer cancel()
	err = accounts.CheckPassword(ctx, clientOf(r), attempt.name, attempt.password)
	if err == nil && entry.user != nil {
		l.remember(entry)
	}

	var claimed security.Principal
	if security.CheckUserName(attempt.name) == nil {
		claimed = security.User(attempt.name)
	}
	l.report(r, accounts, claimed, attempt.action, err)
	return entry.user, err
}

func (l *Login) tokenCaller(r *http.Request, accounts Accounts, token secret.Value) (*request.Session, *refusal) {
	id, err := l.checkToken(r, accounts, token)

	entry := newCredential(nil, token)
	if err != nil || !l.remembers(entry) {
		l.report(r, accounts, id.Principal, "HTTP Bearer", err)
	}
	switch {
	case errors.Is(err, sasl.ErrFailed):
		return nil, unauthenticated(err.Error())
	case err != nil:
		return nil, unavailable(err.Error())
	}
	l.remember(entry)

	caller := request.NewHTTPSession(id.Principal, clientOf(r))
	caller.Groups = id.Groups
	return caller, nil
}

// checkToken returns the identity that a token has at the first listener that accepts it.
func (l *Login) checkToken(r *http.Request, accounts Accounts, token secret.Value) (id sasl.Identity, err error) {
	ctx, cancel := loginContext(r)
	defer cancel()

	// The listeners of other issuers would wait for keys that they never get.
	issuers := slices.DeleteFunc(slices.Clone(l.Issuers), func(o sasl.Options) bool { return !o.Tokens.IsIssuerOf(token.Reveal()) })
	err = &sasl.Failure{Reason: errors.New("the token is neither a JWT of an issuer that this port accepts nor, for /metrics, that of --metrics-token-file")}

	for _, issuer := range issuers {
		id, err = accounts.CheckToken(ctx, token, issuer)
		if !errors.Is(err, sasl.ErrFailed) {
			break
		}
	}
	return id, err
}

// report audits a login, and logs it if it has failed with err.
func (l *Login) report(r *http.Request, accounts Accounts, claimed security.Principal, action string, err error) {
	s := request.NewHTTPSession(claimed, clientOf(r))
	event := audit.Event{Kind: audit.Login, Action: action, Result: audit.OK}
	if err != nil {
		event.Result = err.Error()
		if suppressed, ok := l.failures.Allow(l.Now()); ok {
			l.Log.Warn("HTTP login failed", "method", action, "principal", s.Principal, "address", s.Address, "reason", err, "suppressed", suppressed)
		}
	}
	accounts.Audit(s, event)
}

func (l *Login) remembers(entry credential) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.verified[entry]
}

func (l *Login) remember(entry credential) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.verified) >= verifiedMax && !l.verified[entry] {
		clear(l.verified)
	}
	l.verified[entry] = true
}
