package producer

import (
	"context"
	"crypto/tls"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// WithTLS encrypts the connections with a copy of config, in place of the ssl.* properties. Each
// broker's host name is verified unless config says otherwise. A nil config trusts the system's CAs.
func WithTLS(config *tls.Config) Option {
	if config = config.Clone(); config == nil {
		config = new(tls.Config)
	}
	return Option(producerconfig.NewOption(func(o *producerconfig.Options) { o.Security.TLS = config }))
}

// Mechanism is a SASL mechanism for passwords.
type Mechanism string

// The values of Mechanism.
const (
	SCRAMSHA512 Mechanism = clientsecurity.SCRAMSHA512
	SCRAMSHA256 Mechanism = clientsecurity.SCRAMSHA256
	// Plain sends the password itself, so it needs TLS on any network that others can read.
	Plain Mechanism = clientsecurity.Plain
)

// WithPassword logs in as user, in place of the sasl.* properties. It does not turn TLS on: use
// [WithTLS] or security.protocol=SASL_SSL.
func WithPassword(mechanism Mechanism, user, password string) Option {
	login, err := clientsecurity.PasswordLogin(string(mechanism), user, secret.New(password))
	return Option(producerconfig.NewOption(func(o *producerconfig.Options) {
		o.Security.SASL, o.Security.User = login, user
		switch {
		case err != nil:
			o.Invalid = &producerconfig.Error{Key: "sasl.mechanism", Rule: "the mechanism of WithPassword " + err.Error()}
		case user == "" || password == "":
			o.Invalid = &producerconfig.Error{Key: "sasl.password", Rule: "WithPassword needs a user and a password"}
		}
	}))
}

// WithToken logs in with OAUTHBEARER, in place of the sasl.* properties. token is called for each
// new connection and each re-authentication, possibly concurrently, and must return when its context
// ends. After an error the producer tries again. Like [WithPassword], it does not turn TLS on.
func WithToken(token func(context.Context) (string, error)) Option {
	return Option(producerconfig.NewOption(func(o *producerconfig.Options) {
		o.Security.SASL, o.Security.User = clientsecurity.TokenLogin(token, nil), ""
		if token == nil {
			o.Invalid = &producerconfig.Error{Key: "sasl.mechanism", Rule: "WithToken needs a function"}
		}
	}))
}

// explainSecurity adds what to do to a failed login or a denial.
func (p *Producer) explainSecurity(topic string, err error) error {
	if refusal := p.config.Security.Classify(err); refusal != nil && !isRefusal(err) {
		return refusal
	}
	if clientsecurity.Denied(err) {
		return fmt.Errorf("%w; %s", shortError{err}, p.config.Security.GrantAdvice("--produce", "--topic", topic))
	}
	return err
}

// shortError is a denial without Kafka's long description.
type shortError struct{ error }

func (shortError) Error() string   { return "not authorized to write to the topic" }
func (e shortError) Unwrap() error { return e.error }
