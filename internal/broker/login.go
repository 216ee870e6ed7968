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
	enabled := l.takesTokens()
	for _, k := range []struct {
		key, value string
		required   bool
	}{
		{"oauth-jwks", l.OAuth.JWKS, true}, {"oauth-issuer", l.OAuth.Issuer, true}, {"oauth-audience", l.OAuth.Audience, false},
		{"oauth-ca", l.OAuth.CAFile, false}, {"oauth-ca-password-file", l.OAuth.CAPassword.File, false},
		{"oauth-subject-claim", l.OAuth.SubjectClaim, false}, {"oauth-groups-claim", l.OAuth.GroupsClaim, false},
	} {
		switch {
		case enabled && k.required && k.value == "":
			return k.key, errors.New("a value is required with OAUTHBEARER")
		case !enabled && k.value != "":
			return k.key, errors.New("has no effect unless sasl includes OAUTHBEARER")
		}
	}
	switch unverified := l.OAuth.AllowUnverifiedAudience; {
	case enabled && !unverified && l.OAuth.Audience == "":
		return "oauth-audience", errors.New("a value is required with OAUTHBEARER, unless oauth-allow-unverified-audience is set")
	case !enabled && unverified:
		return "oauth-allow-unverified-audience", errors.New("has no effect unless sasl includes OAUTHBEARER")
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
	if l.OAuth.Audience == "" {
		l.OAuth.Logger.Warn("token audiences are not verified, so the issuer's tokens for any other service can log in")
	} else if l.OAuth.AllowUnverifiedAudience {
		l.OAuth.Logger.Warn("oauth-allow-unverified-audience has no effect while oauth-audience is set")
	}
	b.cleanups = append(b.cleanups, tokens.Close)
	return tokens, nil
}

func (l ListenerConfig) takesTokens() bool { return slices.Contains(l.SASL, sasl.OAuthBearer) }

// takesPasswords reports whether the cluster's users can log in at the listener.
func (l ListenerConfig) takesPasswords() bool {
	return slices.ContainsFunc(l.SASL, func(mechanism string) bool { return mechanism != sasl.OAuthBearer })
}

// warnOfUnusableListener logs what will keep clients out of l. Neither case is an error: clients may
// check another host name, and users may be created through another listener.
func (b *Broker) warnOfUnusableListener(l *kafkaListener) {
	if l.served.TLS != nil {
		current, err := l.served.TLS.GetConfigForClient(nil)
		if err == nil && current.Certificates[0].Leaf.VerifyHostname(l.advertised.Host) != nil {
			b.cfg.Logger.Warn("TLS certificate does not name the advertised host; clients will reject it",
				"listener", l.config.Name, "host", l.advertised.Host, "file", l.config.TLS.Cert,
				"hint", "add the host to the certificate's subjectAltName, or change advertise")
		}
	}
	if l.config.takesPasswords() && b.core.Node.Topics().Users() == nil {
		b.cfg.Logger.Warn("the cluster has no users, so no login with a password can succeed",
			"listener", l.config.Name, "hint", "restart with --bootstrap-user and --bootstrap-password-file")
	}
}

// warnOfUnusableAdmin logs if the node was given a first admin, but no listener for its login.
func (b *Broker) warnOfUnusableAdmin() {
	if b.cfg.FirstAdmin.Name != "" && !slices.ContainsFunc(b.kafka, func(l *kafkaListener) bool { return l.config.takesPasswords() }) {
		b.cfg.Logger.Warn("bootstrap-user cannot log in because no Kafka listener takes a password",
			"user", b.cfg.FirstAdmin.Name, "hint", "restart with --sasl SCRAM-SHA-512")
	}
}
