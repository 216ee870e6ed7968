package transport

// liveTicks is how long after its last ping or pong a node counts as live: 1 s.
const liveTicks = 10

// Liveness is what the pings say about a node.
type Liveness struct {
	Node NodeID
	// Process is that of the node's connections.
	Process uint64
}

// AppendLive appends the nodes that are connected and whose pings and pongs arrive in time.
func (t *Transport) AppendLive(nodes []Liveness) []Liveness {
	now := t.ticks.Load()
	heard := func(c *connection) bool { return c != nil && now-c.lastRead.Load() < liveTicks }
	for _, p := range t.peers.Load().list {
		p.mu.Lock()
		if c := p.attached[dialed][control]; heard(c) && heard(p.attached[accepted][control]) && !p.late.Load() {
			nodes = append(nodes, Liveness{Node: p.id, Process: c.process})
		}
		p.mu.Unlock()
	}
	return nodes
}

const (
	// maxRoundTripTicks is how old the echo in a ping may be before its sender counts as late: 3 s.
	maxRoundTripTicks = idleTimeoutTicks
	// A link is slow after slowPingsMin pings in a row, or 1 s, with an echo older than 600 ms.
	slowRoundTripTicks, slowPingsMin = 6, 5
)

// SlowLinks reports whether the round trips to all connected peers take more than about 600 ms. One
// peer is not enough, since either end of that link may be the cause. It does not block.
func (t *Transport) SlowLinks() bool {
	slow := 0
	for _, p := range t.peers.Load().list {
		if !p.connected() {
			continue
		}
		if p.slowPings.Load() < slowPingsMin {
			return false
		}
		slow++
	}
	return slow > 1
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
	if age > slowRoundTripTicks {
		p.slowPings.Add(1)
	} else {
		p.slowPings.Store(0)
	}

	late := age > maxRoundTripTicks
	wasLate := p.late.Swap(late)
	if late && !wasLate {
		p.t.log.warn("peer's messages are more than 3 s late; discarding its Raft messages",
			"peer", p.id, "address", p.address())
	}
}
