package certfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/keystore"
)

// ReloadInterval is how often the owner of a Reloader calls Reload.
const ReloadInterval = 5 * time.Second

// Reloader holds the TLS configuration that was last read from Files. Its methods are safe for
// concurrent use, except that one goroutine calls Reload.
type Reloader struct {
	files reader
	log   *slog.Logger
	now   func() time.Time

	current  atomic.Pointer[tls.Config]
	expiry   atomic.Pointer[time.Time]
	failures atomic.Int64

	pair             *tls.Certificate
	chain, clientCAs certificates
	// The errors of the last Reload, so that each is logged once.
	pairError, caError, pairInvalid, caInvalid, noValidCA string
}

// NewReloader reads the files. A certificate that is not valid now is only logged, because the
// clock may be wrong and the broker may have other listeners.
func NewReloader(files Files, open Opener, log *slog.Logger, now func() time.Time) (_ *Reloader, err error) {
	r := &Reloader{files: reader{Files: files, open: open}, log: log, now: now}
	if r.pair, r.chain, err = r.files.pair(); err != nil {
		return nil, err
	}
	if files.ClientCA != "" {
		if r.clientCAs, err = r.files.clientCAs(); err != nil {
			return nil, err
		}
	}
	r.publish()
	r.checkDates()
	return r, nil
}

// Config returns a server configuration for TLS 1.2 and later, whose handshakes use the files as
// they were last read.
func (r *Reloader) Config() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS12,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return r.current.Load(), nil },
	}
}

// Expiry returns when the server's certificate, one of its intermediates or a client CA expires,
// whichever is first. An expired client CA does not count beside a valid one.
func (r *Reloader) Expiry() time.Time { return *r.expiry.Load() }

// Failures returns how often a Reload has found a file that it could not use.
func (r *Reloader) Failures() int64 { return r.failures.Load() }

// Reload reads the files again. Open connections are not affected.
func (r *Reloader) Reload() {
	r.report(&r.pairError, r.reloadPair())
	if r.files.ClientCA != "" {
		r.report(&r.caError, r.reloadClientCAs())
	}
	r.checkDates()
}

func (r *Reloader) reloadPair() error {
	pair, chain, err := r.files.pair()
	if err != nil || slices.EqualFunc(pair.Certificate, r.pair.Certificate, bytes.Equal) {
		return err
	}
	// An invalid certificate that is already in use must not block a renewal. It may be a
	// cross-signed root that no client needs.
	now := r.now()
	inUse := r.chain.path(now)
	added := chain.path(now).filter(func(cert *x509.Certificate) bool { return !slices.ContainsFunc(inUse, cert.Equal) })
	if err := added.check(now); err != nil && checkValidity(r.pair.Leaf, now) == nil {
		return fileError("certificate", r.files.Cert, err)
	}
	r.pair, r.chain = pair, chain
	r.publish()
	r.log.Info("TLS certificate reloaded", "file", r.files.Cert, "expires", pair.Leaf.NotAfter)
	return nil
}

func (r *Reloader) reloadClientCAs() error {
	cas, err := r.files.clientCAs()
	if err != nil || slices.EqualFunc(cas, r.clientCAs, (*x509.Certificate).Equal) {
		return err
	}
	if err := r.checkAnyValid(cas); err != nil && r.checkAnyValid(r.clientCAs) == nil {
		return err
	}
	r.clientCAs = cas
	r.publish()
	r.log.Info("TLS client CAs reloaded", "file", r.files.ClientCA, "certificates", len(cas))
	return nil
}

func (r *Reloader) checkAnyValid(cas certificates) error {
	now := r.now()
	return fileError("client CA", r.files.ClientCA, checkValidity(cas.best(now), now))
}

// report counts err, and logs it unless it is the same as last time.
func (r *Reloader) report(last *string, err error) {
	if err != nil {
		r.failures.Add(1)
	}
	if isNew(last, err) {
		r.log.Warn("failed to reload TLS files; keeping the previous ones", "error", err)
	}
}

// isNew stores err in last, and reports whether it is an error that differs from the previous one.
func isNew(last *string, err error) bool {
	previous := *last
	*last = fmt.Sprint(err)
	return err != nil && *last != previous
}

// checkDates updates Expiry, and logs the certificates in use that are not valid.
func (r *Reloader) checkDates() {
	now := r.now()
	needed := r.chain.path(now)
	if err := fileError("certificate", r.files.Cert, needed.check(now)); isNew(&r.pairInvalid, err) {
		r.log.Error("TLS certificate is not valid now; clients will reject it", "error", err)
	}
	if len(r.clientCAs) > 0 {
		needed = append(needed, r.clientCAs.nextExpiry(now))
		if err := r.checkAnyValid(r.clientCAs); isNew(&r.noValidCA, err) {
			r.log.Error("no TLS client CA is valid now; all clients will be rejected", "error", err)
		} else if invalid := r.clientCAs.check(now); err == nil && isNew(&r.caInvalid, invalid) {
			r.log.Warn("a TLS client CA is not valid now; using the others", "file", r.files.ClientCA, "error", invalid)
		}
	}
	r.expiry.Store(&slices.MinFunc(needed, byExpiry).NotAfter)
}

func (r *Reloader) publish() {
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*r.pair}, Time: r.now,
		// Small first records help a browser to render early. Kafka clients need whole responses.
		DynamicRecordSizingDisabled: true,
	}
	if len(r.clientCAs) > 0 {
		config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, keystore.Pool(r.clientCAs)
		config.SessionTicketsDisabled = true
	}
	r.current.Store(config)
}
