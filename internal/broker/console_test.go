package broker_test

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// getAs requests a path of b with the given Host header.
func getAs(t *testing.T, b *broker.Broker, host, path string) (status int, body string) {
	t.Helper()
	_, port, _ := net.SplitHostPort(b.HTTPAddr())
	r, err := http.NewRequestWithContext(t.Context(), "GET", "http://127.0.0.1:"+port+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Host, r.Close = host, true
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	content, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(content)
}

func consoleConfig(t *testing.T) broker.Config {
	cfg := testConfig(t)
	cfg.FS, cfg.Dir, cfg.Settings = memfs.New(), "/data", map[string]string{"wal.bytes": "0"}
	return cfg
}

// Loopback gets no more without a login than some Kafka listener gives it.
func TestConsoleNeedsLoginIfAllListenersDo(t *testing.T) {
	t.Parallel()
	ca, dir := testcert.NewCA(), t.TempDir()
	open := broker.ListenerConfig{Name: "open", Listen: "127.0.0.1:0"}
	sasl := broker.ListenerConfig{Name: broker.DefaultListener, SASL: []string{"PLAIN"}}
	secure := broker.ListenerConfig{Name: broker.DefaultListener}
	secure.TLS.Cert, secure.TLS.Key = ca.Server("127.0.0.1").Write(dir, "tls")
	mutual := secure
	mutual.TLS.ClientCA = ca.Write(dir, "ca")
	for name, c := range map[string]struct {
		listeners []broker.ListenerConfig
		optIn     bool
		want      int
	}{
		"TLS":            {[]broker.ListenerConfig{secure}, false, 200},
		"SASL and open":  {[]broker.ListenerConfig{sasl, open}, false, 200},
		"SASL":           {[]broker.ListenerConfig{sasl}, false, 401},
		"mutual TLS":     {[]broker.ListenerConfig{mutual}, false, 401},
		"SASL, opted in": {[]broker.ListenerConfig{sasl}, true, 200},
	} {
		cfg := consoleConfig(t)
		cfg.Listeners, cfg.Console.AllowAnonymous = c.listeners, c.optIn
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter1")}
		b := start(t, cfg)
		for _, mode := range []acl.Mode{acl.Off, acl.Audit, acl.Enforce} {
			if err := b.Node().Execute(t.Context(), &metadata.SetACLMode{Mode: mode}); err != nil {
				t.Fatal(err)
			}
			if status, body := getAs(t, b, "localhost", "/v1/session"); status != c.want || c.want == 200 && !strings.Contains(body, "User:ANONYMOUS") {
				t.Errorf("%s in mode %v: %d %s, want %d", name, mode, status, body, c.want)
			}
		}
	}
}

// publicListener is a loopback socket that reports the wildcard address.
type publicListener struct{ net.Listener }

func (l publicListener) Addr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4zero, Port: l.Listener.Addr().(*net.TCPAddr).Port}
}

func TestConsoleOptions(t *testing.T) {
	t.Parallel()
	const warning = "console and HTTP API open beyond loopback"
	for _, c := range []struct {
		console broker.ConsoleConfig
		url     string
		status  map[string]int // by Host
	}{
		{broker.ConsoleConfig{}, "url=http://localhost:", map[string]int{"localhost": 200, "node.example": 403}},
		{broker.ConsoleConfig{Off: true}, "", map[string]int{"localhost": 404}},
		{broker.ConsoleConfig{AllowAnonymous: true, Hosts: []string{"proxy.example"}}, "url=http://127.0.0.1:",
			map[string]int{"localhost": 200, "node.example": 200, "proxy.example": 200, "other.example": 403}},
	} {
		var log logtest.Buffer
		cfg := consoleConfig(t)
		cfg.Console, cfg.HTTP, cfg.PeerAdvertise, cfg.Logger = c.console, "0.0.0.0:0", "node.example:1", slog.New(slog.NewTextHandler(&log, nil))
		cfg.Bind = func(address netip.AddrPort) (net.Listener, error) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err == nil && address.Addr().IsUnspecified() {
				l = publicListener{l}
			}
			return l, err
		}
		b := start(t, cfg)
		for host, want := range c.status {
			for _, path := range []string{"/", "/v1/session"} {
				if status, _ := getAs(t, b, host, path); status != want {
					t.Errorf("%+v: %s%s = %d, want %d", c.console, host, path, status, want)
				}
			}
			if status, _ := getAs(t, b, host, "/metrics"); status != 200 {
				t.Errorf("%+v: %s/metrics = %d, want 200", c.console, host, status)
			}
		}
		text := log.String()
		if !strings.Contains(text, c.url) || strings.Contains(text, "url=") == c.console.Off || strings.Contains(text, warning) != c.console.AllowAnonymous {
			t.Errorf("%+v: log:\n%s", c.console, text)
		}
	}
}
