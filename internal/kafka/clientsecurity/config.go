package clientsecurity

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// Protocol is a value of security.protocol.
type Protocol string

// The values of Protocol.
const (
	Plaintext     Protocol = "PLAINTEXT"
	SSL           Protocol = "SSL"
	SASLPlaintext Protocol = "SASL_PLAINTEXT"
	SASLSSL       Protocol = "SASL_SSL"
)

// ParseProtocol parses a protocol in any case. Its error states the valid input.
func ParseProtocol(text string) (Protocol, error) {
	p := Protocol(strings.ToUpper(text))
	if !slices.Contains([]Protocol{Plaintext, SSL, SASLPlaintext, SASLSSL}, p) {
		return "", errors.New("must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
	}
	return p, nil
}

// ProtocolWith returns the protocol that has the given layers.
func ProtocolWith(useTLS, useSASL bool) Protocol {
	switch {
	case useTLS && useSASL:
		return SASLSSL
	case useTLS:
		return SSL
	case useSASL:
		return SASLPlaintext
	}
	return Plaintext
}

// UsesTLS reports whether connections are encrypted.
func (p Protocol) UsesTLS() bool { return p == SSL || p == SASLSSL }

// UsesSASL reports whether connections log in.
func (p Protocol) UsesSASL() bool { return p == SASLPlaintext || p == SASLSSL }

// Config says how a client secures its connections. It is safe for concurrent use.
type Config struct {
	Layers
	// Unused has the names of the properties for a layer that security.protocol does not have.
	Unused []string
	// Warnings describe the properties that turn a check off, and the CAs that were skipped.
	Warnings []PropertyError

	// quotedPassword is valid, but the likely cause if the login fails.
	quotedPassword bool
	// redirects maps a broker's address to the one that is dialed in its place.
	redirects map[string]string
}

// Layers are the parts of a secure connection.
type Layers struct {
	TLS  *tls.Config    // nil without TLS; an empty ServerName stands for each broker's host
	SASL sasl.Mechanism // nil without a login
	User string         // who logs in with a password; otherwise empty
}

func (c *Config) layers() Layers {
	if c == nil {
		return Layers{}
	}
	return c.Layers
}

// Protocol returns the value of security.protocol.
func (c *Config) Protocol() Protocol {
	return ProtocolWith(c.layers().TLS != nil, c.layers().SASL != nil)
}

// PropertyError is a property that cannot be used. It never contains a value that may be a secret.
type PropertyError struct{ Key, Rule string }

// Error names the property and the rule.
func (e *PropertyError) Error() string { return e.Key + ": " + e.Rule }

func invalid(key, format string, args ...any) error {
	return &PropertyError{key, fmt.Sprintf(format, args...)}
}

// Parse returns the configuration for those of all for which Owns is true, and reads the files that
// they name. Its error is a *PropertyError.
func Parse(all map[string]string) (*Config, error) { return ParseWith(all, Layers{}) }

// ParseWith is Parse for a program that has built some layers itself. It is an error if the
// properties describe those layers too, or if security.protocol lacks them.
func ParseWith(all map[string]string, built Layers) (*Config, error) {
	p := make(properties)
	for name, value := range all {
		// An empty value is as good as none, except that it turns the host name check off.
		if value = strings.TrimSpace(value); Owns(name) && (value != "" || name == hostCheckKey || name == protocolKey) {
			p[name] = value
		}
	}
	protocol, err := p.protocol(built)
	if err != nil {
		return nil, err
	}
	c := &Config{Layers: built}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		if name == protocolKey {
			continue
		}
		used, replaced := protocol.UsesSASL(), built.SASL != nil
		if IsTLS(name) {
			used, replaced = protocol.UsesTLS(), built.TLS != nil
		}
		switch {
		case replaced:
			return nil, invalid(name, "conflicts with the option that configures the same layer")
		case used && quoted(p[name]) && name != "sasl.password":
			err = invalid(name, quotedRule)
		case used:
			err = checkName(name, p[name])
		case p[name] == "":
		case p[protocolKey] == "":
			err = invalid(name, "needs security.protocol: SSL for TLS, SASL_SSL for TLS and a login, or SASL_PLAINTEXT for a login without TLS")
		default:
			c.Unused = append(c.Unused, name)
		}
		if err != nil {
			return nil, err
		}
	}
	if protocol.UsesTLS() && c.TLS == nil {
		if err := c.parseTLS(p); err != nil {
			return nil, err
		}
	}
	if protocol.UsesSASL() && c.SASL == nil {
		if err := c.parseSASL(p); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// properties are trimmed values by name.
type properties map[string]string

func (p properties) protocol(built Layers) (Protocol, error) {
	text, given := p[protocolKey]
	if !given {
		return ProtocolWith(built.TLS != nil, built.SASL != nil), nil
	}
	if quoted(text) {
		return "", invalid(protocolKey, quotedRule)
	}
	protocol, err := ParseProtocol(text)
	if err != nil {
		return "", invalid(protocolKey, "%v", err)
	}
	if needed := ProtocolWith(protocol.UsesTLS() || built.TLS != nil, protocol.UsesSASL() || built.SASL != nil); needed != protocol {
		return "", invalid(protocolKey, "must be %s for the given options", needed)
	}
	return protocol, nil
}

const quotedRule = "must not be in quotes: in properties they are part of the value"

func quoted(value string) bool {
	return len(value) > 1 && (value[0] == '"' || value[0] == '\'') && value[len(value)-1] == value[0]
}

// first returns the first of names that is set, or "".
func (p properties) first(names ...string) string {
	for _, name := range names {
		if p[name] != "" {
			return name
		}
	}
	return ""
}

func (c *Config) warn(key, text string) { c.Warnings = append(c.Warnings, PropertyError{key, text}) }

const (
	protocolKey  = "security.protocol"
	hostCheckKey = "ssl.endpoint.identification.algorithm"
	jaasKey      = "sasl.jaas.config"
	// passwordFileKey is OnceMQ's own. Neither the Java client nor librdkafka reads it.
	passwordFileKey = "sasl.password.file"
	endpointKey     = "sasl.oauthbearer.token.endpoint.url"
)

// Names returns the properties that have an effect, under Java's and librdkafka's names.
func Names() []string {
	return strings.Fields(`
		enable.ssl.certificate.verification https.ca.location https.ca.pem sasl.jaas.config sasl.mechanism sasl.mechanisms
		sasl.oauthbearer.client.credentials.client.id sasl.oauthbearer.client.credentials.client.secret
		sasl.oauthbearer.client.id sasl.oauthbearer.client.secret sasl.oauthbearer.extensions sasl.oauthbearer.header.urlencode
		sasl.oauthbearer.scope sasl.oauthbearer.token.endpoint.url sasl.password sasl.password.file sasl.username
		security.protocol ssl.ca.location ssl.ca.pem ssl.certificate.location ssl.certificate.pem ssl.enabled.protocols
		ssl.endpoint.identification.algorithm ssl.key.location ssl.key.password ssl.key.pem ssl.keystore.certificate.chain
		ssl.keystore.key ssl.keystore.location ssl.keystore.password ssl.truststore.certificates ssl.truststore.location
		ssl.truststore.password`)
}

// harmlessNames tune another client, or describe a file whose content already tells. A name that
// ends in a dot is a prefix.
const harmlessNames = `
	enable.sasl.queue sasl.kerberos. sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh.
	sasl.login.retry. sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected. sasl.oauthbearer.jwks.
	sasl.oauthbearer.jwt.validator.class sasl.oauthbearer.method sasl.oauthbearer.scope.claim.name
	sasl.oauthbearer.sub.claim.name ssl.ca.certificate.stores ssl.keymanager.algorithm
	ssl.keystore.type ssl.protocol ssl.provider ssl.secure.random.implementation
	ssl.trustmanager.algorithm ssl.truststore.type`

// Owns reports whether a property belongs to this package. Its value may be a secret.
func Owns(name string) bool {
	return name == protocolKey || IsTLS(name) || hasAnyPrefix(name, "sasl.", "enable.sasl.", "https.ca.")
}

// IsTLS reports whether a property configures TLS to the brokers.
func IsTLS(name string) bool { return hasAnyPrefix(name, "ssl.", "enable.ssl.") }

// NamesFile reports whether a property's value is a path.
func NamesFile(name, value string) bool {
	return name == passwordFileKey || Owns(name) && strings.HasSuffix(name, ".location") && value != "" && value != systemRoots
}

func hasAnyPrefix(name string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// checkName rejects a property that would be ignored although it may matter.
func checkName(name, value string) error {
	harmless := slices.ContainsFunc(strings.Fields(harmlessNames), func(h string) bool {
		return name == h || strings.HasSuffix(h, ".") && strings.HasPrefix(name, h)
	})
	class := value[strings.LastIndexByte(value, '.')+1:]
	switch {
	case harmless, slices.Contains(Names(), name):
	case name == "sasl.oauthbearer.grant.type" && value == "client_credentials":
	case name == "enable.sasl.oauthbearer.unsecure.jwt" && value == "false":
	case strings.HasSuffix(name, ".class"):
		// These classes of Kafka do what the token source of this package does.
		if !slices.Contains([]string{"OAuthBearerLoginCallbackHandler", "DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"}, class) {
			return invalid(name, "Java classes are not supported")
		}
	default:
		return invalid(name, "is not supported%s", settings.Suggest(name, Names()))
	}
	return nil
}
