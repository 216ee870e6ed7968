package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/security/certfile"
)

// OpenTLSFile opens a certificate or key. It rejects anything but a regular file, which alone can
// be read again and again without waiting.
func OpenTLSFile(path string) (io.ReadCloser, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}
	return os.Open(path)
}

// openTLS returns the TLS configuration of a listener, which follows its files until the broker
// stops. It must be called before Start returns.
func (b *Broker) openTLS(listener string, files certfile.Files) (*tls.Config, error) {
	r, err := certfile.NewReloader(files, OpenTLSFile, b.cfg.Logger.With("listener", listener), time.Now)
	if err != nil {
		return nil, fmt.Errorf("listener %s: %w", listener, err)
	}
	labels := prometheus.Labels{"listener": listener}
	b.metrics.Add(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "oncemq_tls_certificate_expiry_timestamp_seconds", ConstLabels: labels,
			Help: "Unix time at which the listener's certificate expires.",
		}, func() float64 { return float64(r.Certificate().NotAfter.Unix()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "oncemq_tls_reload_failures_total", ConstLabels: labels,
			Help: "Reloads that found an unusable certificate, key or client CA file, and kept the previous one.",
		}, func() float64 { return float64(r.Failures()) }))
	ctx, stop := context.WithCancel(context.Background())
	var reloading sync.WaitGroup
	reloading.Go(func() { reloadCertificates(ctx, r) })
	b.cleanups = append(b.cleanups, func() { stop(); reloading.Wait() })
	return r.Config(), nil
}

// reloadCertificates follows the files of r until ctx ends.
func reloadCertificates(ctx context.Context, r *certfile.Reloader) {
	ticker := time.NewTicker(certfile.ReloadInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			r.Reload()
		}
	}
}
