package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// loginTimeout limits the time from accepting a connection to its principal.
const loginTimeout = 10 * time.Second

var errMaxConnections = errors.New("max.connections reached")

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
	err := c.handshakeTLS()
	c.pending.spoke.Store(c.tls != nil)
	switch {
	case err != nil:
	case len(c.session.Listener.SASL) == 0:
		err = c.admit()
	default:
		err = c.awaitHandshake(ctx)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return c.refuse(err)
}

// admit ends the pending login of an authenticated client.
func (c *connection) admit() error {
	if c.tls != nil {
		c.tls.socket.admitted = true
	}
	err := c.group.admit(c, c.server.Config.MaxConnections)
	if err == errMaxConnections {
		c.server.rejectConnection(c.nc)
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
		c.reportLogin(unsupportedMechanism, sasl.Identity{}, fmt.Errorf("mechanism %q is not one of %v", loglimit.Shorten(mechanism, 20), l.SASL))
		resp.ErrorCode = int16(errcode.UnsupportedSaslMechanism)
		return loginFailed(c.respondToLogin(resp))
	}
	if err := c.respondToLogin(resp); err != nil {
		return err
	}
	exchange := &saslConversation{c: c, raw: handshake.Version == 0}
	options := sasl.Options{Address: c.session.Address, Renewal: c.sasl.renewing, Tokens: l.Tokens, PrincipalPrefix: l.PrincipalPrefix}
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
