package sasl

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// catchUpTimeout is how long a login waits for the metadata leader before it goes on with the users
// that the node knows, so that clients can still connect during an election or without a majority.
const catchUpTimeout = 500 * time.Millisecond

var (
	errUnknownUser    = errors.New("unknown user")
	errMalformedPlain = errors.New("malformed PLAIN message")
	errUserChanged    = fmt.Errorf("%w: user changed during the login", ErrUnconfirmed)
)

// CheckPassword returns nil if the password from a client's address matches a credential of the
// user. Its errors are those of Authenticate.
func (a *Authenticator) CheckPassword(ctx context.Context, from netip.Addr, user string, password secret.Value) error {
	l := a.newLogin(ctx, sourceOf(from, false))
	defer l.delay.Stop()
	return l.checkPassword(user, password)
}

// plain runs PLAIN (RFC 4616).
func (l *login) plain() error {
	message, err := l.receive()
	if err != nil {
		return err
	}
	user, password, err := parsePlain(message)
	if err != nil {
		return l.malformed(err)
	}
	return l.checkPassword(user, password)
}

func parsePlain(message []byte) (user string, password secret.Value, err error) {
	fields := strings.SplitN(string(message), "\x00", 4)
	switch {
	case len(fields) != 3 || fields[1] == "" || fields[2] == "":
		return "", secret.Value{}, errMalformedPlain
	case fields[0] != "" && fields[0] != fields[1]:
		return "", secret.Value{}, scram.ErrAuthorization
	}
	return fields[1], secret.New(fields[2]), nil
}

// checkPassword hashes once for each mechanism before it fails, whichever credentials exist.
func (l *login) checkPassword(name string, password secret.Value) error {
	users := l.lookUp(name)
	wrong := scram.ErrWrongProof
	err := l.hashing.run(l.ctx, l.source, func() {
		for _, m := range scram.Mechanisms {
			if users.CredentialOrDecoy(name, m).Matches(password) {
				wrong = nil
				return
			}
		}
	})
	if err != nil {
		return err
	}
	return l.conclude(name, wrong, "Authentication failed: Invalid username or password")
}

// scram runs SCRAM, and returns the server's signature.
func (l *login) scram(m scram.Mechanism) ([]byte, error) {
	message, err := l.receive()
	if err != nil {
		return nil, err
	}
	exchange, err := scram.Begin(message)
	if err != nil {
		return nil, l.malformed(err)
	}
	var nonce [16]byte
	if _, err := io.ReadFull(l.random, nonce[:]); err != nil {
		return nil, fmt.Errorf("generate a nonce: %w", err)
	}
	credential := l.lookUp(exchange.User).CredentialOrDecoy(exchange.User, m)
	if err := l.conversation.Send(exchange.Challenge(credential, hex.EncodeToString(nonce[:]))); err != nil {
		return nil, err
	}
	if message, err = l.receive(); err != nil {
		return nil, err
	}
	signature, err := exchange.Finish(message)
	if err != nil && err != scram.ErrWrongProof {
		return nil, l.malformed(err)
	}
	if _, ok := l.identity.user.Credential(m); !ok {
		err = fmt.Errorf("user has no %s credential", m)
	}
	return signature, l.conclude(exchange.User, err, "Authentication failed during authentication due to invalid credentials with SASL mechanism "+m.String())
}

// lookUp catches up with the metadata, records the claimed identity, and returns the users. All
// logins share one ReadIndex round at a time, so their number adds no work for the leader.
func (l *login) lookUp(name string) *metadata.Users {
	ctx, cancel := context.WithTimeout(l.ctx, catchUpTimeout)
	defer cancel()
	l.confirmed = l.cluster.Refresh(ctx) == nil
	users := l.cluster.Topics().Users()
	l.identity.user = users.ByName(name)
	if security.CheckUserName(name) == nil {
		l.identity.Principal = security.User(name)
	}
	return users
}

// conclude returns the result of a login whose password check gave wrong, or nil.
func (l *login) conclude(name string, wrong error, message string) error {
	if wrong != nil && !l.confirmed {
		if err := l.cluster.Refresh(l.ctx); err != nil {
			l.awaitDelay()
			return fmt.Errorf("%w: %w", ErrUnconfirmed, err)
		}
	}
	switch user := l.identity.user; {
	case l.cluster.Topics().Users().ByName(name) != user:
		return errUserChanged
	case user == nil:
		return l.fail(errUnknownUser, message)
	case wrong != nil:
		return l.fail(wrong, message)
	}
	return nil
}
