// Package metricsflag implements --metrics-listen for the clients that run as services.
package metricsflag

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/httplimit"
)

// scrapesMax limits concurrent scrapes, each of which needs memory for every topic or partition.
const scrapesMax = 2

// Address is the value of the flag. It is empty if no metrics are served.
type Address string

// Add adds the flag to cmd.
func (a *Address) Add(cmd *cobra.Command) {
	cmd.Flags().StringVar((*string)(a), "metrics-listen", "", "serve /metrics at `HOST:PORT`, without TLS or a login (default: off)")
}

// Check returns a usage error for an invalid value.
func (a Address) Check() error {
	if _, _, err := net.SplitHostPort(string(a)); err != nil && a != "" {
		return fmt.Errorf("--metrics-listen: invalid value %q: must be HOST:PORT", a)
	}
	return nil
}

// Serve serves GET /metrics in the background until stop is called, unless the address is empty.
func (a Address) Serve(ctx context.Context, collector prometheus.Collector, log *slog.Logger, now func() time.Time) (stop func(), err error) {
	if a == "" {
		return func() {}, nil
	}

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", string(a))
	if err != nil {
		return nil, fmt.Errorf("--metrics-listen: %w", err)
	}
	log.Info("serving metrics", "url", "http://"+listener.Addr().String()+"/metrics")

	registry := prometheus.NewRegistry()
	registry.MustRegister(collector, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))

	routes := http.NewServeMux()
	routes.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: scrapesMax}))
	server := httplimit.Serve(listener, routes, httplimit.Options{Log: log, Now: now})
	return func() { _ = server.Close() }, nil
}
