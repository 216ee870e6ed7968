package transport

// liveTicks is how long after its last ping or pong a node counts as live: 1 s.
const liveTicks = 10

// Liveness is what the pings say about a node.
type Liveness struct {
	Node NodeID
	// Process and Protocol are those of the node's connections.
	Process  uint64
	Protocol uint16
}

// AppendLive appends the nodes that are connected and whose pings and pongs arrive in time.
func (t *Transport) AppendLive(nodes []Liveness) []Liveness {
	now := t.ticks.Load()
	heard := func(c *connection) bool { return c != nil && now-c.lastRead.Load() < liveTicks }
	for _, p := range t.peers.Load().list {
		p.mu.Lock()
		if c := p.attached[dialed][control]; heard(c) && heard(p.attached[accepted][control]) && !p.late.Load() {
			nodes = append(nodes, Liveness{Node: p.id, Process: c.process, Protocol: t.Protocol(p.id)})
		}
		p.mu.Unlock()
	}
	return nodes
}
