package broker_test

import (
	"crypto/tls"
	"crypto/x509/pkix"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

func serverFiles(t *testing.T, ca *testcert.CA) (files certfile.Files) {
	files.Cert, files.Key = ca.Server().Write(t.TempDir(), "server")
	return files
}

// A large record, which a plaintext listener serves with sendfile, crosses all listeners.
func TestListenersServeOneLog(t *testing.T) {
	ca := testcert.NewCA()
	mutual := serverFiles(t, ca)
	mutual.ClientCA = ca.Write(t.TempDir(), "ca")
	cfg := testConfig(t)
	cfg.Listeners = []broker.ListenerConfig{
		{Name: "mutual", Listen: "127.0.0.1:0", TLS: mutual},
		{Name: "default", TLS: serverFiles(t, ca)},
		{Name: "plain", Listen: "127.0.0.1:0"},
	}
	b := start(t, cfg)
	value := strings.Repeat("x", 200<<10)
	for _, l := range []struct {
		name string
		tls  *tls.Config
	}{{"mutual", ca.ClientConfig(ca.Client(pkix.Name{CommonName: "app"}))}, {"default", ca.ClientConfig()}, {"plain", nil}} {
		client := kafkatest.NewFranz(t, kgo.SeedBrokers(b.ListenerAddr(l.name)), kgo.DialTLSConfig(l.tls), kgo.ConsumeTopics("t"),
			kgo.AllowAutoTopicCreation(), kgo.ProducerBatchCompression(kgo.NoCompression()))
		defer client.Close()
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(value + l.name)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if records := client.PollRecords(t.Context(), 1).Records(); len(records) != 1 || string(records[0].Value) != value+"mutual" {
			t.Fatalf("listener %s: %d records, want the first one", l.name, len(records))
		}
		described := brokerConfigs(t, client)
		if got := described["listener.security.protocol.map"]; got != "DEFAULT:SSL,MUTUAL:SSL,PLAIN:PLAINTEXT" ||
			!strings.Contains(described["advertised.listeners"], strings.ToUpper(l.name)+"://"+b.ListenerAddr(l.name)) {
			t.Errorf("protocols %s, advertised %s", got, described["advertised.listeners"])
		}
	}
	const expiry = `oncemq_tls_certificate_expiry_timestamp_seconds{listener="mutual"} 4.0709088e+09`
	if _, metrics := httpGet(t, b, "/metrics"); !strings.Contains(metrics, expiry) {
		t.Errorf("/metrics lacks %s", expiry)
	}
}

// brokerConfigs returns the settings that node 1 describes, by name.
func brokerConfigs(t *testing.T, client *kgo.Client) map[string]string {
	t.Helper()
	configs, err := kadm.NewClient(client).DescribeBrokerConfigs(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	described := map[string]string{}
	for _, c := range configs[0].Configs {
		described[c.Key] = c.MaybeValue()
	}
	return described
}

func TestAuthenticationSettingsAreDescribed(t *testing.T) {
	ca, tokens := testcert.NewCA(), testissuer.New(t).FileConfig()
	mutual := serverFiles(t, ca)
	mutual.ClientCA = ca.Write(t.TempDir(), "ca")
	tokens.Audience, tokens.AllowUnverifiedAudience = "", true
	cfg := testConfig(t)
	cfg.Listeners = []broker.ListenerConfig{
		{Name: "mutual", Listen: "127.0.0.1:0", TLS: mutual, PrincipalRules: "RULE:a/b/"},
		{Name: "tokens", Listen: "127.0.0.1:0", SASL: []string{"OAUTHBEARER"}, OAuth: tokens},
	}
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(start(t, cfg).ListenerAddr("default")))
	described := brokerConfigs(t, client)
	for name, want := range map[string]string{
		"ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:a/b/", "sasl.oauthbearer.allow.unverified.audience": "true",
	} {
		if described[name] != want {
			t.Errorf("%s = %q, want %q", name, described[name], want)
		}
	}
}

// wildcardSocket is a loopback socket that claims to listen on all addresses.
type wildcardSocket struct{ net.Listener }

func (s wildcardSocket) Addr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4zero, Port: s.Listener.Addr().(*net.TCPAddr).Port}
}

func TestOpenListenersAreLogged(t *testing.T) {
	ca := testcert.NewCA()
	mutual := serverFiles(t, ca)
	mutual.ClientCA = ca.Write(t.TempDir(), "ca")
	var log logtest.Buffer
	cfg := testConfig(t)
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	cfg.Bind = func(address netip.AddrPort) (net.Listener, error) {
		l, err := net.Listen("tcp", netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), address.Port()).String())
		if err == nil && address.Addr().IsUnspecified() {
			l = wildcardSocket{l}
		}
		return l, err
	}
	cfg.Listen = freeAddr(t)
	cfg.Listeners = []broker.ListenerConfig{
		{Name: "encrypted", Listen: ":0", Advertise: "127.0.0.1:0", TLS: serverFiles(t, ca)},
		{Name: "mutual", Listen: ":0", Advertise: "127.0.0.1:0", TLS: mutual},
		{Name: "sasl", Listen: ":0", Advertise: cfg.Listen, SASL: []string{"SCRAM-SHA-256"}},
	}
	start(t, cfg).AwaitAdvertiseCheck()
	if text := log.String(); strings.Count(text, "without authentication") != 1 || !strings.Contains(text, `ANONYMOUS" listener=encrypted`) ||
		strings.Count(text, "does not lead") != 1 || !strings.Contains(text, "the address is that of listener default") {
		t.Errorf("log = %s\nwant one warning about authentication and one about an advertised address", text)
	}
}
