package main

import (
	"crypto/x509/pkix"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

const (
	oauthBearer = "OAUTHBEARER"
	mutualTLS   = "mTLS"
)

// mechanisms are the ways to log in, and the columns of the security table.
var mechanisms = []string{"SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", oauthBearer, mutualTLS}

// login is what a client needs to connect with one mechanism.
type login struct {
	mechanism, user, secret string
	ca, tokenURL            string
	// keyPair is a file with a key and its certificate, for mutualTLS.
	keyPair string
}

// login returns a user's credentials. Invalid ones have a wrong password or client secret, or a
// certificate from another CA.
func (b *secureBroker) login(mechanism, user string, valid bool) login {
	l := login{mechanism: mechanism, user: user, secret: password, ca: filepath.Join(b.dir, "ca.crt"), tokenURL: b.tokens.URL}
	ca := b.ca
	if !valid {
		l.secret, ca = "wrong-password", testcert.NewCA()
	}
	if mechanism == mutualTLS {
		pair := ca.Client(pkix.Name{CommonName: user})
		l.keyPair = testcert.WriteFile(b.dir, user+"-"+l.secret+".pem", slices.Concat(pair.KeyPEM, pair.CertPEM))
	}
	return l
}

// javaProperties returns the login as properties of Kafka's Java client.
func (l login) javaProperties() []string {
	const security = "org.apache.kafka.common.security."
	trust := []string{"ssl.truststore.type=PEM", "ssl.truststore.location=" + l.ca}
	if l.mechanism == mutualTLS {
		return append(trust, "security.protocol=SSL", "ssl.keystore.type=PEM", "ssl.keystore.location="+l.keyPair)
	}
	sasl := append(trust, "security.protocol=SASL_SSL", "sasl.mechanism="+l.mechanism)
	module := "scram.ScramLoginModule"
	switch l.mechanism {
	case oauthBearer:
		return append(sasl, "sasl.jaas.config="+security+"oauthbearer.OAuthBearerLoginModule required;",
			"sasl.login.callback.handler.class="+security+"oauthbearer.OAuthBearerLoginCallbackHandler",
			"sasl.oauthbearer.token.endpoint.url="+l.tokenURL,
			"sasl.oauthbearer.client.credentials.client.id="+l.user, "sasl.oauthbearer.client.credentials.client.secret="+l.secret)
	case "PLAIN":
		module = "plain.PlainLoginModule"
	}
	return append(sasl, fmt.Sprintf("sasl.jaas.config=%s%s required username=%q password=%q;", security, module, l.user, l.secret))
}

// librdkafkaProperties returns the login as properties of librdkafka, which the Go programs read
// too.
func (l login) librdkafkaProperties() []string {
	trust := []string{"ssl.ca.location=" + l.ca}
	if l.secret != password {
		trust = append(trust, "message.timeout.ms=5000") // librdkafka retries a login until then
	}
	if l.mechanism == mutualTLS {
		return append(trust, "security.protocol=SSL", "ssl.certificate.location="+l.keyPair, "ssl.key.location="+l.keyPair)
	}
	sasl := append(trust, "security.protocol=SASL_SSL", "sasl.mechanism="+l.mechanism)
	if l.mechanism == oauthBearer {
		return append(sasl, "sasl.oauthbearer.method=oidc", "sasl.oauthbearer.token.endpoint.url="+l.tokenURL,
			"sasl.oauthbearer.client.id="+l.user, "sasl.oauthbearer.client.secret="+l.secret)
	}
	return append(sasl, "sasl.username="+l.user, "sasl.password="+l.secret)
}

// write writes the login to a properties file for a client, and returns its path.
func (l login) write(dir, client string) string {
	properties := l.librdkafkaProperties()
	if client == "java" {
		properties = l.javaProperties()
	}
	return testcert.WriteFile(dir, l.user+"-"+l.secret+".properties", []byte(strings.Join(properties, "\n")+"\n"))
}
