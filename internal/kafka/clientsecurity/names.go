package clientsecurity

import (
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
)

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
		ssl.endpoint.identification.algorithm ssl.key.location ssl.key.pem ssl.keystore.certificate.chain ssl.keystore.key
		ssl.keystore.location ssl.truststore.certificates ssl.truststore.location`)
}

// harmlessNames tune another client, or describe a file whose content already tells. A name that
// ends in a dot is a prefix.
const harmlessNames = `
	enable.sasl.queue sasl.kerberos. sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh.
	sasl.login.retry. sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected. sasl.oauthbearer.jwks.
	sasl.oauthbearer.jwt.validator.class sasl.oauthbearer.method sasl.oauthbearer.scope.claim.name
	sasl.oauthbearer.sub.claim.name ssl.ca.certificate.stores ssl.key.password ssl.keymanager.algorithm
	ssl.keystore.password ssl.keystore.type ssl.protocol ssl.provider ssl.secure.random.implementation
	ssl.trustmanager.algorithm ssl.truststore.password ssl.truststore.type`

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
