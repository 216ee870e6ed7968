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
)

// ReloadInterval is how often the owner of a Reloader calls Reload.
const ReloadInterval = 5 * time.Second

// Reloader holds the TLS configuration that was last read from Files. Its methods are safe for
// concurrent use, except that one goroutine calls Reload.
type Reloader struct {
	files Files
	open  Opener
	log   *slog.Logger
	now   func() time.Time

	current  atomic.Pointer[tls.Config]
	failures atomic.Int64

	pair      *tls.Certificate
	clientCAs []*x509.Certificate
	// pairError and caError are the errors of the last Reload, so that each is logged once.
	pairError, caError string
	warned             bool // that pair is not valid now
}

// NewReloader reads the files. A certificate that is not valid now is only logged, because the
// clock may be wrong and the broker may have other listeners.
func NewReloader(files Files, open Opener, log *slog.Logger, now func() time.Time) (_ *Reloader, err error) {
	r := &Reloader{files: files, open: open, log: log, now: now}
	if r.pair, err = files.readPair(open); err != nil {
		return nil, err
	}
	if files.ClientCA != "" {
		if r.clientCAs, err = readCertificates(open, "client CA", files.ClientCA); err != nil {
			return nil, err
		}
	}
	r.publish()
	r.warnIfInvalid()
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

// Certificate returns the server's certificate, which must not be modified.
func (r *Reloader) Certificate() *x509.Certificate { return r.current.Load().Certificates[0].Leaf }

// Failures returns how often a Reload has found a file that it could not use.
func (r *Reloader) Failures() int64 { return r.failures.Load() }

// Reload reads the files again. Open connections are not affected.
func (r *Reloader) Reload() {
	r.report(&r.pairError, r.reloadPair())
	if r.files.ClientCA != "" {
		r.report(&r.caError, r.reloadClientCAs())
	}
	r.warnIfInvalid()
}

func (r *Reloader) reloadPair() error {
	pair, err := r.files.readPair(r.open)
	if err != nil || slices.EqualFunc(pair.Certificate, r.pair.Certificate, bytes.Equal) {
		return err
	}
	if err := r.checkValidity(pair.Leaf); err != nil && r.checkValidity(r.pair.Leaf) == nil {
		return err
	}
	r.pair, r.warned = pair, false
	r.publish()
	r.log.Info("TLS certificate reloaded", "file", r.files.Cert, "expires", pair.Leaf.NotAfter)
	return nil
}

func (r *Reloader) reloadClientCAs() error {
	cas, err := readCertificates(r.open, "client CA", r.files.ClientCA)
	if err != nil || slices.EqualFunc(cas, r.clientCAs, (*x509.Certificate).Equal) {
		return err
	}
	r.clientCAs = cas
	r.publish()
	r.log.Info("TLS client CAs reloaded", "file", r.files.ClientCA, "certificates", len(cas))
	return nil
}

// report counts err, and logs it unless it is the same as last time.
func (r *Reloader) report(last *string, err error) {
	if err == nil {
		*last = ""
		return
	}
	r.failures.Add(1)
	if err.Error() != *last {
		*last = err.Error()
		r.log.Warn("failed to reload TLS files; keeping the previous ones", "error", err)
	}
}

func (r *Reloader) checkValidity(cert *x509.Certificate) error {
	switch now := r.now(); {
	case now.After(cert.NotAfter):
		return fileError("certificate", r.files.Cert, fmt.Errorf("expired at %s", cert.NotAfter.Format(time.RFC3339)))
	case now.Before(cert.NotBefore):
		return fileError("certificate", r.files.Cert, fmt.Errorf("not valid before %s", cert.NotBefore.Format(time.RFC3339)))
	}
	return nil
}

func (r *Reloader) warnIfInvalid() {
	err := r.checkValidity(r.pair.Leaf)
	if err != nil && !r.warned {
		r.log.Error("TLS certificate is not valid now; clients will reject it", "error", err)
	}
	r.warned = err != nil
}

func (r *Reloader) publish() {
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*r.pair}, Time: r.now,
		// Small first records help a browser to render early. Kafka clients need whole responses.
		DynamicRecordSizingDisabled: true,
	}
	if len(r.clientCAs) > 0 {
		config.ClientAuth, config.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
		config.SessionTicketsDisabled = true
		for _, ca := range r.clientCAs {
			config.ClientCAs.AddCert(ca)
		}
	}
	r.current.Store(config)
}
