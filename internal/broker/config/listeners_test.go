package config

import (
	"strings"
	"testing"
)

func TestListenerKeysFromEverySource(t *testing.T) {
	const file = "[listener.Public]\nlisten = ':1'\nadvertise = 'file:1'\ntls-key = 'file'\nsasl = ['PLAIN', 'SCRAM-SHA-512']\n" +
		"[listener.default]\ntls-cert = 'c'\n"
	got, warnings, err := loadFile(t, "f.toml", file,
		"--listener public.advertise=first:1 --listener PUBLIC.advertise=flag:1 --listener default.listen=:3",
		"ONCEMQ_LISTENER_PUBLIC_ADVERTISE=variable:1 ONCEMQ_LISTENER_PUBLIC_TLS_KEY=variable ONCEMQ_LISTENER_IN_TLS_LISTEN=:2")
	const want = "listen=:3 tls-cert=c listener.in_tls.listen=:2 listener.public.advertise=flag:1 listener.public.listen=:1 " +
		"listener.public.sasl=[PLAIN SCRAM-SHA-512] listener.public.tls-key=variable"
	if err != nil || got != want {
		t.Errorf("values = %s, %v; want %s", got, err, want)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "ignored first:1") {
		t.Errorf("warnings = %q, want one about the repeated key", warnings)
	}
}

// The printed configuration must not open the default listener when it is used as a file.
func TestPrintedListenersLoadAgain(t *testing.T) {
	first, _, err := load(t, "--listener a.listen=:1 --listener b.listen=:2 --listener b.sasl=PLAIN", "", "")
	if err != nil {
		t.Fatal(err)
	}
	again, _, err := load(t, "--config f.toml", "", first.String())
	if err != nil {
		t.Fatalf("%v in\n%s", err, first)
	}
	if again.IsSet("listen") || strings.Join(again.Listeners(), ",") != "a,b" || again.entries["listener.b.sasl"].value != "PLAIN" {
		t.Errorf("printed\n%s\nloads as\n%s", first, again)
	}
}

func TestInvalidListenerKeys(t *testing.T) {
	for _, c := range []struct{ command, environment, file, want string }{
		{"--listener PLAINTEXT://:9092", "", "", "is not NAME.KEY=VALUE"},
		{"--listener listen=:1", "", "", `"listen" is not NAME.KEY`},
		{"--listener a-b.listen=:1", "", "", `invalid listener name "a-b"`},
		{"--listener a.tls_cert=c", "", "", "unknown key tls_cert of listener a: did you mean tls-cert?"},
		{"--listener a.pprof=true", "", "", "applies to the whole broker"},
		{"--listen :1 --listener default.listen=:2", "", "", "set the same value"},
		{"", "ONCEMQ_LISTENER_A_CERT=c", "", "must be ONCEMQ_LISTENER_NAME_KEY"},
		{"", "ONCEMQ_LISTEN=:1 ONCEMQ_LISTENER_DEFAULT_LISTEN=:2", "", "set the same value"},
		{"", "", "[listener.a]\nsasl = 'PLAIN'", "listener.a.sasl: must be an array of strings"},
		{"", "", "[listener.a]\npprof = true", "pprof belongs above"},
		{"", "", "[listener.a]", "[listener.a] is empty"},
		{"", "", "[listener]\nlisten = ':1'", `"listen" is not NAME.KEY`},
		{"", "", "[[listener]]\nlisten = ':1'", "such as [listener.public]"},
		{"", "", "listen = ':1'\n[listener.default]\nlisten = ':2'", "set more than once"},
	} {
		if _, _, err := load(t, c.command+" --config f.toml", c.environment, c.file); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: error = %v", c, err)
		}
	}
}

const (
	pemKeystore = "ssl.keystore.type=PEM ssl.keystore.location=/k.pem "
	pemClientCA = "ssl.client.auth=required ssl.truststore.type=PEM ssl.truststore.location=/ca.pem "
)

func TestKafkaListenersAreMapped(t *testing.T) {
	for _, c := range []struct{ name, file, command, want string }{
		{"inside and outside a container", twoListeners, "",
			"advertise=broker:29092 listen=:29092 listener.plaintext_host.advertise=localhost:9092 listener.plaintext_host.listen=:9092"},
		{"no listener between brokers", "listeners=A://a:1,B-1://b:1 listener.security.protocol.map=A:PLAINTEXT,B-1:PLAINTEXT", "",
			"listener.a.listen=a:1 listener.b_1.listen=b:1"},
		{"overridden", "listeners=PLAINTEXT://a:1,B://b:1 listener.security.protocol.map=B:PLAINTEXT", "--listen c:1", "listen=c:1"},
		{"only mTLS", "listeners=SSL://:1 security.inter.broker.protocol=SSL " + pemKeystore + pemClientCA, "",
			"listen=:1 tls-cert=/k.pem tls-client-ca=/ca.pem tls-key=/k.pem"},
		{"client certificates do not apply to SASL_SSL", "listeners=SASL_SSL://:1 sasl.enabled.mechanisms=PLAIN " + pemKeystore + pemClientCA, "",
			"listen=:1 sasl=[PLAIN] tls-cert=/k.pem tls-key=/k.pem"},
		{"properties of a listener", "listeners=PLAINTEXT://:1,OUT://:2 listener.security.protocol.map=OUT:SASL_SSL " + pemKeystore +
			"listener.name.out.ssl.keystore.location=/out.pem listener.name.out.sasl.enabled.mechanisms=SCRAM-SHA-512 " +
			"listener.name.out.scram-sha-512.sasl.jaas.config=secret", "",
			"listen=:1 listener.out.listen=:2 listener.out.sasl=[SCRAM-SHA-512] listener.out.tls-cert=/out.pem listener.out.tls-key=/out.pem"},
		{"stores and mapping rules", "listeners=SSL://:1 ssl.keystore.location=/k.jks ssl.key.password=secret ssl.principal.mapping.rules=RULE:a/b/",
			"--tls-client-ca ca", "listen=:1 principal-mapping-rules=RULE:a/b/ tls-cert=/k.jks tls-client-ca=ca tls-key=/k.jks"},
		{"mapping rules without client certificates", "listeners=SSL://:1 ssl.principal.mapping.rules=RULE:a/b/ " + pemKeystore, "",
			"listen=:1 tls-cert=/k.pem tls-key=/k.pem"},
		{"flags in place of JKS", "listeners=SSL://:1 ssl.keystore.location=/k.jks ssl.keystore.password=secret tls-key=k", "--tls-cert c",
			"listen=:1 tls-cert=c tls-key=k"},
		{"secure controller of a single node", "listeners=PLAINTEXT://:1,CONTROLLER://:2 listener.security.protocol.map=CONTROLLER:SSL", "", "listen=:1"},
	} {
		if got, warnings, err := loadProperties(t, c.file, c.command); err != nil || got != c.want || strings.Contains(strings.Join(warnings, ""), "secret") {
			t.Errorf("%s: values = %s, %v, warnings %q; want %s", c.name, got, err, warnings, c.want)
		}
	}
}

func TestKafkaListenersAreNeverLessProtected(t *testing.T) {
	for _, c := range []struct{ file, command, want string }{
		{"listeners=PLAINTEXT://:1,SSL://:2", "", "listener SSL uses SSL and needs listener.ssl.tls-cert, but the value is missing"},
		{"listeners=SSL://:1 ssl.keystore.location=/k ssl.keystore.type=JCEKS ssl.keystore.password=secret", "", "a JCEKS store is not supported; convert it"},
		{"listeners=SSL://:1 ssl.keystore.type=PEM ssl.keystore.key=secret", "", "move the PEM text to a file"},
		{"listeners=SSL://:1 ssl.client.auth=required ssl.truststore.location=/t ssl.truststore.type=BCFKS " + pemKeystore, "", "a BCFKS store"},
		{"listeners=SSL://:1 ssl.client.auth=required " + pemKeystore, "", "needs tls-client-ca"},
		{"listeners=SSL://:1 ssl.client.auth=requested " + pemKeystore, "", "must be required or none"},
		{"listeners=SSL://:1 ssl.enabled.protocols=TLSv1.3 " + pemKeystore, "", "not safe to ignore"},
		{"listeners=SSL://:1 listener.name.ssl.ssl.cipher.suites=secret " + pemKeystore, "", "not safe to ignore"},
		{"listeners=SSL://:1 " + pemKeystore, "--tls-cert=", "overrides it with an empty value"},
		{"listeners=SASL_PLAINTEXT://:1", "", "needs sasl"},
		{"listeners=A://:1 listener.security.protocol.map=A:TLS", "", "must be one of PLAINTEXT, SSL"},
		{"listeners=PLAINTEXT://:1 advertised.listeners=SASL_SSL://h:1", "", "listener SASL_SSL is not in listeners"},
		{"listeners=SSL://:1,SSL://:2 " + pemKeystore, "", "more than once"},
		{"listeners=PLAINTEXT://:1,CONTROLLER://:2 listener.security.protocol.map=CONTROLLER:SSL", "--peer-listen a:1", "set --cluster-secret-file"},
		{"listeners=PLAINTEXT://:1,CONTROLLER://:2 listener.security.protocol.map=CONTROLLER:SSL", "--peer-listen a:1 --peer-tls=", "set --cluster-secret-file"},
	} {
		if _, _, err := loadProperties(t, c.file, c.command); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "=secret") {
			t.Errorf("%s %s: error = %v, want one containing %q", c.file, c.command, err, c.want)
		}
	}
}

func TestUnappliedClientAuthIsReported(t *testing.T) {
	const file = "listeners=SASL_SSL://:1 sasl.enabled.mechanisms=PLAIN " + pemKeystore + pemClientCA
	for _, c := range []struct {
		more, command string
		warns         bool
	}{{"", "", true}, {"ssl.client.auth=none", "", false}, {"listener.name.sasl_ssl.ssl.client.auth=required", "", false}, {"", "--tls-client-ca ca", false}} {
		_, warnings, err := loadProperties(t, file+c.more, c.command)
		if err != nil || strings.Contains(strings.Join(warnings, ""), "to require one") != c.warns {
			t.Errorf("%+v: warnings = %q, %v", c, warnings, err)
		}
	}
}
