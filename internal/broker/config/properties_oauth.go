package config

import "strings"

// kafkaTokenValidator ends the name of the Kafka class that validates tokens as OnceMQ does.
const kafkaTokenValidator = ".OAuthBearerValidatorCallbackHandler"

// mapOAuth maps the properties of a listener that has OAUTHBEARER. Missing ones are reported with
// the listener's keys, since another source may set those.
func (s securedListener) mapOAuth() error {
	for flag, property := range map[string]string{
		"oauth-jwks": "jwks.endpoint.url", "oauth-issuer": "expected.issuer",
		"oauth-audience": "expected.audience", "oauth-subject-claim": "sub.claim.name",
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
