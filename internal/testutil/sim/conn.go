package sim

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// conn is a client connection to a process. Requests and responses stay in order.
type conn struct {
	producer       *producer
	process        *process      // nil if the node is down
	attempts       []*attempt    // without a response yet
	responses      []*attempt    // whose responses are in flight
	lastRequestAt  time.Duration // arrival of the latest request
	lastResponseAt time.Duration // arrival of the latest response
	closed         bool
}

// attempt is one transmission of a batch.
type attempt struct {
	producer  *producer
	conn      *conn
	send      *sentBatch
	oldest    bool   // all earlier batches were acknowledged when it was sent
	provable  bool   // producer.mustRecognize held when it was sent
	keysIndex uint64 // of its node when it was submitted
	bytes     []byte
	restamped bool // bytes has other timestamps than the original
	released  bool
	done      bool // ack is set
	ack       partition.Ack
}

// dropped reports whether the acknowledged batch had only duplicates.
func (a *attempt) dropped() bool {
	s := a.send.keyed
	return s != nil && (a.ack.Duplicates == a.send.count || a.ack.Decision.Dropped || a.ack.Base < 0 && s.verdict != nil && s.verdict.dropped())
}

// dial connects to a node, usually the leader.
func (c *producer) dial() *conn {
	w := c.world
	to := w.node(c.spec.nodes[w.rng.IntN(len(c.spec.nodes))])
	if m := w.leader(c.spec); m != nil && !w.chance(200) {
		to = m.process.node
	}
	made := &conn{producer: c, process: to.process}
	if to.process != nil {
		old := slices.DeleteFunc(to.process.conns, func(c *conn) bool { return c.closed })
		to.process.conns = append(old, made)
	}
	return made
}

// busy reports whether a request is outstanding.
func (c *conn) busy() bool { return len(c.attempts) > 0 }

func (c *conn) send(a *attempt) {
	w := c.producer.world
	a.conn = c
	c.attempts = append(c.attempts, a)
	c.lastRequestAt = max(c.lastRequestAt, w.now+w.between(20*time.Microsecond, w.swarm.Latency))
	p := c.process
	if p == nil || p.ended {
		w.after(c.lastRequestAt-w.now, c.broken)
		return
	}
	w.after(c.lastRequestAt-w.now, func() { p.laterFrom(c, 0, func() { p.submit(a) }) })
	w.after(w.swarm.RequestTimeout, func() {
		if !c.closed && !a.done {
			c.broken()
		}
	})
}

// offline stands in for a replica that failed to open.
var offline = partition.OpenOffline(0, errBitRot)

// submit submits a batch to the partition.
func (p *process) submit(a *attempt) {
	w := p.node.world
	m := p.replicas[a.producer.spec.group]
	a.bytes = append([]byte(nil), a.send.bytes...)
	if a.send.done && a.producer.idempotent && a.producer.spec.ledger.decoded && w.chance(500) {
		a.change()
		a.restamp()
	}
	header, fault := batch.CheckProduce(a.bytes)
	if fault != batch.FaultNone {
		panic("sim: invalid client batch: " + fault.String())
	}
	group := a.producer.spec.group
	w.trace.add(w.now, "g%d producer %d batch %d at %d", group, a.send.number, a.send.position, p.node.id)
	p.waiting++
	replica := offline
	if m.known() {
		replica = m.partition
		defer m.wake()
	}
	s := &partition.Submission{Batch: a.bytes, Header: header, Acks: a.producer.acks, Done: a}
	a.keysIndex = p.node.keysIndex
	w.extractKeys(replica, s)
	if err := replica.Submit(s); err != nil {
		w.fail("node %d group %d: submit: %v", p.node.id, group, err)
	}
}

// ReleaseBuffer implements partition.Completion. It overwrites the buffer, as the next request
// would.
func (a *attempt) ReleaseBuffer() {
	if a.released {
		a.producer.world.fail("ReleaseBuffer called twice")
	}
	a.released = true
	for i := range a.bytes {
		a.bytes[i] = 0xee
	}
}

// Done implements partition.Completion.
func (a *attempt) Done(ack partition.Ack) {
	c, w := a.conn, a.producer.world
	if !a.released || a.done {
		w.fail("Done called twice or before ReleaseBuffer")
	}
	a.done, a.ack = true, ack
	if ack.Err == nil && (a.producer.reuses == nil || ack.Reuse == partition.ReuseDecidedByKeys) {
		w.checkStored(a)
		if ack.Decision.Outcome == dedupe.Duplicate && !a.send.done && a.producer.spec.ledger.inherited[ack.Base] {
			w.counts[inheritedAcked]++
		}
	}
	c.process.waiting--
	c.deliver()
}

// checkStored checks an acknowledgment when it is made. The batch must be in the leader's log and
// in enough others.
func (w *world) checkStored(a *attempt) {
	spec := a.producer.spec
	leader := a.conn.process.replicas[spec.group]
	if leader.log.Segments().NextOffset() <= a.ack.Base {
		w.fail("replica %x of group %d: offset %d is acknowledged but not in the leader's log", leader.id, spec.group, a.ack.Base)
	}
	if w.checkQuorum(leader, a.producer.acks, a.ack.Base, 0); a.send.keyed != nil {
		w.checkKeyedAck(leader, a)
	}
}

// deliver sends the completed responses in order.
func (c *conn) deliver() {
	w := c.producer.world
	for len(c.attempts) > 0 && c.attempts[0].done && !c.closed {
		a := c.attempts[0]
		c.attempts, c.responses = c.attempts[1:], append(c.responses, a)
		c.lastResponseAt = max(c.lastResponseAt, w.now+w.between(20*time.Microsecond, w.swarm.Latency))
		w.after(c.lastResponseAt-w.now, func() { a.arrive() })
	}
}

// arrive delivers a response to the client, unless the connection was closed.
func (a *attempt) arrive() {
	if !a.conn.closed {
		a.conn.responses = a.conn.responses[1:]
		a.producer.onResponse(a, a.ack)
	}
}

// broken closes the connection after a reset or a timeout.
func (c *conn) broken() {
	if !c.closed {
		c.close()
	}
}

// close closes the connection. Its outstanding requests have an unknown outcome.
func (c *conn) close() {
	if c.closed {
		return
	}
	c.closed = true
	lost := append(c.responses, c.attempts...)
	c.responses, c.attempts = nil, nil
	for _, a := range lost {
		if c.process == nil {
			c.producer.failed(a.send)
		} else {
			c.producer.unknown(a.send)
		}
	}
}
