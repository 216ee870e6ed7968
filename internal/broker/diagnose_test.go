package broker_test

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

func freeAddr(t *testing.T) string {
	t.Helper()
	address, err := brokerproc.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// awaitText waits until get returns text that contains want.
func awaitText(t *testing.T, get func() string, want string) {
	t.Helper()
	deadline := time.After(time.Minute)
	for !strings.Contains(get(), want) {
		select {
		case <-deadline:
			t.Fatalf("got %q, want it to contain %q", get(), want)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// startAdvertising starts a broker, waits for the check of its address and returns the log.
func startAdvertising(t *testing.T, cfg broker.Config) string {
	t.Helper()
	var log logtest.Buffer
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	start(t, cfg).AwaitAdvertiseCheck()
	return log.String()
}

func TestWrongAdvertisedAddressIsLogged(t *testing.T) {
	t.Parallel()
	other := start(t, testConfig(t))
	foreign := ostest.Listen(t)
	go func() {
		if conn, err := foreign.Accept(); err == nil {
			defer conn.Close()
			_, _ = io.WriteString(conn, "SSH-2.0-OpenSSH\r\n")
			_, _ = io.Copy(io.Discard, conn)
		}
	}()
	for address, want := range map[string]string{
		freeAddr(t):             "connection refused",
		other.Addr():            "a broker of another cluster responded",
		foreign.Addr().String(): "the response is not from a Kafka broker",
		"127.0.0.1:0":           "",
		"localhost:0":           "",
	} {
		cfg := testConfig(t)
		cfg.Advertise = address
		log := startAdvertising(t, cfg)
		if warned := strings.Contains(log, "--advertise"); warned != (want != "") || !strings.Contains(log, want) {
			t.Errorf("advertising %s: log:\n%swant a warning with %q, or none if that is empty", address, log, want)
		}
	}
}

// A right address costs no connection, which would take a client's slot and show in the metrics.
func TestOwnAdvertisedAddressIsNotProbed(t *testing.T) {
	t.Parallel()
	for _, listen := range []string{"localhost:0", "0.0.0.0:0"} {
		cfg := testConfig(t)
		cfg.Listen, cfg.Advertise, cfg.HTTP = listen, "localhost:0", "127.0.0.1:0"
		b := start(t, cfg)
		b.AwaitAdvertiseCheck()
		if metrics := httpText(b.HTTPAddr(), "/metrics"); !strings.Contains(metrics, "\noncemq_connections_accepted_total 0\n") {
			t.Errorf("listening on %s: want no accepted connection in:\n%s", listen, metrics)
		}
	}
}

// httpText returns the status and body of a GET, or its error.
func httpText(address, path string) string {
	response, err := http.Get("http://" + address + path)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	var body strings.Builder
	_, _ = io.Copy(&body, response.Body)
	return response.Status + "\n" + body.String()
}
