package httpserver

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/httplimit"
	"github.com/oncemq/oncemq/internal/testutil/crashtest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// faultPlaces are the places of serveWithFault. A request for /metrics passes all of them.
var faultPlaces = []string{"handshake", "handler", "collector"}

// serveWithFault starts a guarded server that calls fault once, at the given place. The result
// requests /metrics, and returns the body of a complete and successful response, or "".
func serveWithFault(t *testing.T, place string, fault func()) (scrape func() string) {
	var struck atomic.Bool
	pass := func(here string) {
		if here == place && !struck.Swap(true) {
			fault()
		}
	}

	ca, log := testcert.NewCA(), slog.New(slog.DiscardHandler)
	options := httplimit.Options{Log: log, Now: time.Now, Panics: panics.NewGuard(log, time.Now)}
	options.TLS = &tls.Config{SessionTicketsDisabled: true, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		pass("handshake")
		return new(ca.Server().Certificate()), nil
	}}
	metrics := NewMetrics("", "")
	metrics.AddGuard(options.Panics)
	metrics.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "faulty"}, func() float64 {
		pass("collector")
		return 0
	}))

	l := memnet.NewListener()
	server := httplimit.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		metrics.handler().ServeHTTP(w, r)
		_ = http.NewResponseController(w).Flush()
		pass("handler")
	}), options)
	t.Cleanup(func() { server.Close() })

	client := http.Client{Transport: &http.Transport{
		TLSClientConfig: ca.ClientConfig(),
		DialContext:     func(context.Context, string, string) (net.Conn, error) { return l.Dial(), nil },
	}}
	return func() string {
		response, err := client.Get("https://localhost/metrics")
		if err != nil {
			return ""
		}
		defer response.Body.Close()

		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != http.StatusOK {
			return ""
		}
		return string(body)
	}
}

func wantOneFailure(t *testing.T, scrape func() string, counted string) {
	if scrape() != "" {
		t.Error("the request with the panic looks successful")
	}
	if want := `oncemq_panics_recovered_total{in="http"} ` + counted; !strings.Contains(scrape(), want) {
		t.Errorf("the next response lacks %s", want)
	}
}

func TestPanicEndsOnlyItsRequest(t *testing.T) {
	for _, place := range faultPlaces {
		t.Run(place, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				wantOneFailure(t, serveWithFault(t, place, func() { panic("planted") }), "1")
			})
		})
	}
}

func TestAbortedResponseIsNotCountedAsPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wantOneFailure(t, serveWithFault(t, "handler", func() { panic(http.ErrAbortHandler) }), "0")
	})
}

func TestPanicOfFailedInvariantStopsTheBroker(t *testing.T) {
	for _, place := range faultPlaces {
		t.Run(place, func(t *testing.T) {
			crashtest.Want(t, func() { serveWithFault(t, place, func() { invariant.Bug("planted") })() }, "BUG: planted")
		})
	}
}
