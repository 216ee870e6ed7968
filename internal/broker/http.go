package broker

import (
	"context"
	"crypto/tls"

	"github.com/oncemq/oncemq/internal/httpserver"
)

// serveHTTP starts the HTTP server, if there is one.
func (b *Broker) serveHTTP(ctx context.Context) (err error) {
	cfg := &b.cfg
	if cfg.HTTP == "" {
		return nil
	}
	var secure *tls.Config
	if cfg.HTTPTLS.Cert != "" {
		if secure, err = b.openTLS(string(HTTPListener), cfg.HTTPTLS); err != nil {
			return err
		}
	}
	l, err := b.listen(ctx, HTTPListener, cfg.HTTP)
	if err != nil {
		return err
	}
	handler := httpserver.Handler(b.Ready, b.metrics, cfg.Pprof)
	b.httpAddr = l.Addr().String()
	b.http = httpserver.Serve(l, secure, handler, cfg.Logger)
	return nil
}
