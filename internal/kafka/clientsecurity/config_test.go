package clientsecurity

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// parse takes NAME=VALUE assignments that are separated by "|".
func parse(text string) (*Config, error) {
	all := make(map[string]string)
	for assignment := range strings.SplitSeq(text, "|") {
		name, value, _ := strings.Cut(assignment, "=")
		all[name] = value
	}
	return Parse(all)
}

func mustParse(t *testing.T, text string) *Config {
	t.Helper()
	c, err := parse(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return c
}

// firstMessage returns what c sends to begin its login.
func firstMessage(t *testing.T, c *Config) (string, error) {
	_, message, err := c.SASL.Authenticate(t.Context(), "broker")
	return string(message), err
}

const (
	// stores has files that keytool and openssl have made.
	stores      = "../keystore/testdata/"
	plainLogin  = "security.protocol=sasl_plaintext|sasl.mechanism=PLAIN|"
	plainModule = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required "
)

func TestPasswordsArriveUnchanged(t *testing.T) {
	file := testcert.WriteFile(t.TempDir(), "pw", []byte("\uFEFFp w\r\n"))
	for text, want := range map[string]string{
		"sasl.username=app|sasl.password=a=b;c":                              "a=b;c",
		"sasl.username=app|sasl.mechanisms=plain|sasl.password.file=" + file: "p w",
		plainModule + `username="app" password="a b;c=d // e";`:              "a b;c=d // e",
		plainModule + `username='app' password='say "hi"';`:                  `say "hi"`,
		plainModule + `username="app" password="q\"b\\t\t\101\400é";`:        "q\"b\\t\tA 0é",
		plainModule + "/* c */ username = app // c\n password=bare":          "bare",
		plainModule + `username="app";|sasl.password.file=` + file:           "p w",
		plainModule + `username="app" password=";";|sasl.password=;`:         ";",
	} {
		c := mustParse(t, plainLogin+text)
		if got, err := firstMessage(t, c); got != "\x00app\x00"+want || c.User != "app" || c.Protocol() != SASLPlaintext {
			t.Errorf("%s: sends %q, %v, want the password %q", text, got, err, want)
		}
		if printed := fmt.Sprintf("%v %+[1]v %#[1]v", c); len(want) > 1 && strings.Contains(printed, want) {
			t.Errorf("%s: printing the configuration shows the password: %s", text, printed)
		}
	}
}

func TestInvalidPropertiesAreExplainedWithoutSecrets(t *testing.T) {
	dir, ca := t.TempDir(), testcert.NewCA()
	cert, key := ca.Client(pkix.Name{CommonName: "a"}).Write(dir, "a")
	_, otherKey := ca.Client(pkix.Name{CommonName: "b"}).Write(dir, "b")
	file := func(name, content string) string { return testcert.WriteFile(dir, name, []byte(content)) }
	const ssl, oauth = "security.protocol=SSL|", "security.protocol=SASL_SSL|sasl.mechanism=OAUTHBEARER|"
	for text, want := range map[string]string{
		"security.protocol=hunter2":                                      "security.protocol: must be PLAINTEXT, SSL",
		`security.protocol="SSL"`:                                        "must not be in quotes",
		plainLogin + "sasl.username='a'":                                 "must not be in quotes",
		"security.protocol=":                                             "security.protocol: must be",
		"ssl.ca.location=" + cert:                                        "ssl.ca.location: needs security.protocol",
		"sasl.password=hunter2":                                          "sasl.password: needs security.protocol",
		"security.protocol=SASL_SSL":                                     "sasl.mechanism: must be SCRAM-SHA-512",
		plainLogin + "sasl.mechanisms=GSSAPI":                            "differs from sasl.mechanism",
		plainLogin + "sasl.password=hunter2":                             "sasl.username: is required",
		plainLogin + "sasl.username=a":                                   "sasl.password: is required",
		plainLogin + "sasl.pasword=hunter2":                              "did you mean sasl.password?",
		plainLogin + "sasl.password.file=hunter2":                        "sasl.password.file: cannot open the file",
		plainLogin + "sasl.password.file=" + file("two", "hunter2\nb"):   "2 lines",
		plainLogin + "sasl.password=hunter2|sasl.password.file=" + key:   "conflicts",
		plainLogin + "sasl.client.callback.handler.class=a.Hunter2":      "Java classes",
		plainLogin + plainModule:                                         "needs username",
		plainLogin + plainModule + `password="hunter2`:                   "not closed",
		plainLogin + plainModule + `password="a"hunter2"b";`:             "must have the form",
		plainLogin + plainModule + `password=“hunter2”;`:                 "typographic",
		plainLogin + plainModule + `password="a";|sasl.password=hunter2`: "differs from the password",
		plainLogin + "sasl.jaas.config=Krb5LoginModule required;":        "the login module must be",
		oauth + "sasl.oauthbearer.client.secret=hunter2":                 "token endpoint",
		oauth + endpointKey + "=https://a:hunter2@idp.invalid/":          "token endpoint",
		oauth + endpointKey + "=https://idp.invalid/":                    "client.id",
		oauth + endpointKey + "=file:///hunter2":                         "cannot open the file",
		ssl + "ssl.crl.location=list.pem":                                "ssl.crl.location: is not supported",
		ssl + "ssl.enabled.protocols=TLSv1.1":                            "must include TLSv1.2",
		ssl + "enable.ssl.certificate.verification=maybe":                "true or false",
		ssl + hostCheckKey + "=ldaps":                                    "must be https",
		ssl + "ssl.ca.location=missing.crt":                              "working directory",
		ssl + "ssl.ca.location=" + key:                                   "contains no certificate",
		ssl + "ssl.ca.location=" + t.TempDir():                           "contains no certificate",
		ssl + "ssl.ca.pem=-----BEGIN CERTIFICATE----- hunter2":           "incomplete",
		ssl + "ssl.key.location=" + key:                                  "needs the key's certificate",
		ssl + "ssl.certificate.location=" + cert:                         "needs the certificate's private key",
		ssl + "ssl.key.pem=hunter2|ssl.certificate.location=" + cert:     "ssl.key.pem: expected PEM",

		ssl + "ssl.certificate.location=" + cert + "|ssl.key.location=" + otherKey:                 "does not match",
		ssl + "ssl.truststore.password=hunter22|ssl.truststore.location=" + stores + "trust.jks":   "check ssl.truststore.password",
		ssl + "ssl.keystore.location=" + stores + "openssl.p12":                                    "check ssl.keystore.password",
		ssl + "ssl.keystore.password=hunter2|ssl.keystore.location=" + stores + "key-password.jks": "check ssl.key.password",
	} {
		c, err := parse(text)
		if _, ok := errors.AsType[*PropertyError](err); !ok || c != nil || !strings.Contains(err.Error(), want) || strings.Contains(strings.ToLower(err.Error()), "hunter2") {
			t.Errorf("%s: error = %v, want %q", text, err, want)
		}
	}
}

func TestPropertiesOfAMissingLayerAreReported(t *testing.T) {
	c := mustParse(t, "security.protocol=SSL|sasl.username=a|sasl.password=|ssl.truststore.type=PEM")
	if fmt.Sprint(c.Unused) != "[sasl.username]" || c.Protocol() != SSL {
		t.Errorf("unused = %v, protocol = %s", c.Unused, c.Protocol())
	}
	built := Layers{TLS: new(tls.Config)}
	for _, name := range []string{"security.protocol", "ssl.protocol"} {
		if _, err := ParseWith(map[string]string{name: "PLAINTEXT"}, built); err == nil {
			t.Errorf("%s does not conflict with a TLS option", name)
		}
	}
}

func TestCertificatesInEveryForm(t *testing.T) {
	dir, ca := t.TempDir(), testcert.NewCA()
	pair := ca.Client(pkix.Name{CommonName: "app"})
	cert, key := pair.Write(dir, "app")
	oneLine := func(text []byte) string { return strings.ReplaceAll(string(text), "\n", " ") }
	block, _ := pem.Decode(ca.PEM)
	hashed := t.TempDir()
	if err := os.Symlink(ca.Write(dir, "ca"), filepath.Join(hashed, "1a2b.0")); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{
		"ssl.ca.location=" + hashed + "|ssl.truststore.location=missing.jks|ssl.certificate.location=" + cert + "|ssl.key.location=" + key,
		"ssl.ca.pem=" + string(ca.PEM) + "|ssl.certificate.pem=" + string(pair.CertPEM) + "|ssl.key.pem=" + string(pair.KeyPEM),
		"ssl.truststore.certificates=" + oneLine(ca.PEM) + "|ssl.keystore.certificate.chain=" + oneLine(pair.CertPEM) + "|ssl.keystore.key=" + oneLine(pair.KeyPEM),
		"ssl.truststore.location=" + testcert.WriteFile(dir, "ca.der", block.Bytes) + "|ssl.keystore.location=" +
			testcert.WriteFile(dir, "both.pem", []byte(strings.ReplaceAll("\uFEFFBag Attributes\n"+string(pair.KeyPEM)+string(pair.CertPEM), "\n", "\r\n"))),
	} {
		c := mustParse(t, "security.protocol=SSL|"+text).TLS
		if !c.RootCAs.Equal(ca.ClientConfig().RootCAs) || len(c.Certificates) != 1 || c.Certificates[0].Leaf.Subject.CommonName != "app" || c.InsecureSkipVerify {
			t.Errorf("%s: TLS configuration = %+v", text, c)
		}
	}
}

func TestStoresAndEncryptedKeys(t *testing.T) {
	for _, text := range []string{
		"ssl.truststore.location=@trust.jks|ssl.keystore.location=@key-password.jks|ssl.keystore.password=hunter2|ssl.key.password=hunter2-schlüssel",
		"ssl.truststore.location=@trust.p12|ssl.truststore.password=hunter2|ssl.keystore.location=@keytool.p12|ssl.keystore.password=hunter2",
		"ssl.ca.location=@root.crt|ssl.certificate.location=@converted.pem|ssl.key.location=@leaf-aes256.key|ssl.key.password=hunter2",
	} {
		c := mustParse(t, "security.protocol=SSL|"+strings.ReplaceAll(text, "@", stores)).TLS
		if c.RootCAs == nil || len(c.Certificates[0].Certificate) != 3 || c.Certificates[0].Leaf.Subject.CommonName != "leaf" {
			t.Errorf("%s: TLS configuration = %+v", text, c)
		}
	}
}

func FuzzJAASValuesSurviveQuoting(f *testing.F) {
	f.Add(`a"b\c; /* d */`)
	f.Fuzz(func(t *testing.T, value string) {
		_, _ = parseJAAS(value) // must not panic
		options, err := parseJAAS(`ScramLoginModule required password="` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value) + `";`)
		if err != nil || options["password"] != value {
			t.Errorf("password = %q, %v", options["password"], err)
		}
	})
}
