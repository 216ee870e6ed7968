package server

import (
	"net"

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
