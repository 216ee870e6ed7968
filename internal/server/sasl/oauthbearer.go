package sasl

import (
	"errors"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/security"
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

	l.identity, err = l.CheckToken(l.ctx, token, o)
	if err != nil {
		l.awaitDelay()
	}

	switch subject := strings.TrimPrefix(string(l.identity.Principal), security.UserPrefix+o.PrincipalPrefix); {
	case errors.Is(err, ErrFailed):
		// The client acknowledges the challenge and then gets the failure. Some hang up instead.
		if l.conversation.Send([]byte(invalidToken)) == nil {
			_, _ = l.conversation.Receive()
		}
	case err == nil && authorization != "" && authorization != subject:
		return l.malformed(scram.ErrAuthorization)
	}
	return err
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
