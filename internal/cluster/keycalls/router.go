package keycalls

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
)

const (
	checkInterval  = 10 * time.Millisecond
	repeatInterval = time.Second
)

// Host is the node as a Router sees it. No method may block.
type Host interface {
	// Leader returns the newest known leader of a partition. The node is 0 if there is none.
	Leader(topic [16]byte, partition int32) (node int32, term batch.Term)
	// CheckKeys is Replica.CheckKeys of the local replica. Without one, done gets the zero Reply.
	CheckKeys(topic [16]byte, partition int32, q keyround.Query, done func(keyround.Reply))
	// NextHop returns the node itself, or one that can reach it while the link to it is down.
	NextHop(node int32) int32
	// Send passes a message to Router.Receive on a connected node, or returns false. A message that
	// it accepts may still be lost.
	Send(node int32, message []byte) bool
}

// Router makes and serves the calls of one node. It is safe for concurrent use, and no method blocks.
type Router struct {
	host Host
	self int32

	mu sync.Mutex
	// calls are the open calls. A leader makes one at a time, and one for each partition it probes.
	calls  map[uint64]*call
	lastID uint64
	timer  *time.Timer // of the next check; nil once a check has found no calls
	closed bool
}

type call struct {
	id uint64
	queryMessage
	leaders []leader // of the partitions, when the call began
	began   time.Time
	done    func([]keyround.Reply)
	sent    time.Time // owned by check

	// These are guarded by Router.mu.
	replies []keyround.Reply
	settled []bool
	missing int
}

type leader struct {
	node int32
	term batch.Term
}

// New returns the Router of the node self. Its calls are numbered from firstID, which must be random
// in a cluster: the replies to an earlier process of the node may still arrive.
func New(host Host, self int32, firstID uint64) *Router {
	return &Router{host: host, self: self, calls: make(map[uint64]*call), lastID: firstID - 1}
}

// Query is partition.TopicHost.QueryKeys for a topic. The partitions in to must be ascending.
func (r *Router) Query(topic [16]byte, q keyround.Query, to []int32, done func([]keyround.Reply)) {
	now := monotonic.Now()
	c := &call{
		queryMessage: queryMessage{topic, to, q}, leaders: make([]leader, len(to)), began: now, sent: now, done: done,
		replies: make([]keyround.Reply, len(to)), settled: make([]bool, len(to)), missing: len(to),
	}
	for i := range to {
		c.leaders[i] = r.currentLeader(c, i)
	}
	if len(to) == 0 || !r.open(c) {
		done(c.replies)
		return
	}
	r.sendQueries(c)
	for i, partition := range to {
		if c.leaders[i].node == r.self {
			r.host.CheckKeys(topic, partition, q, func(reply keyround.Reply) { r.settle(c, i, reply) })
		}
	}
}

func (r *Router) currentLeader(c *call, i int) (l leader) {
	l.node, l.term = r.host.Leader(c.topic, c.partitions[i])
	return l
}

// open registers a call, unless the Router is closed.
func (r *Router) open(c *call) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return false
	}
	r.lastID++
	c.id, r.calls[r.lastID] = r.lastID, c
	if r.timer == nil {
		r.timer = time.AfterFunc(checkInterval, r.check)
	}
	return true
}

// unsettled returns the positions in c.partitions that have no result yet.
func (r *Router) unsettled(c *call) []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	positions := make([]int, 0, c.missing)
	for i, settled := range c.settled {
		if !settled {
			positions = append(positions, i)
		}
	}
	return positions
}

// settle records the first result for a partition, and ends the call after the last partition.
func (r *Router) settle(c *call, i int, reply keyround.Reply) {
	r.mu.Lock()
	last := !c.settled[i] && c.missing == 1
	if !c.settled[i] {
		c.replies[i], c.settled[i], c.missing = reply, true, c.missing-1
	}
	if last {
		delete(r.calls, c.id)
	}
	r.mu.Unlock()
	if last {
		c.done(c.replies)
	}
}

// sendQueries sends one message to each other node that owes replies. The partitions without a
// reachable leader fail at once.
func (r *Router) sendQueries(c *call) {
	positions, m := r.unsettled(c), c.queryMessage
	slices.SortStableFunc(positions, func(i, j int) int { return int(c.leaders[i].node - c.leaders[j].node) })
	m.partitions = make([]int32, 0, len(positions))
	for n, i := range positions {
		node := c.leaders[i].node
		m.partitions = append(m.partitions, c.partitions[i])
		if n+1 < len(positions) && c.leaders[positions[n+1]].node == node {
			continue
		}
		if node == 0 || node != r.self && !r.send(node, m.encode(envelope{kindQuery, r.self, node, c.id})) {
			for _, i := range positions[n+1-len(m.partitions) : n+1] {
				r.settle(c, i, keyround.Reply{})
			}
		}
		m.partitions = m.partitions[:0]
	}
}

func (r *Router) send(node int32, message []byte) bool {
	return r.host.Send(r.host.NextHop(node), message)
}

func (r *Router) openCalls() []*call {
	r.mu.Lock()
	defer r.mu.Unlock()
	calls := make([]*call, 0, len(r.calls))
	for _, id := range slices.Sorted(maps.Keys(r.calls)) {
		calls = append(calls, r.calls[id])
	}
	return calls
}

// check gives up on replies that will not come, and repeats queries that may have been lost.
func (r *Router) check() {
	now := monotonic.Now()
	for _, c := range r.openCalls() {
		for _, i := range r.unsettled(c) {
			if now.Sub(c.began) >= keyround.Timeout || r.currentLeader(c, i) != c.leaders[i] {
				r.settle(c, i, keyround.Reply{})
			}
		}
		if now.Sub(c.sent) >= repeatInterval {
			c.sent = now
			r.sendQueries(c)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timer = nil
	if len(r.calls) > 0 {
		r.timer = time.AfterFunc(checkInterval, r.check)
	}
}

// Close ends the open calls. Later ones end at once, but the queries of other nodes are still served.
func (r *Router) Close() {
	r.mu.Lock()
	r.closed = true
	if r.timer != nil {
		r.timer.Stop()
	}
	r.mu.Unlock()
	for _, c := range r.openCalls() {
		for i := range c.partitions {
			r.settle(c, i, keyround.Reply{})
		}
	}
}

// Receive handles a message from a connected node, and retains it. It returns an error if the message
// is malformed.
func (r *Router) Receive(from int32, message []byte) error {
	d := decoder{rest: message}
	switch e := d.envelope(); {
	case d.failed || e.target != r.self && e.sender != from:
		return errMalformed
	case e.target != r.self:
		r.host.Send(e.target, message)
		return nil
	case e.kind == kindQuery:
		return r.receiveQuery(e, &d)
	default:
		return r.receiveReply(e, &d)
	}
}

func (r *Router) receiveQuery(e envelope, d *decoder) error {
	m := d.query()
	if !d.complete() {
		return errMalformed
	}
	for _, partition := range m.partitions {
		r.host.CheckKeys(m.topic, partition, m.Query, func(reply keyround.Reply) {
			r.send(e.sender, replyMessage{partition, reply}.encode(envelope{kindReply, r.self, e.sender, e.call}))
		})
	}
	return nil
}

func (r *Router) receiveReply(e envelope, d *decoder) error {
	m := d.reply()
	if !d.complete() {
		return errMalformed
	}
	r.mu.Lock()
	c := r.calls[e.call]
	r.mu.Unlock()
	if c == nil { // the reply is late
		return nil
	}
	i, asked := slices.BinarySearch(c.partitions, m.partition)
	if n := len(m.Findings); !asked || c.leaders[i].node != e.sender || n > 0 && int(m.Findings[n-1].Key) >= len(c.Keys) {
		return errMalformed
	}
	r.settle(c, i, m.Reply)
	return nil
}
