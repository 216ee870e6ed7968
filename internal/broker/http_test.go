package broker_test

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

func TestHTTPPortWithTLSLoginAndAuditLog(t *testing.T) {
	t.Parallel()
	cfg, ca, dir := testConfig(t), testcert.NewCA(), t.TempDir()
	var log logtest.Buffer
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	cfg.HTTPTLS.Cert, cfg.HTTPTLS.Key = ca.Server("127.0.0.1").Write(dir, "http")
	cfg.HTTPAuth, cfg.Pprof, cfg.AuditLog = true, true, filepath.Join(dir, "audit.log")
	cfg.Listeners = []broker.ListenerConfig{{Name: broker.DefaultListener, SASL: []string{"PLAIN"}}}
	cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter1")}
	b := start(t, cfg)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: ca.ClientConfig(), DisableKeepAlives: true}}
	get := func(credentials, path string, want int) {
		t.Helper()
		response, err := web.Get("https://" + credentials + b.HTTPAddr() + path)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != want {
			t.Errorf("GET %s as %q = %s, want %d", path, credentials, response.Status, want)
		}
	}
	conn, err := net.Dial("tcp", b.Addr())
	if err != nil {
		t.Fatal(err)
	}
	admin := kafkatest.NewClient(t, conn)
	defer admin.Close()
	admin.LogIn(plain.Auth{User: "admin", Pass: "hunter1"}.AsMechanism())
	admin.AlterUsers(kafkatest.SetPassword("scraper", "hunter2", scram.SHA256))

	get("", "/livez", 200)
	get("", "/readyz", 200)
	get("", "/metrics", 401)
	get("scraper:hunter3@", "/metrics", 401)
	get("scraper:hunter2@", "/metrics", 403)
	kafkatest.Ask[*kmsg.CreateACLsResponse](admin, &kmsg.CreateACLsRequest{Version: 2, Creations: []kmsg.CreateACLsRequestCreation{{
		ResourceType: kmsg.ACLResourceTypeCluster, ResourceName: "kafka-cluster", ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal: "User:scraper", Host: "127.0.0.1", Operation: kmsg.ACLOperationDescribe, PermissionType: kmsg.ACLPermissionTypeAllow,
	}}})
	get("scraper:hunter2@", "/metrics", 200)
	get("scraper:hunter2@", "/debug/pprof/", 403)
	get("admin:hunter1@", "/debug/pprof/", 200)
	admin.AlterUsers(kafkatest.DeletePassword("scraper", scram.SHA256))
	get("scraper:hunter2@", "/metrics", 401)

	if _, err := tls.Dial("tcp", b.HTTPAddr(), testcert.NewCA().ClientConfig()); err == nil {
		t.Error("a client with another CA has connected")
	}
	awaitText(t, log.String, "TLS handshake failed on the HTTP port")

	admin.Close()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	var audited string
	awaitText(t, func() string { // Close does not wait long for a slow disk
		content, _ := os.ReadFile(cfg.AuditLog)
		audited = string(content)
		return audited
	}, `"result":"unknown user"`)
	const scraper = `"principal":"User:scraper","address":"127.0.0.1","listener":"http","action":`
	for want, count := range map[string]int{
		`"event":"login","principal":"User:admin","address":"127.0.0.1","listener":"default"`: 1,
		`"event":"change","principal":"User:admin"`:                                           3,
		`"event":"login",` + scraper + `"HTTP Basic","result":"ok"`:                           1,
		`"event":"login",` + scraper:                                                          3,
		`"event":"denial",` + scraper:                                                         2,
		"hunter":                                                                              0,
	} {
		if got := strings.Count(audited, want); got != count {
			t.Errorf("audit log has %s %d times, want %d:\n%s", want, got, count, audited)
		}
	}
}

func TestMetricsAndProfilesWithoutLogin(t *testing.T) {
	t.Parallel()
	const prometheus = "X-Prometheus-Scrape-Timeout-Seconds"
	for enforced, allowed := range map[bool]int{false: 200, true: 403} {
		cfg := testConfig(t)
		if cfg.Pprof, cfg.Console.Hosts = true, []string{"alias.example"}; enforced {
			cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter1")}
		}
		b := start(t, cfg)
		for _, tc := range []struct {
			host, path string
			header     http.Header
			want       int
		}{
			{"foreign.example", "/metrics", nil, 403},
			{"foreign.example", "/debug/pprof/cmdline", nil, 403},
			{"foreign.example", "/metrics", http.Header{prometheus: {"10"}, "Accept-Encoding": {"gzip, deflate"}}, 403},
			{"foreign.example", "/metrics", http.Header{prometheus: {"10"}, "Range": {"bytes=0-"}}, 403},
			{"foreign.example", "/metrics", http.Header{prometheus: {"10"}}, allowed},
			{"foreign.example", "/livez", nil, 200},
			{"alias.example:1", "/metrics", nil, allowed},
			{"host.docker.internal", "/metrics", nil, allowed},
			{"oncemq:9644", "/metrics", nil, allowed},
			{"oncemq.default.svc.cluster.local.", "/metrics", nil, allowed},
			{"192.0.2.1:9644", "/metrics", nil, allowed},
			{"localhost", "/debug/pprof/cmdline", nil, allowed},
		} {
			response, err := http.DefaultClient.Do(&http.Request{
				URL: &url.URL{Scheme: "http", Host: b.HTTPAddr(), Path: tc.path}, Host: tc.host, Header: tc.header, Close: true,
			})
			if err != nil {
				t.Fatal(err)
			}

			// A scrape counts against the limit of concurrent ones until its response has ended.
			_, err = io.Copy(io.Discard, response.Body)
			response.Body.Close()
			if err != nil || response.StatusCode != tc.want {
				t.Errorf("ACLs enforced = %v: %+v got %s, error %v", enforced, tc, response.Status, err)
			}
		}
	}
}
