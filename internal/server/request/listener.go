package request

import "github.com/oncemq/oncemq/internal/cluster/metadata"

// Brokers returns the nodes that have the client's listener, each with that listener's address.
func (c *Call) Brokers() []metadata.Broker {
	all := c.Env.Node.Brokers()
	brokers := make([]metadata.Broker, 0, len(all))
	for _, b := range all {
		if b, ok := b.At(c.Session.Listener.Name); ok {
			brokers = append(brokers, b)
		}
	}
	return brokers
}

// LacksListener reports whether a node has registered without a listener, so that the clients of
// that listener must not be sent to it.
func (e *Env) LacksListener(node int32, l *Listener) bool {
	b, registered := e.Node.Topics().Broker(node)
	_, ok := b.At(l.Name)
	return registered && !ok
}
