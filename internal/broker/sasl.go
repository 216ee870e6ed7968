package broker

import (
	"context"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/security/oauth"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// hasLogin reports whether the listener's connections are pending before they are served.
func (l ListenerConfig) hasLogin() bool { return l.TLS.Cert != "" || len(l.SASL) > 0 }

// checkSASL is check for the mechanisms and their keys.
func (l ListenerConfig) checkSASL() (key string, err error) {
	if err := sasl.CheckMechanisms(l.SASL); err != nil {
		return "sasl", err
	}
	enabled := slices.Contains(l.SASL, sasl.OAuthBearer)
	for _, k := range []struct {
		key, value string
		required   bool
	}{
		{"oauth-jwks", l.OAuth.JWKS, true}, {"oauth-issuer", l.OAuth.Issuer, true}, {"oauth-audience", l.OAuth.Audience, true},
		{"oauth-ca", l.OAuth.CAFile, false}, {"oauth-subject-claim", l.OAuth.SubjectClaim, false},
	} {
		switch {
		case enabled && k.required && k.value == "":
			return k.key, errors.New("a value is required with OAUTHBEARER")
		case !enabled && k.value != "":
			return k.key, errors.New("has no effect unless sasl includes OAUTHBEARER")
		}
	}
	return "", nil
}

// openTokens returns the token validator of a listener, which the broker closes.
func (b *Broker) openTokens(ctx context.Context, l ListenerConfig) (*oauth.Validator, error) {
	l.OAuth.Logger = b.cfg.Logger.With("listener", l.Name)
	tokens, err := oauth.New(context.WithoutCancel(ctx), l.OAuth)
	if err != nil {
		return nil, &ListenerConfigError{l.Name, "oauth-jwks", err}
	}
	b.cleanups = append(b.cleanups, tokens.Close)
	return tokens, nil
}
