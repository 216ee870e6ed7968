package sasl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/oauth"
)

// Whoever runs a CA or an identity provider chooses the subjects of certificates and tokens, and so
// may their users. Such a subject must not get the rights of a local user just by having its name.

var errLocalUser = errors.New("the token or certificate has the name of a local user; " +
	"the operator can set principal-prefix to keep them apart, or list the user in principal-local-users")

func rejected(reason error) *Failure {
	return &Failure{Reason: reason, Message: "Authentication failed: " + reason.Error()}
}

// CheckToken returns the identity that a token proves at a listener. Its errors are those of
// Authenticate, but come without a delay.
func (a *Authenticator) CheckToken(ctx context.Context, token secret.Value, o Options) (Identity, error) {
	valid, err := o.Tokens.Validate(ctx, token.Reveal())
	switch {
	case ctx.Err() != nil:
		return Identity{}, ctx.Err()
	case errors.Is(err, oauth.ErrNoKeys):
		return Identity{}, fmt.Errorf("%w: %w", ErrUnconfirmed, err)
	case err != nil:
		return Identity{}, rejected(err)
	}
	return a.AdmitToken(ctx, valid, o)
}

// AdmitToken is CheckToken for a token that has been validated.
func (a *Authenticator) AdmitToken(ctx context.Context, valid oauth.Identity, o Options) (Identity, error) {
	name := o.PrincipalPrefix + valid.Subject
	if err := security.CheckUserName(name); err != nil {
		return Identity{}, rejected(fmt.Errorf("token's subject: %w", err))
	}
	groups, err := security.NewGroups(o.PrincipalPrefix, valid.Groups)
	if err != nil {
		return Identity{}, rejected(fmt.Errorf("token's groups: %w", err))
	}

	id, err := a.AdmitSubject(ctx, security.User(name), o.LocalUsers)
	id.Groups = groups
	id.Expiry = valid.Expiry
	return id, err
}

// AdmitSubject returns the identity of a valid token or certificate with the principal p. It fails
// if a local user has that name, unless the name is among localUsers.
func (a *Authenticator) AdmitSubject(ctx context.Context, p security.Principal, localUsers []string) (Identity, error) {
	name := strings.TrimPrefix(string(p), security.UserPrefix)
	id := Identity{Principal: p, external: !slices.Contains(localUsers, name)}
	if !id.Revoked(a.cluster.Topics().Users()) {
		return id, nil
	}

	// The user may just have been deleted through another node.
	if err := a.cluster.Refresh(ctx); err != nil {
		return id, fmt.Errorf("%w: %w", ErrUnconfirmed, err)
	}
	if id.Revoked(a.cluster.Topics().Users()) {
		return id, rejected(errLocalUser)
	}
	return id, nil
}
