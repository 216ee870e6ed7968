package server

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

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
		if err := c.admit(); err != nil {
			return 0, err
		}
		c.session.Principal = id.Principal
		c.group.watchUsers()
	}
	c.session.Revoked = id.Revoked
	// A deletion after the check is one that closeRevoked has yet to see.
	c.identity.Store(&id)
	if id.Revoked(c.server.Node.Topics().Users()) {
		return 0, errUserDeleted
	}
	now, lifetime := c.server.Now(), c.server.Config.ReauthenticationMax
	if left := max(id.Expiry.Sub(now), time.Millisecond); !id.Expiry.IsZero() && (lifetime == 0 || left < lifetime) {
		lifetime = left
	}
	c.sasl.mechanism, c.session.Expiry = mechanism, (time.Time{})
	if lifetime > 0 {
		c.session.Expiry = now.Add(lifetime)
	}
	return lifetime, nil
}

// checkSameClient returns a *sasl.Failure if a re-authentication changes the principal or mechanism.
func (c *connection) checkSameClient(mechanism string, id sasl.Identity) error {
	if !c.sasl.renewing || mechanism == c.sasl.mechanism && id.Principal == c.session.Principal {
		return nil
	}
	const text = "re-authentication must not change the principal or the mechanism"
	return &sasl.Failure{Reason: errors.New(text), Message: "Authentication failed: " + text}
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
