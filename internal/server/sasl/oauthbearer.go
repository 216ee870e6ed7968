package sasl

import (
	"errors"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/security/scram"
)

var errMalformedBearer = errors.New("malformed OAUTHBEARER message")

// invalidToken is the error challenge of RFC 7628, section 3.2.2.
const invalidToken = `{"status":"invalid_token"}`

// oauthBearer runs OAUTHBEARER (RFC 7628).
func (l *login) oauthBearer(o Options) error {
	message, err := l.receive()
	if err != nil {
		return err
	}
	authorization, token, err := parseBearer(message)
	if err != nil {
		return l.malformed(err)
	}
	valid, err := o.Tokens.Validate(l.ctx, token.Reveal())
	switch {
	case l.ctx.Err() != nil:
		return l.ctx.Err()
	case errors.Is(err, oauth.ErrNoKeys):
		l.awaitDelay()
		return fmt.Errorf("%w: %w", ErrUnconfirmed, err)
	case err != nil:
		// The client acknowledges the challenge and then gets the failure. Some hang up instead.
		l.awaitDelay()
		if l.conversation.Send([]byte(invalidToken)) == nil {
			_, _ = l.conversation.Receive()
		}
		return &Failure{Reason: err, Message: "Authentication failed: " + err.Error()}
	}
	name := o.PrincipalPrefix + valid.Subject
	if err := security.CheckUserName(name); err != nil {
		return l.malformed(fmt.Errorf("token's subject: %w", err))
	}
	l.identity = Identity{Principal: security.User(name), Expiry: valid.Expiry}
	if authorization != "" && authorization != valid.Subject {
		return l.malformed(scram.ErrAuthorization)
	}
	return nil
}

// parseBearer returns the authorization ID, which may be empty, and the token of a client's first
// message. Other pairs, such as Kafka's extensions (KIP-342), must be well-formed and are ignored.
func parseBearer(message []byte) (authorization string, token secret.Value, err error) {
	header, pairs, _ := strings.Cut(string(message), ",\x01")
	pairs, ended := strings.CutSuffix(pairs, "\x01\x01")
	ok := header == "n," || header == "y,"
	if flag, escaped, named := strings.Cut(header, ",a="); named {
		authorization, ok = scram.UnescapeName(escaped)
		ok = ok && (flag == "n" || flag == "y")
	}
	if !ok || !ended {
		return "", secret.Value{}, errMalformedBearer
	}
	var credentials []string
	for pair := range strings.SplitSeq(pairs, "\x01") {
		key, value, found := strings.Cut(pair, "=")
		if !found || key == "" || strings.ContainsFunc(key, notLetter) || strings.ContainsFunc(value, notText) || key == "auth" && credentials != nil {
			return "", secret.Value{}, errMalformedBearer
		}
		if key == "auth" {
			credentials = strings.SplitN(value, " ", 2)
		}
	}
	if len(credentials) != 2 || !strings.EqualFold(credentials[0], "Bearer") {
		return "", secret.Value{}, errMalformedBearer
	}
	return authorization, secret.New(strings.TrimLeft(credentials[1], " ")), nil
}

func notLetter(r rune) bool { return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') }
func notText(r rune) bool   { return (r < ' ' || r > '~') && r != '\t' && r != '\r' && r != '\n' }
