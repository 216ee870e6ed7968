package server

import (
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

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
	errUserDeleted    = &refusal{"user_deleted", "user was deleted"}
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
	for _, r := range []*refusal{errLoginTimeout, errEvicted, errLoginProtocol, errSessionExpired, errUserDeleted} {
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
	if suppressed, ok := c.server.loginLog.AllowKey(c.server.Now(), r); ok {
		what := []any{"listener", c.session.Listener.Name, "remote", c.nc.RemoteAddr().String(), "reason", err, "suppressed", suppressed}
		if id := c.identity.Load(); id != nil {
			what = append(what, "principal", id.Principal)
		}
		c.server.Log.Warn("closing connection without a valid login", what...)
	}
	return drain(err)
}

// unsupportedMechanism stands in logs for a mechanism that the listener does not have.
const unsupportedMechanism = "unsupported"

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
