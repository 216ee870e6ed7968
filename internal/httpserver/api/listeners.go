package api

import (
	"slices"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

// Listener is what a Kafka client needs to connect to one of the cluster's listeners.
type Listener struct {
	Name string `json:"name"`
	// BootstrapServers has the advertised HOST:PORT of each node with this listener. It is not nil.
	BootstrapServers []string `json:"bootstrap_servers"`
	SecurityProtocol string   `json:"security_protocol"`
	// SASLMechanisms is empty, and not nil, without SASL.
	SASLMechanisms    []string `json:"sasl_mechanisms"`
	ClientCertificate bool     `json:"client_certificate"`
}

// admits reports whether a principal can connect as it does to the HTTP port: anonymously, or with
// a password.
func (l Listener) admits(p security.Principal) bool {
	if p == security.Anonymous {
		return len(l.SASLMechanisms) == 0 && !l.ClientCertificate
	}
	return slices.ContainsFunc(l.SASLMechanisms, func(m string) bool { return m != sasl.OAuthBearer })
}

// listListeners needs no right, as Kafka's Metadata request needs none for the nodes' addresses.
// It names the listeners for other kinds of client only if none suits the caller.
func listListeners(c *call) (any, error) {
	listeners := c.api.cfg.Listeners()
	suits := func(l Listener) bool { return l.admits(c.caller.Principal) }
	if slices.ContainsFunc(listeners, suits) {
		listeners = slices.DeleteFunc(listeners, func(l Listener) bool { return !suits(l) })
	}
	return struct {
		Listeners []Listener `json:"listeners"`
	}{listeners}, nil
}
