package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// loginTimeout limits the time from accepting a connection to its principal.
const loginTimeout = 10 * time.Second

// needsLogin reports whether the connection starts as a pendingLogin.
func (c *connection) needsLogin() bool {
	return c.session.Listener.TLS != nil || len(c.session.Listener.SASL) > 0
}

// login gives a pending connection its principal and its place in max.connections. An error has
// been logged, and must close the connection.
func (c *connection) login() error {
	if c.pending == nil {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(c.pending.ctx, loginTimeout, errLoginTimeout)
	defer c.pending.cancel(nil)
	defer cancel()
	defer context.AfterFunc(ctx, func() { c.abort(quiet(context.Cause(ctx))) })()
	err := c.handshakeTLS(ctx)
	c.pending.spoke.Store(c.tls != nil)
	switch {
	case err != nil:
	case len(c.session.Listener.SASL) == 0:
		err = c.admit(c.session.Principal)
	default:
		err = c.awaitHandshake(ctx)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return c.refuse(err)
}

// admit ends the pending login of an authenticated client.
func (c *connection) admit(principal security.Principal) error {
	if c.tls != nil {
		c.tls.socket.admitted = true
	}
	err := c.group.admit(c, principal)
	if err == errMaxConnections {
		return quiet(err)
	}
	return err
}

// awaitHandshake serves ApiVersions until the client starts its login, and then the login. Like
// Kafka, it closes the connection without a response on any other request.
func (c *connection) awaitHandshake(ctx context.Context) error {
	for {
		size, err := c.readHead()
		if err != nil {
			return err
		}
		c.pending.spoke.Store(true)
		switch c.prefix.Key {
		case wire.KeyApiVersions:
			if err := c.serveEarlyApiVersions(size); err != nil {
				return err
			}
		case wire.KeySaslHandshake:
			return c.authenticate(ctx, size)
		default:
			return fmt.Errorf("%s: the client needs security.protocol SASL_SSL or SASL_PLAINTEXT", c.prefix.Key)
		}
	}
}

// authenticate serves the SaslHandshake request whose head was just read, and the exchange that
// follows. The first one on a connection sets the principal, and later ones must repeat it.
func (c *connection) authenticate(ctx context.Context, size int) error {
	var handshake kmsg.SASLHandshakeRequest
	if err := c.readLoginRequest(&handshake, size); err != nil {
		return err
	}
	l, mechanism := c.session.Listener, handshake.Mechanism
	resp := &kmsg.SASLHandshakeResponse{SupportedMechanisms: l.SASL}
	if !slices.Contains(l.SASL, mechanism) {
		c.reportLogin(request.UnsupportedMechanism, sasl.Identity{}, fmt.Errorf("mechanism %q is not one of %v", loglimit.Shorten(mechanism, 64), l.SASL))
		resp.ErrorCode = int16(errcode.UnsupportedSaslMechanism)
		return loginFailed(c.respondToLogin(resp))
	}
	if err := c.respondToLogin(resp); err != nil {
		return err
	}
	exchange := &saslConversation{c: c, raw: handshake.Version == 0}
	options := sasl.Options{
		Address: c.session.Address, Renewal: c.sasl.renewing,
		Tokens: l.Tokens, PrincipalPrefix: l.PrincipalPrefix, LocalUsers: l.LocalUsers,
	}
	id, last, err := c.server.Logins.Authenticate(ctx, mechanism, options, exchange)
	if err == nil {
		err = c.checkSameClient(mechanism, id)
	}
	failure, failed := errors.AsType[*sasl.Failure](err)
	switch {
	case failed:
		c.reportLogin(mechanism, id, err)
		return loginFailed(exchange.fail(failure.Message))
	case errors.Is(err, sasl.ErrUnconfirmed):
		c.reportLogin(mechanism, id, err)
		return quiet(err) // clients retry after a closed connection, but not after an error code
	case err != nil:
		return err
	}
	lifetime, err := c.beginSession(mechanism, id)
	if err != nil {
		return err
	}
	c.reportLogin(mechanism, id, nil)
	return exchange.succeed(last, lifetime)
}

// loginFailed returns the reason for closing after a failed login, whose response gave sendErr.
func loginFailed(sendErr error) error {
	return quiet(errors.Join(sasl.ErrFailed, sendErr))
}

// saslHandshake handles SaslHandshake v0-1 where no login can start: on a listener without SASL, or
// in a session that does not expire.
func saslHandshake(c *request.Call, _ *kmsg.SASLHandshakeRequest) error {
	return c.Reply(loginResponseBytes, func() kmsg.Response {
		return &kmsg.SASLHandshakeResponse{ErrorCode: int16(errcode.IllegalSaslState)}
	})
}

// saslAuthenticate handles SaslAuthenticate v0-2 outside a login.
func saslAuthenticate(c *request.Call, _ *kmsg.SASLAuthenticateRequest) error {
	return c.Reply(loginResponseBytes, func() kmsg.Response {
		return &kmsg.SASLAuthenticateResponse{
			ErrorCode: int16(errcode.IllegalSaslState), ErrorMessage: new("no authentication is in progress on this connection"),
		}
	})
}

// revocationInterval is how often a server with SASL sessions looks for deleted users.
const revocationInterval = 250 * time.Millisecond

// saslSession is the state of a connection's last SASL login. It is zero before the first.
type saslSession struct {
	mechanism string
	renewing  bool // the first login is over, and a later one has begun
}

// beginSession starts or renews the session of an authenticated client, and returns its lifetime,
// or 0 if it never expires.
func (c *connection) beginSession(mechanism string, id sasl.Identity) (time.Duration, error) {
	if !c.sasl.renewing {
		if err := c.admit(id.Principal); err != nil {
			return 0, err
		}
		c.session.Principal = id.Principal
		c.session.Groups = id.Groups
	}
	if err := c.watchIdentity(id); err != nil {
		return 0, err
	}

	now, lifetime := c.server.Now(), c.server.Config.ReauthenticationMax
	if left := max(id.Expiry.Sub(now), time.Millisecond); !id.Expiry.IsZero() && (lifetime == 0 || left < lifetime) {
		lifetime = left
	}
	c.sasl.mechanism, c.session.Expiry = mechanism, time.Time{}
	if lifetime > 0 {
		c.session.Expiry = now.Add(lifetime)
	}
	return lifetime, nil
}

// watchIdentity makes the connection close once id is revoked, and fails if it already is.
func (c *connection) watchIdentity(id sasl.Identity) error {
	c.group.watchUsers()
	c.session.Revoked = id.Revoked

	// A change after the check is one that closeRevoked has yet to see.
	c.identity.Store(&id)
	if id.Revoked(c.server.Node.Topics().Users()) {
		return errUserDeleted
	}
	return nil
}

// checkSameClient returns a *sasl.Failure if a re-authentication changes the principal or mechanism.
// A change of groups only closes the connection, because clients take a failure as final.
func (c *connection) checkSameClient(mechanism string, id sasl.Identity) error {
	switch {
	case !c.sasl.renewing:
	case mechanism != c.sasl.mechanism || id.Principal != c.session.Principal:
		const text = "re-authentication must not change the principal or the mechanism"
		return &sasl.Failure{Reason: errors.New(text), Message: "Authentication failed: " + text}
	case id.Groups != c.session.Groups:
		return errGroupsChanged
	}
	return nil
}

// checkSession is called with the head of each request after a SASL login. It serves a
// re-authentication (KIP-368), which may also follow the expiry, and reports that it did. Any other
// request after the expiry closes the connection once the produce requests in flight have responses.
func (c *connection) checkSession(size int) (served bool, err error) {
	switch {
	case closed(c.aborted):
		return false, c.closeReason // requests that were read ahead do not outlive a deleted user
	case c.session.Expiry.IsZero():
		return false, nil
	case c.prefix.Key == wire.KeySaslHandshake && c.prefix.Version > 0:
		c.awaitProduces()
		c.sasl.renewing = true
		return true, c.refuse(c.authenticate(c.ctx, size))
	case c.server.Now().After(c.session.Expiry):
		return false, c.refuse(errSessionExpired)
	}
	return false, nil
}

// closeRevoked closes the connections of deleted users, unless the users are still those of the last
// call. It returns the current users.
func (j *connReaper) closeRevoked(last *metadata.Users) *metadata.Users {
	users := j.server.Node.Topics().Users()
	if users == last {
		return last
	}
	j.connections.each(func(c *connection) {
		// A session that began after the call to Topics may belong to a newer user.
		if id := c.identity.Load(); id != nil && !closed(c.aborted) && id.Revoked(users) && id.Revoked(j.server.Node.Topics().Users()) {
			go c.abort(quiet(c.refuse(errUserDeleted))) // see stalls.abort
		}
	})
	return users
}

// refusal is a reason for closing a connection that has no valid login.
type refusal struct {
	label string // of the metric, and the key of the log's rate limit
	text  string
}

func (r *refusal) Error() string { return r.text }

var (
	errLoginTimeout   = &refusal{"login_timeout", "client did not authenticate within " + loginTimeout.String()}
	errEvicted        = &refusal{"evicted", "too many connections have not authenticated"}
	errLoginProtocol  = &refusal{"protocol", "invalid request during authentication"}
	errSessionExpired = &refusal{"session_expired", "client did not re-authenticate before its session expired"}
	errUserDeleted    = &refusal{"user_deleted", "user was deleted, or a new user has the name of the token or certificate"}
	errGroupsChanged  = &refusal{"groups_changed", "the new token has other groups, which need a new connection"}
)

// loginMetrics counts logins and refusals.
type loginMetrics struct {
	results, refusals *prometheus.CounterVec
}

func newLoginMetrics() loginMetrics {
	m := loginMetrics{
		results: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_logins_total",
			Help: "SASL logins and re-authentications, by result: ok, failed, or unconfirmed if the node could not decide."}, []string{"result"}),
		refusals: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "oncemq_login_disconnects_total",
			Help: "Connections closed for lack of a valid login, other than after a failed one, by reason."}, []string{"reason"}),
	}
	for _, result := range []string{"ok", "failed", "unconfirmed"} {
		m.results.WithLabelValues(result)
	}
	for _, r := range []*refusal{errLoginTimeout, errEvicted, errLoginProtocol, errSessionExpired, errUserDeleted, errGroupsChanged} {
		m.refusals.WithLabelValues(r.label)
	}
	return m
}

// refuse counts and logs why a login or session ends, unless err is nil or needs no log line. It
// returns the reason for closing the connection.
func (c *connection) refuse(err error) error {
	if _, known := errors.AsType[closeReason](err); known || err == nil {
		return err
	}
	r, ok := errors.AsType[*refusal](err)
	if !ok && (closed(c.aborted) || c.ctx.Err() != nil) {
		return quiet(err)
	}
	if !ok {
		r, err = errLoginProtocol, fmt.Errorf("%w: %w", errLoginProtocol, err)
	}
	c.server.loginMetrics.refusals.WithLabelValues(r.label).Inc()
	if r != errLoginTimeout && r != errEvicted && r != errGroupsChanged { // these deny nothing
		c.server.RememberFailedLogin(c.session, cmp.Or(c.identity.Load(), new(sasl.Identity)).Principal, "SASL", err.Error())
	}
	if suppressed, ok := c.server.loginLog.AllowKey(c.server.Now(), r); ok {
		what := []any{"listener", c.session.Listener.Name, "remote", c.nc.RemoteAddr().String(), "reason", err, "suppressed", suppressed}
		if id := c.identity.Load(); id != nil {
			what = append(what, "principal", id.Principal)
		}
		c.server.Log.Warn("closing connection without a valid login", what...)
	}
	return drain(err)
}

// reportLogin counts and audits a login, and logs it if it failed with err.
func (c *connection) reportLogin(mechanism string, id sasl.Identity, err error) {
	listener, label, result := c.session.Listener.Name, "ok", audit.OK
	if err != nil {
		if label, result = "failed", err.Error(); errors.Is(err, sasl.ErrUnconfirmed) {
			label = "unconfirmed"
		}
		if suppressed, ok := c.server.loginLog.AllowKey(c.server.Now(), label); ok {
			c.server.Log.Warn("authentication failed", "listener", listener, "remote", c.nc.RemoteAddr().String(),
				"mechanism", mechanism, "principal", id.Principal, "reason", result, "suppressed", suppressed)
		}
	}
	c.server.loginMetrics.results.WithLabelValues(label).Inc()
	event := audit.Event{Kind: audit.Login, Principal: id.Principal, Action: mechanism, Result: result}
	if c.sasl.renewing {
		event.Detail = "re-authentication"
	}
	c.server.Audit(c.session, event)
}
