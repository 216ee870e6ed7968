// Package metricsflag implements --metrics-listen for the clients that run as services, and the
// metrics token that they share with the broker.
package metricsflag

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/httplimit"
)

// scrapesMax limits concurrent scrapes, each of which needs memory for every topic or partition.
const scrapesMax = 2

// TokenFlag names the file with the token of a scraper.
const TokenFlag = "metrics-token-file"

// tokenBytesMin makes guessing useless, because nothing limits the rate of guesses.
const tokenBytesMin = 16

// AddTokenFlag adds TokenFlag to flags.
func AddTokenFlag(flags *pflag.FlagSet, path *string) {
	flags.StringVar(path, TokenFlag, "", "`FILE` with a token that scrapers of /metrics send as \"Authorization: Bearer\"; \"oncemq secret new\" creates one")
}

// ReadToken reads the file of TokenFlag. Without a path, the token is empty.
func ReadToken(path string) (secret.Value, error) {
	if path == "" {
		return secret.Value{}, nil
	}
	line, err := cmdutil.ReadPasswordFile(path)
	if err != nil {
		return secret.Value{}, err
	}

	// Prometheus and HTTP drop the spaces around a token.
	token := strings.TrimSpace(line.Reveal())
	if len(token) < tokenBytesMin {
		return secret.Value{}, fmt.Errorf("the token must have at least %d characters; create one with `oncemq secret new FILE`", tokenBytesMin)
	}
	return secret.New(token), nil
}

// Endpoint is where a command serves its metrics. The zero value serves none.
type Endpoint struct {
	address, tokenFile string
	token              secret.Value
}

// Add adds the flags to cmd.
func (e *Endpoint) Add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&e.address, "metrics-listen", "", "serve /metrics at `HOST:PORT`, without TLS; beyond loopback it needs --"+TokenFlag+" (default: off)")
	AddTokenFlag(cmd.Flags(), &e.tokenFile)
}

// Check reads the token, and returns a usage error for invalid flags.
func (e *Endpoint) Check() (err error) {
	if e.token, err = ReadToken(e.tokenFile); err != nil {
		return fmt.Errorf("--%s: %w", TokenFlag, err)
	}
	if e.address == "" {
		return nil
	}

	host, _, err := net.SplitHostPort(e.address)
	switch {
	case err != nil:
		return fmt.Errorf("--metrics-listen: invalid value %q: must be HOST:PORT", e.address)
	case e.token.IsEmpty() && !strings.EqualFold(host, "localhost") && !net.ParseIP(host).IsLoopback():
		return fmt.Errorf("--metrics-listen: everyone who reaches %s would see the names of the topics; "+
			"give the scraper a token with --%s, or listen on 127.0.0.1", e.address, TokenFlag)
	}
	return nil
}

// Serve serves GET /metrics in the background until stop is called. Check must have succeeded.
func (e *Endpoint) Serve(ctx context.Context, collector prometheus.Collector, log *slog.Logger, now func() time.Time) (stop func(), err error) {
	if e.address == "" {
		return func() {}, nil
	}

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", e.address)
	if err != nil {
		return nil, fmt.Errorf("--metrics-listen: %w", err)
	}
	log.Info("serving metrics", "url", "http://"+listener.Addr().String()+"/metrics")

	registry := prometheus.NewRegistry()
	registry.MustRegister(collector, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))

	routes := http.NewServeMux()
	routes.Handle("GET /metrics", e.protect(promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: scrapesMax})))
	server := httplimit.Serve(listener, routes, httplimit.Options{Log: log, Now: now})
	return func() { _ = server.Close() }, nil
}

// protect requires the token, if there is one.
func (e *Endpoint) protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !e.token.IsEmpty() && !httplimit.HasToken(r, e.token) {
			w.Header().Set("WWW-Authenticate", `Bearer realm="oncemq"`)
			http.Error(w, "/metrics needs the token of --"+TokenFlag+", as Authorization: Bearer", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
