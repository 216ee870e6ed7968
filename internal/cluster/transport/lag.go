package transport

const (
	// maxRoundTripTicks is how old the echo in a ping may be before its sender counts as late: 3 s.
	maxRoundTripTicks = idleTimeoutTicks
	// impatientRoundTripTicks replaces it after SetImpatient: 1 s.
	impatientRoundTripTicks = liveTicks
)

// SetImpatient makes a peer count as late after 1 s instead of 3 s. It is for a node that cannot serve
// with its present leaders, and needs an election.
func (t *Transport) SetImpatient(impatient bool) { t.impatient.Store(impatient) }

// checkLag notes after each ping whether the peer's messages arrive late.
//
// A link that carries less than is sent never goes silent. Its heartbeats arrive ever later, and
// would keep a leader in place that commits nothing. Late Raft messages are therefore discarded, as
// if the link were cut. Closing the connection would not do: that drops the backlog, so the next
// connection's first heartbeats are on time.
func (c *connection) checkLag() {
	p := c.p
	age := p.t.ticks.Load() - c.echoed.Load()
	late := age > maxRoundTripTicks || age > impatientRoundTripTicks && p.t.impatient.Load()
	if was := p.late.Swap(late); late && !was {
		p.t.log.warn("peer's messages are late; discarding its Raft messages", "peer", p.id, "address", p.address())
	}
}
