package metricsflag

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const testToken = "sixteen-letters!"

func writeToken(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestOnlyLoopbackNeedsNoToken(t *testing.T) {
	for address, loopback := range map[string]bool{
		"127.0.0.1:9645": true, "[::1]:9645": true, "LocalHost:9645": true,
		"0.0.0.0:9645": false, ":9645": false, "[::]:9645": false, "localhost.example:9645": false,
	} {
		if err := (&Endpoint{address: address}).Check(); (err == nil) != loopback {
			t.Errorf("%s without a token: error = %v", address, err)
		}
		if err := (&Endpoint{address: address, tokenFile: writeToken(t, testToken)}).Check(); err != nil {
			t.Errorf("%s with a token: %v", address, err)
		}
	}
}

func TestShortTokenIsRejected(t *testing.T) {
	for _, text := range []string{"", testToken[1:], testToken[1:] + " \n"} {
		if _, err := ReadToken(writeToken(t, text)); err == nil {
			t.Errorf("the token %q was accepted", text)
		}
	}
}

func TestEndpointOnLoopbackNeedsItsToken(t *testing.T) {
	e := Endpoint{address: "127.0.0.1:0", tokenFile: writeToken(t, testToken+" \n")}
	if err := e.Check(); err != nil {
		t.Fatal(err)
	}

	var log strings.Builder
	stop, err := e.Serve(t.Context(), prometheus.NewGauge(prometheus.GaugeOpts{Name: "test"}), slog.New(slog.NewTextHandler(&log, nil)), time.Now)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	url := regexp.MustCompile(`http://\S+`).FindString(log.String())

	for header, want := range map[string]int{"": 401, "Bearer ": 401, "Bearer " + testToken + "x": 401, "Bearer " + testToken: 200} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Authorization", header)

		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("Authorization %q: status = %d, want %d", header, response.StatusCode, want)
		}
	}
}
