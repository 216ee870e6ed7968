package keycalls

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keyround"
)

const (
	checkInterval  = 10 * time.Millisecond
	repeatInterval = time.Second
)

// Checker is Replica.CheckKeys of a local replica. Without one, done gets the zero Reply. It must
// not block.
type Checker func(topic [16]byte, partition int32, q keyround.Query, done func(keyround.Reply))

// Router makes and serves the calls of one node. It is safe for concurrent use, and no method blocks.
type Router struct {
	hub       *leadercall.Hub
	checkKeys Checker
	self      int32

	mu sync.Mutex
	// calls are the open calls. A leader makes one at a time, and one for each partition it probes.
	calls  map[uint64]*call
	timer  *time.Timer // of the next check; nil once a check has found no calls
	closed bool
}

type call struct {
	id uint64
	queryMessage
	leaders []leadercall.Leader // of the partitions, when the call began
	began   time.Time
	done    func([]keyround.Reply)
	sent    time.Time // owned by check

	// These are guarded by Router.mu.
	replies []keyround.Reply
	settled []bool
	missing int
}

// New registers a Router with an attached Hub.
func New(hub *leadercall.Hub, checkKeys Checker) *Router {
	r := &Router{hub: hub, checkKeys: checkKeys, self: hub.Self(), calls: map[uint64]*call{}}
	hub.Handle(leadercall.Keys, func(d *fields.Reader) leadercall.Route { return readEnvelope(d).Route }, r.receive)
	return r
}

// Query is keydedup.TopicHost.QueryKeys for a topic. The partitions in to must be ascending.
func (r *Router) Query(topic [16]byte, q keyround.Query, to []int32, done func([]keyround.Reply)) {
	now := monotonic.Now()
	c := &call{
		id:           r.hub.NewCallID(),
		queryMessage: queryMessage{topic: topic, partitions: to, Query: q},
		leaders:      make([]leadercall.Leader, len(to)),
		began:        now,
		sent:         now,
		done:         done,
		replies:      make([]keyround.Reply, len(to)),
		settled:      make([]bool, len(to)),
		missing:      len(to),
	}
	for i := range to {
		c.leaders[i] = r.currentLeader(c, i)
	}

	if len(to) == 0 || !r.open(c) {
		done(c.replies)
		return
	}

	r.sendQueries(c)

	// A query to a local leader cannot be lost, so it is not part of what check repeats.
	for i, partition := range to {
		if c.leaders[i].Node == r.self {
			r.checkKeys(topic, partition, q, func(reply keyround.Reply) { r.settle(c, i, reply) })
		}
	}
}

func (r *Router) currentLeader(c *call, i int) leadercall.Leader {
	return r.hub.Leader(metadata.PartitionID{Topic: c.topic, Partition: c.partitions[i]})
}

// open registers a call, unless the Router is closed.
func (r *Router) open(c *call) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return false
	}

	r.calls[c.id] = c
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

// settle records the first result for a partition, and ends the call after the last partition. The
// zero Reply says that the partition could not be asked.
func (r *Router) settle(c *call, i int, reply keyround.Reply) {
	r.mu.Lock()
	if c.settled[i] {
		r.mu.Unlock()
		return
	}

	c.replies[i] = reply
	c.settled[i] = true
	c.missing--
	last := c.missing == 0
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
	// The sort is stable because a message must list its partitions in ascending order.
	positions := r.unsettled(c)
	slices.SortStableFunc(positions, func(i, j int) int { return int(c.leaders[i].Node - c.leaders[j].Node) })

	partitions := make([]int32, 0, len(positions))
	for len(positions) > 0 {
		node := c.leaders[positions[0]].Node
		partitions = partitions[:0]
		for _, i := range positions {
			if c.leaders[i].Node != node {
				break
			}
			partitions = append(partitions, c.partitions[i])
		}

		if node != r.self && !r.sendQuery(c, node, partitions) {
			for _, i := range positions[:len(partitions)] {
				r.settle(c, i, keyround.Reply{})
			}
		}
		positions = positions[len(partitions):]
	}
}

// sendQuery reports whether it has sent a call's query to the leader of some partitions.
func (r *Router) sendQuery(c *call, node int32, partitions []int32) bool {
	if node == 0 {
		return false
	}

	m := queryMessage{topic: c.topic, partitions: partitions, Query: c.Query}
	e := envelope{kind: kindQuery, Route: leadercall.Route{Sender: r.self, Target: node}, call: c.id}
	return r.hub.Send(node, leadercall.Keys, m.encode(e))
}

func (r *Router) openCalls() []*call {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.calls), func(a, b *call) int { return cmp.Compare(a.id, b.id) })
}

// check gives up on replies that will not come, and repeats queries that may have been lost.
func (r *Router) check() {
	now := monotonic.Now()
	for _, c := range r.openCalls() {
		timedOut := now.Sub(c.began) >= keyround.Timeout
		for _, i := range r.unsettled(c) {
			if timedOut || r.currentLeader(c, i) != c.leaders[i] {
				r.settle(c, i, keyround.Reply{})
			}
		}

		if now.Sub(c.sent) >= repeatInterval {
			c.sent = now
			r.sendQueries(c)
		}
	}

	// The timer stayed set until now, so that a new call could not start a concurrent check.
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

// receive handles a message for this node.
func (r *Router) receive(message []byte) error {
	d := fields.NewReader(message)
	e := readEnvelope(d)
	if e.kind == kindQuery {
		return r.receiveQuery(e, d)
	}
	return r.receiveReply(e, d)
}

func (r *Router) receiveQuery(e envelope, d *fields.Reader) error {
	m := readQuery(d)
	if !d.Done() {
		return errMalformed
	}

	// Each partition sends its own reply, so one that hangs holds back no other.
	back := envelope{kind: kindReply, Route: leadercall.Route{Sender: r.self, Target: e.Sender}, call: e.call}
	for _, partition := range m.partitions {
		r.checkKeys(m.topic, partition, m.Query, func(reply keyround.Reply) {
			message := replyMessage{partition: partition, Reply: reply}.encode(back)
			r.hub.Send(back.Target, leadercall.Keys, message)
		})
	}
	return nil
}

func (r *Router) receiveReply(e envelope, d *fields.Reader) error {
	m := readReply(d)
	if !d.Done() {
		return errMalformed
	}

	r.mu.Lock()
	c := r.calls[e.call]
	r.mu.Unlock()
	if c == nil { // the reply is late
		return nil
	}

	i, asked := slices.BinarySearch(c.partitions, m.partition)
	if !asked || c.leaders[i].Node != e.Sender {
		return errMalformed
	}

	// The findings are ascending, so all name keys of the query if the last one does.
	if n := len(m.Findings); n > 0 && int(m.Findings[n-1].Key) >= len(c.Keys) {
		return errMalformed
	}

	r.settle(c, i, m.Reply)
	return nil
}
