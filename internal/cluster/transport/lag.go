package transport

const (
	// maxRoundTripTicks is how old the echo in a ping may be before its sender counts as late: 3 s.
	maxRoundTripTicks = idleTimeoutTicks
	// slowRoundTripTicks is how old it may be before the link counts as slow: 600 ms.
	slowRoundTripTicks = 6
)

// Slow reports whether a node's latest ping showed a round trip of more than about 600 ms.
func (t *Transport) Slow(node NodeID) bool {
	p := t.peer(node)
	return p != nil && p.slow.Load()
}

// checkLag notes after each ping whether the peer's messages arrive late.
//
// A link that carries less than is sent never goes silent. Its heartbeats arrive ever later, and
// would keep a leader in place that commits nothing. Late Raft messages are therefore discarded, as
// if the link were cut. Closing the connection would not do: that drops the backlog, so the next
// connection's first heartbeats are on time.
func (c *connection) checkLag() {
	p := c.p
	age := p.t.ticks.Load() - c.echoed.Load()
	p.slow.Store(age > slowRoundTripTicks)
	late := age > maxRoundTripTicks
	if was := p.late.Swap(late); late && !was {
		p.t.log.warn("peer's messages are late; discarding its Raft messages", "peer", p.id, "address", p.address())
	}
}
