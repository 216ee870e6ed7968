package request

import "github.com/oncemq/oncemq/internal/cluster/metadata"

// Brokers returns the nodes that have the client's listener, each with that listener's address.
func (c *Call) Brokers() []metadata.Broker {
	all := c.Env.Node.Brokers()
	brokers := make([]metadata.Broker, 0, len(all))
	for _, b := range all {
		if b, ok := c.Session.Listener.locate(b); ok {
			brokers = append(brokers, b)
		}
	}
	return brokers
}

// LacksListener reports whether a node has registered without a listener, so that the clients of
// that listener must not be sent to it.
func (e *Env) LacksListener(node int32, l *Listener) bool {
	b, registered := e.Node.Topics().Broker(node)
	_, ok := l.locate(b)
	return registered && !ok
}

// locate returns a node with the address that the listener's clients are given, and false if the
// node has no such listener.
func (l *Listener) locate(b metadata.Broker) (metadata.Broker, bool) {
	if l.Name != HTTPListener {
		return b.At(l.Name)
	}
	b.Host, b.Port = nodeHost(b.ID), nodePort
	return b, true
}
