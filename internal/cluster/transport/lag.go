package transport

// maxRoundTripTicks is how old the echo in a ping may be before its sender counts as late: 3 s.
const maxRoundTripTicks = idleTimeoutTicks

// checkLag notes after each ping whether the peer's messages arrive late.
//
// A link that carries less than is sent never goes silent. Its heartbeats arrive ever later, and
// would keep a leader in place that commits nothing. Late Raft messages are therefore discarded, as
// if the link were cut. Closing the connection would not do: that drops the backlog, so the next
// connection's first heartbeats are on time.
func (c *connection) checkLag() {
	p := c.p
	late := p.t.ticks.Load()-c.echoed.Load() > maxRoundTripTicks
	if was := p.late.Swap(late); late && !was {
		p.t.log.warn("peer's messages are more than 3 s late; discarding its Raft messages", "peer", p.id, "address", p.address())
	}
}
