package server

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/oncemq/oncemq/internal/server/request"
)

// Endpoint is a bound Kafka listener. The connections that it accepts are not yet encrypted.
type Endpoint struct {
	net.Listener
	Config *request.Listener
}

// plaintext is the default listener without TLS or SASL.
var plaintext = &request.Listener{Name: request.DefaultListener}

// configOf returns the Config of an Endpoint, and plaintext for any other listener.
func configOf(l net.Listener) *request.Listener {
	if e, ok := l.(Endpoint); ok {
		return e.Config
	}
	return plaintext
}

// acceptAll passes the connections of all listeners to serve, concurrently, until ctx ends or one
// listener fails permanently. It begins the server's stop before it closes the listeners.
func (s *Server) acceptAll(ctx context.Context, listeners []net.Listener, serve func(net.Conn, *request.Listener)) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	errs := make([]error, len(listeners))
	var accepting sync.WaitGroup
	for i, l := range listeners {
		accepting.Go(func() {
			defer end()
			errs[i] = s.accept(ctx, l, func(nc net.Conn) { serve(nc, configOf(l)) })
		})
	}
	<-ctx.Done()
	s.BeginStop()
	for _, l := range listeners {
		l.Close()
	}
	accepting.Wait()
	return errors.Join(errs...)
}
