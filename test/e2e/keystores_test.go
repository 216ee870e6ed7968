//go:build integration

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

// startFromProperties starts a broker from a server.properties file, in which DIR is the
// workstation's directory. That has the stores that keytool and openssl have made.
func startFromProperties(t *testing.T, properties string) *workstation {
	t.Helper()
	w := &workstation{t: t, dir: t.TempDir()}
	if err := os.CopyFS(w.dir, os.DirFS("../../internal/kafka/keystore/testdata")); err != nil {
		t.Fatal(err)
	}
	file := w.save("server.properties", strings.ReplaceAll(properties, "DIR/", w.dir+"/"))
	w.broker = ownBroker(t, brokerproc.Config{Data: w.dir + "/data", Env: []string{"ONCEMQ_CONFIG=" + file}})
	return w
}

func TestKafkaStoresAndMappingRules(t *testing.T) {
	t.Parallel()
	w := startFromProperties(t, `listeners=SSL://127.0.0.1:9093
ssl.keystore.location=DIR/key-password.jks
ssl.keystore.password=hunter2
ssl.key.password=hunter2-schl\u00fcssel
ssl.client.auth=required
ssl.truststore.type=PKCS12
ssl.truststore.location=DIR/trust.p12
ssl.truststore.password=hunter2
ssl.principal.mapping.rules=RULE:^CN=(l\\w+),O=(.*)$/$1@$2/L
super.users=User:leaf@shop`)
	const trust = "security.protocol=SSL\nssl.truststore.location=trust.jks\nssl.key.password=hunter2\n"
	w.save("leaf.properties", trust+"ssl.keystore.location=keytool.p12")
	w.save("other.properties", trust+"ssl.certificate.location=other.der\nssl.key.location=other.key")
	w.save("store.pw", plantedPassword+"\n")
	w.expect(exitFailure, "oncemq topic list -b $BROKER -F other.properties")
	w.expect(0, "oncemq profile create leaf -b $BROKER -F leaf.properties --use && oncemq acl mode enforce --yes && oncemq topic create pay")
	w.expect(0, "oncemq profile list --json")
	w.expect(0, "oncemq serve --config server.properties --check-config --http-tls-cert legacy.p12 --http-tls-key legacy.p12 "+
		"--http-tls-key-password-file store.pw", "key-password.jks")
	w.expect(exitUsage, "oncemq serve --config server.properties --check-config --tls-key-password-file store.pw", "password is missing or wrong")
	if log := w.broker.Output(); strings.Contains(log, plantedPassword) || !strings.Contains(log, "no principal mapping rule matches") {
		t.Errorf("want the rejected subject and no password in the log:\n%s", log)
	}
}

func TestTokenWithoutAudienceLogsIn(t *testing.T) {
	t.Parallel()
	issuer := testissuer.New(t)
	w := startFromProperties(t, `listeners=SASL_PLAINTEXT://127.0.0.1:9093
sasl.enabled.mechanisms=OAUTHBEARER
sasl.oauthbearer.allow.unverified.audience=true
super.users=User:app
sasl.oauthbearer.expected.issuer=`+testissuer.Name+`
sasl.oauthbearer.jwks.endpoint.url=file:`+issuer.FileConfig().JWKS)
	claims := testissuer.Claims("app", time.Now().Add(time.Hour))
	delete(claims, "aud")
	w.save("app.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"+
		"sasl.oauthbearer.token.endpoint.url=file://"+w.save("token", issuer.Sign(claims)))
	w.expect(0, "oncemq topic list -b $BROKER -F app.properties")
	w.expect(exitUsage, "oncemq serve --config server.properties --check-config --oauth-allow-unverified-audience=false", "--oauth-audience: a value is required")
}
