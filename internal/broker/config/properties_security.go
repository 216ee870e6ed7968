package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// storeProperties say where Kafka finds keys and certificates, and whether it asks for a client's.
var storeProperties = []string{
	"ssl.client.auth", "ssl.key.password", "ssl.keystore.certificate.chain", "ssl.keystore.key", "ssl.keystore.location",
	"ssl.keystore.password", "ssl.keystore.type", "ssl.truststore.certificates", "ssl.truststore.location",
	"ssl.truststore.password", "ssl.truststore.type",
}

// securedListener maps the TLS and SASL properties of one of Kafka's listeners.
type securedListener struct {
	p     *properties
	layer layer
	kafka endpoint
	name  string // of the listener that it becomes
}

func listenerProperty(listener, name string) string {
	return "listener.name." + strings.ToLower(listener) + "." + name
}

// get returns the listener's own value of a property or else the broker's, and the name it has.
func (s securedListener) get(property string) (name, value string) {
	own := listenerProperty(s.kafka.name, property)
	s.p.mapped[own], s.p.mapped[property] = true, true
	if value, ok := s.p.values[own]; ok {
		return own, value
	}
	return property, s.p.values[property]
}

// require sets a key to the value of a property. If the property has a problem, another source must
// set the key, so that a listener is never less protected than the file says.
func (s securedListener) require(flag, property, problem string) {
	key := ListenerKey(s.name, flag)
	name, value := s.get(property)
	if problem == "" && value == "" {
		problem = "the value is missing"
	}
	if problem == "" {
		s.layer[key] = entry{value, s.p.source(name)}
		problem = "another source overrides it with an empty value"
	}
	s.p.required[key] = s.p.errorf(name, "listener %.100s uses %s and needs %s, but %s", s.kafka.name, s.kafka.protocol, key, problem)
}

func (s securedListener) mapSecurity() error {
	if strings.HasPrefix(s.kafka.protocol, "SASL_") {
		s.require("sasl", "sasl.enabled.mechanisms", "")
		// For SCRAM, the JAAS entry holds only what a broker logs in with at other brokers.
		s.p.ignoreListener(s.kafka.name, "scram-sha-256.sasl.jaas.config")
		s.p.ignoreListener(s.kafka.name, "scram-sha-512.sasl.jaas.config")
		if _, mechanisms := s.get("sasl.enabled.mechanisms"); strings.Contains(strings.ToUpper(mechanisms), "OAUTHBEARER") {
			if err := s.mapOAuth(); err != nil {
				return err
			}
		}
	}
	if !strings.HasSuffix(s.kafka.protocol, "SSL") {
		return nil
	}
	for _, property := range storeProperties {
		s.get(property)
	}
	problem := s.storeProblem("ssl.keystore", "key")
	s.require("tls-cert", "ssl.keystore.location", problem)
	s.require("tls-key", "ssl.keystore.location", problem)
	for flag, property := range map[string]string{
		"tls-cert": "ssl.keystore.password", "tls-key": "ssl.key.password", "tls-client-ca": "ssl.truststore.password",
	} {
		if _, value := s.get(property); value != "" {
			s.p.passwords[ListenerKey(s.name, flag)] = new(secret.New(value))
		}
	}
	if name, rules := s.get("ssl.principal.mapping.rules"); s.kafka.protocol == "SSL" && rules != "" && rules != "DEFAULT" {
		s.p.principalRules[s.name] = entry{rules, s.p.source(name)}
	}
	switch name, value := s.get("ssl.client.auth"); {
	case s.kafka.protocol == "SASL_SSL" && name == "ssl.client.auth": // only the listener's own applies (KIP-684)
		if value != "" && !strings.EqualFold(value, "none") {
			s.p.withoutClientAuth = append(s.p.withoutClientAuth, s)
		}
	case strings.EqualFold(value, "required"):
		s.require("tls-client-ca", "ssl.truststore.location", s.storeProblem("ssl.truststore", "certificates"))
	case value != "" && !strings.EqualFold(value, "none"):
		return s.p.errorf(name, "must be required or none; use two listeners for clients with and without a certificate")
	}
	return nil
}

// storeProblem says why a key store or trust store cannot be read, if it cannot. inline is the
// property that would hold its content.
func (s securedListener) storeProblem(store, inline string) string {
	_, kind := s.get(store + ".type")
	if _, content := s.get(store + "." + inline); content != "" {
		return fmt.Sprintf("%s.%s is not supported; move the PEM text to a file, and name that here", store, inline)
	}
	if _, location := s.get(store + ".location"); location == "" || slices.Contains([]string{"", "JKS", "PKCS12", "PEM"}, strings.ToUpper(kind)) {
		return ""
	}
	return fmt.Sprintf("a %.20s store is not supported; convert it with `keytool -importkeystore -deststoretype PKCS12`, "+
		"and set %s.type=PKCS12", kind, store)
}

// Password returns the password that a server.properties file has for the file of a listener's
// flag, or nil.
func (c *Config) Password(listener, flag string) *secret.Value {
	if c.properties == nil {
		return nil
	}
	return c.properties.passwords[ListenerKey(listener, flag)]
}

// addPrincipalRules gives Kafka's mapping rules to the listeners for which any source requires
// client certificates. In Kafka, the rules are usually set for all listeners.
func (c *Config) addPrincipalRules() {
	for listener, rules := range c.properties.principalRules {
		if key := ListenerKey(listener, "principal-mapping-rules"); !c.IsSet(key) && c.IsSet(ListenerKey(listener, "tls-client-ca")) {
			c.entries[key] = rules
		}
	}
}

// ignoreListener ignores the properties of one listener that start with prefix.
func (p *properties) ignoreListener(listener, prefix string) {
	p.ignoredPrefixes = append(p.ignoredPrefixes, listenerProperty(listener, prefix))
}

// checkSecurity returns an error if all sources together protect less than the file asks for. It
// warns where Kafka, too, protects less than the file seems to ask for.
func (c *Config) checkSecurity() error {
	p := c.properties
	for _, key := range slices.Sorted(maps.Keys(p.required)) {
		if value := c.entries[key].value; value == "" || value == "[]" {
			return p.required[key]
		}
	}
	if e := p.securePeers; e.name != "" && c.IsSet("peer-listen") && !c.IsSet("cluster-secret-file") && c.entries["peer-tls"].value == "" {
		return p.errorf("listeners", "listener %.100s uses %s between nodes; set --cluster-secret-file for TLS between OnceMQ's nodes",
			e.name, e.protocol)
	}
	for _, s := range p.withoutClientAuth {
		if !c.IsSet(ListenerKey(s.name, "tls-client-ca")) {
			c.warnings = append(c.warnings, Warning{"ssl.client.auth does not apply to a SASL_SSL listener, so its clients need no certificate",
				[]any{"listener", s.kafka.name, "hint", "to require one, set " + listenerProperty(s.kafka.name, "ssl.client.auth")}})
		}
	}
	return nil
}

// kafkaTokenValidator ends the name of the Kafka class that validates tokens as OnceMQ does.
const kafkaTokenValidator = ".OAuthBearerValidatorCallbackHandler"

// mapOAuth maps the properties of a listener that has OAUTHBEARER. Missing ones are reported with
// the listener's keys, since another source may set those.
func (s securedListener) mapOAuth() error {
	for flag, property := range map[string]string{
		"oauth-jwks": "jwks.endpoint.url", "oauth-issuer": "expected.issuer",
		"oauth-audience": "expected.audience", "oauth-subject-claim": "sub.claim.name",
		"oauth-allow-unverified-audience": "allow.unverified.audience",
	} {
		name, value := s.getForOAuth("sasl.oauthbearer." + property)
		if flag == "oauth-audience" && strings.Contains(value, ",") {
			return s.p.errorf(name, "must be a single audience; use one listener for each")
		}
		if path, ok := strings.CutPrefix(value, "file:"); ok && flag == "oauth-jwks" {
			value = strings.TrimPrefix(path, "//")
		}
		if value != "" {
			s.layer[ListenerKey(s.name, flag)] = entry{value, s.p.source(name)}
		}
	}
	name, class := s.getForOAuth("sasl.server.callback.handler.class")
	if class != "" && !(strings.HasPrefix(class, "org.apache.kafka.") && strings.HasSuffix(class, kafkaTokenValidator)) {
		return s.p.errorf(name, "tokens are validated against a JWKS only; remove the class and set sasl.oauthbearer.jwks.endpoint.url")
	}
	// These say how a broker logs in at other brokers.
	s.p.ignoreListener(s.kafka.name, "oauthbearer.sasl.jaas.config")
	s.p.ignoreListener(s.kafka.name, "oauthbearer.sasl.login.")
	return nil
}

// getForOAuth is get for a property that may also have the mechanism as a prefix.
func (s securedListener) getForOAuth(property string) (name, value string) {
	name, value = s.get(property)
	own := listenerProperty(s.kafka.name, "oauthbearer."+property)
	if text, ok := s.p.values[own]; ok {
		name, value, s.p.mapped[own] = own, text, true
	}
	return name, value
}
