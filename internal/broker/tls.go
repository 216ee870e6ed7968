package broker

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/security/clustersecret"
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
			Help: "Unix time at which the listener's certificate, one of its intermediates or a client CA expires, whichever is first. " +
				"An expired client CA does not count beside a valid one. The HTTP port is the listener http.",
		}, func() float64 { return float64(r.Expiry().Unix()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "oncemq_tls_reload_failures_total", ConstLabels: labels,
			Help: "Reloads that found an unusable certificate, key or client CA file, and kept the previous one.",
		}, func() float64 { return float64(r.Failures()) }))
	ctx, stop := context.WithCancel(context.Background())
	var reloading sync.WaitGroup
	reloading.Go(func() { workqueue.Repeat(ctx, certfile.ReloadInterval, nil, func() { r.Reload() }) })
	b.cleanups = append(b.cleanups, func() { stop(); reloading.Wait() })
	return r.Config(), nil
}

// PeerTLS says whether the connections between nodes use mutual TLS. The zero value is
// PeerTLSRequired with a cluster secret, and plaintext without one.
type PeerTLS string

// The values of PeerTLS.
const (
	PeerTLSRequired PeerTLS = "required"
	PeerTLSOptional PeerTLS = "optional" // for a migration: plaintext is also accepted and dialed
	PeerTLSOff      PeerTLS = "off"
)

// Check returns an error unless the value is valid with this Config.ClusterSecretFile.
func (p PeerTLS) Check(secretFile string) error {
	switch p {
	case "", PeerTLSOff:
		return nil
	case PeerTLSRequired, PeerTLSOptional:
		if secretFile == "" {
			return fmt.Errorf("%s needs --cluster-secret-file; create one with `oncemq secret new`", p)
		}
		return nil
	}
	return fmt.Errorf("invalid value %q: must be required, optional or off", string(p))
}

// ReadClusterSecret reads a Config.ClusterSecretFile.
func ReadClusterSecret(path string) (keys *clustersecret.Keys, err error) {
	file, err := OpenTLSFile(path)
	if err == nil {
		defer file.Close()
		keys, err = clustersecret.Read(file, rand.Reader)
	}
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	if err != nil {
		return nil, fmt.Errorf("cluster secret file %s: %w", path, err)
	}
	return keys, nil
}

// openPeerTLS returns the TLS of the peer connections, which follows the secret file until the
// broker stops. It returns nil for plaintext.
func (b *Broker) openPeerTLS() (*transport.TLS, error) {
	cfg := &b.cfg
	if cfg.PeerListen == "" || cfg.PeerTLS == PeerTLSOff {
		return nil, nil
	}
	if cfg.ClusterSecretFile == "" {
		if slices.ContainsFunc(SplitList(cfg.PeerListen), IsPublic) {
			cfg.Logger.Warn("listening for peers beyond loopback without authentication; whoever reaches the port can join the cluster",
				"listening", cfg.PeerListen, "hint", "set cluster-secret-file: see docs/security.md")
		}
		return nil, nil
	}
	keys, err := ReadClusterSecret(cfg.ClusterSecretFile)
	if err != nil {
		return nil, err
	}
	if cfg.PeerTLS == PeerTLSOptional {
		cfg.Logger.Warn("peer TLS is optional, so plaintext peers are accepted; remove --peer-tls=optional once all nodes have the secret")
	}
	f := newSecretFollower(cfg.ClusterSecretFile, transport.NewTLS(keys, cfg.PeerTLS == PeerTLSOptional), cfg.Logger)
	b.metrics.Add(f.inUse, f.failures)
	ctx, stop := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() { f.run(ctx) })
	b.cleanups = append(b.cleanups, func() { stop(); following.Wait() })
	return f.tls, nil
}

// secretSettleTime is how long a changed secret file must stay the same. A file that is still being
// written may lack a secret, which would close connections.
const secretSettleTime = 250 * time.Millisecond

// secretFollower applies the changes of a cluster secret file.
type secretFollower struct {
	path      string
	tls       *transport.TLS
	log       *slog.Logger
	lastError string // so that each is logged once

	inUse    *prometheus.GaugeVec
	failures prometheus.Counter
}

func newSecretFollower(path string, secure *transport.TLS, log *slog.Logger) *secretFollower {
	f := &secretFollower{
		path: path, tls: secure, log: log,
		inUse: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "oncemq_cluster_secret_info", Help: "Always 1, for each cluster secret that this node trusts. One of them signs.",
		}, []string{"id", "signs"}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "oncemq_cluster_secret_reload_failures_total", Help: "Reloads that found an unusable cluster secret file, and kept the previous secrets.",
		}),
	}
	f.report(secure.Keys())
	return f
}

// report shows operators that a round of a rotation has reached this node.
func (f *secretFollower) report(keys *clustersecret.Keys) {
	f.inUse.Reset()
	for _, id := range keys.IDs() {
		f.inUse.WithLabelValues(id.String(), strconv.FormatBool(id == keys.Signer())).Set(1)
	}
	f.log.Info("cluster secrets loaded", "file", f.path, "signs", keys.Signer().String(), "trusts", fmt.Sprint(keys.IDs()))
}

func (f *secretFollower) run(ctx context.Context) {
	var changed []clustersecret.ID // the secrets of the last read, if they are not in use yet
	for {
		pause := certfile.ReloadInterval
		if changed != nil {
			pause = secretSettleTime
		}
		if !delay.Sleep(ctx, pause) {
			return
		}
		switch keys := f.read(); {
		case keys == nil || slices.Equal(keys.IDs(), f.tls.Keys().IDs()):
			changed = nil
		case slices.Equal(keys.IDs(), changed):
			f.tls.SetKeys(ctx, keys)
			f.report(keys)
			changed = nil
		default:
			changed = keys.IDs()
		}
	}
}

// read returns nil if the file is unusable.
func (f *secretFollower) read() *clustersecret.Keys {
	keys, err := ReadClusterSecret(f.path)
	if err == nil {
		f.lastError = ""
		return keys
	}
	f.failures.Inc()
	if err.Error() != f.lastError {
		f.lastError = err.Error()
		f.log.Warn("failed to reload cluster secrets; keeping the previous ones", "error", err)
	}
	return nil
}
