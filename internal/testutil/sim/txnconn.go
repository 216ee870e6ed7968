package sim

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// txnConn is a transactional client's connection to a process. Its requests stay in order, and
// still arrive after the client has abandoned it.
type txnConn struct {
	world   *world
	process *process // nil if the node is down
	number  txn.Connection
	located batch.Term    // see txn.Lookup
	lastAt  time.Duration // arrival of the latest request
	stalled bool          // no further request arrives
	closed  bool
	lost    func() // called if it closes with a request in flight
}

// txnOrigin is what a process knows about the connection of a request.
type txnOrigin struct {
	number  txn.Connection
	located batch.Term
}

// lookUp asks the process on this connection for the coordinator, and is told the current one
// unless the process has been deposed without noticing.
func (c *txnConn) lookUp() {
	if p := c.process; p != nil && (p.coordinator == nil || p.coordinator.current()) {
		c.located = c.world.txns.term
	}
}

func (w *world) dialTransactional(p *process) *txnConn {
	c := &txnConn{world: w, process: p}
	if p != nil {
		p.accepted++
		c.number = p.accepted
	}
	return c
}

// send runs serve in the process. The function that serve passes to respond runs in the client,
// unless the connection is closed first.
func (c *txnConn) send(serve func(respond func(arrive func()))) {
	w, p := c.world, c.process
	delay, patience := w.between(20*time.Microsecond, w.swarm.Latency), w.patience()
	switch {
	case p == nil || p.ended:
		c.stalled, patience = true, delay
	case w.fault(w.swarm.RequestFaults): // a proxy resets the connection, and keeps or drops the request
		patience = w.between(0, 20*time.Millisecond)
		delay, c.stalled = patience+w.between(0, 4*time.Second>>w.rng.IntN(6)), c.stalled || w.chance(200)
	}
	answered := false
	w.after(patience, func() {
		if !answered {
			c.reset()
		}
	})
	respond := func(arrive func()) {
		lost := w.fault(w.swarm.RequestFaults)
		w.after(w.between(20*time.Microsecond, w.swarm.Latency), func() {
			if answered = true; lost {
				c.reset()
			} else if !c.closed {
				arrive()
			}
		})
	}
	if c.lastAt = max(c.lastAt, w.now+delay); !c.stalled {
		p.laterFrom(c, c.lastAt-w.now, func() { serve(respond) })
	}
}

// patience draws how long a client or a node waits for a response. It is mostly short, so that a
// lost message does not stop the load.
func (w *world) patience() time.Duration {
	if w.healed || w.chance(30) {
		return 3 * time.Second
	}
	return w.between(50*time.Millisecond, 300*time.Millisecond) + 4*w.swarm.Flush
}

func (c *txnConn) reset() {
	if !c.closed {
		c.closed = true
		c.lost()
	}
}
