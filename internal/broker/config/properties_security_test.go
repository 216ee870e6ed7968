package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestKafkaOAuthPropertiesAreMapped(t *testing.T) {
	const (
		file = "listeners=SASL_PLAINTEXT://:1 sasl.enabled.mechanisms=OAUTHBEARER sasl.oauthbearer.expected.issuer=i " +
			"sasl.oauthbearer.expected.audience=a sasl.oauthbearer.jwks.endpoint.url=https://h/keys "
		own     = "listener.name.sasl_plaintext."
		handler = own + "oauthbearer.sasl.server.callback.handler.class="
	)
	for _, c := range [][2]string{
		{"", "listen=:1 oauth-audience=a oauth-issuer=i oauth-jwks=https://h/keys sasl=[OAUTHBEARER]"},
		{own + "sasl.oauthbearer.jwks.endpoint.url=file:///keys.json", "oauth-jwks=/keys.json "},
		{own + "oauthbearer.sasl.oauthbearer.sub.claim.name=client_id", "oauth-subject-claim=client_id "},
		{own + "oauthbearer.sasl.jaas.config=secret", "sasl=[OAUTHBEARER]"},
		{handler + "org.apache.kafka.common.security.oauthbearer" + kafkaTokenValidator, "sasl=[OAUTHBEARER]"},
		{handler + "com.example.Mine", "validated against a JWKS only"},
		{"sasl.oauthbearer.expected.audience=a,b", "must be a single audience"},
		{"sasl.oauthbearer.allow.unverified.issuer=true", "not safe to ignore"},
	} {
		if got, _, err := loadProperties(t, file+c[0], ""); !strings.Contains(fmt.Sprint(got, " ", err), c[1]) {
			t.Errorf("%s: values = %s, %v; want %s", c[0], got, err, c[1])
		}
	}
}
