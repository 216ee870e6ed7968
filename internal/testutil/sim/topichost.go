package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// This file carries queries and replies between partitions, and stores conflicts.

var errConflicts = errors.New("injected failure of the dead letters")

// Partition implements keydedup.TopicHost.
func (h *host) Partition() int32 { return h.member.spec.id().Partition }

// After implements keydedup.TopicHost.
func (h *host) After(d time.Duration, f func()) {
	h.member.process.later(d, func() {
		f()
		h.member.wake()
	})
}

// keyCall is a call of QueryKeys.
type keyCall struct {
	keyround.Query
	world *world
	asker *member
	term  batch.Term
	step  int // the event that made the call

	to      []int32
	replies []keyround.Reply
	missing int
	done    func([]keyround.Reply) // nil once the call has ended
}

// QueryKeys implements keydedup.TopicHost.
func (h *host) QueryKeys(q keyround.Query, to []int32, done func([]keyround.Reply)) {
	m, w := h.member, h.member.process.node.world
	c := &keyCall{
		Query: q, world: w, asker: m, term: m.raft.Leadership().Term, step: w.trace.steps,
		to: to, replies: make([]keyround.Reply, len(to)), missing: len(to), done: done,
	}
	w.trace.add(w.now, "g%d: node %d asks partitions %v for %q under %v", m.spec.group, m.process.node.id, to, q.Keys, q.Agreement)
	w.topic.lastQuery = w.now
	if len(q.Keys) > 0 {
		m.watched.call = c
		w.countIf(roundsShared, len(q.Keys) > maxRecords)
		w.countIf(partitionsLeftOut, len(to) < int(q.Agreement.Partitions)-1)
		w.strikeRound(m)
	}
	for i, index := range to {
		c.send(w.partitions[index], func(reply keyround.Reply) { c.receive(i, reply) })
		if w.fault(w.swarm.CallFaults) { // a copy can cancel an intent long after its round
			w.after(w.lateness(), func() { c.send(w.partitions[index], func(keyround.Reply) {}) })
		}
	}
	if len(to) == 0 {
		c.end()
	}
	m.process.later(keyround.Timeout, c.end)
}

// send passes the query to a replica. It calls receive at most once, in the process that asks.
func (c *keyCall) send(spec *groupSpec, receive func(keyround.Reply)) {
	w, from, m := c.world, c.asker.process, c.world.route(spec)
	fail := func() { from.later(w.between(0, 50*time.Millisecond), func() { receive(keyround.Reply{}) }) }
	switch {
	case spec == w.topic.silent:
	case !m.known():
		fail()
	default:
		w.carryCall(from, m.process, fail, func() {
			w.countIf(deposedAsked, m.deposed())
			m.partition.CheckKeys(c.Query, func(reply keyround.Reply) {
				w.trace.add(w.now, "g%d: node %d replies to partition %d: %t %v", spec.group, m.process.node.id, c.From, reply.OK, reply.Findings)
				c.checkReply(m, reply)
				w.carryCall(m.process, from, fail, func() { receive(reply) })
			})
			m.wake()
		})
	}
}

func (c *keyCall) receive(i int, reply keyround.Reply) {
	c.world.countIf(repliesLate, reply.OK && (c.done == nil || c.term != c.asker.raft.Leadership().Term))
	if c.done == nil {
		return
	}
	c.recordConsent(c.to[i], reply)
	if c.replies[i], c.missing = reply, c.missing-1; c.missing == 0 {
		c.end()
	}
}

func (c *keyCall) end() {
	if c.done != nil {
		c.world.countIf(callsTimedOut, c.missing > 0)
		c.done(c.replies)
		c.done = nil
		c.asker.wake()
	}
}

// route returns the replica that a caller takes for a partition's leader, or nil. It is often a
// deposed leader if there is one, and sometimes any replica.
func (w *world) route(spec *groupSpec) *member {
	if m := w.topic.misleading; m != nil && m.spec == spec {
		return m
	}
	for _, id := range spec.nodes {
		if m := w.replica(spec, id); m != nil && m.deposed() && w.fault(300) {
			return m
		}
	}
	if m := w.leader(spec); m != nil && !w.fault(w.swarm.CallFaults) {
		return m
	}
	return w.replica(spec, spec.nodes[w.rng.IntN(len(spec.nodes))])
}

// deposed reports whether the replica serves although a later term has a leader.
func (m *member) deposed() bool {
	l := m.raft.Leadership()
	return l.Ready && l.Term < m.spec.ledger.term
}

// carryCall runs deliver in another process, to which a third node may relay the message. If the
// message is lost, it usually calls fail.
func (w *world) carryCall(from, to *process, fail, deliver func()) {
	delay, cut := w.between(20*time.Microsecond, w.swarm.Latency), w.net.link(from.node.id, to.node.id).cut
	relays := func(n *node) bool { return from.reaches(n.process) && n.process.reaches(to) }
	switch {
	case cut && !slices.ContainsFunc(w.nodes, relays), w.fault(w.swarm.CallFaults):
		if w.countIf(callsCut, cut); !w.fault(20) {
			fail()
		}
		return
	case w.topic.lockstep:
		delay = lockstepTime - w.now%lockstepTime
	case w.fault(w.swarm.CallFaults):
		delay = w.lateness()
	}
	to.later(delay, deliver)
}

// lateness draws the delay of a slow message. A few outlast keyround.Timeout.
func (w *world) lateness() time.Duration { return w.between(0, 4*time.Second>>w.rng.IntN(10)) }

// WriteConflicts implements keydedup.TopicHost. A write that fails may still be committed.
func (h *host) WriteConflicts(c keydedup.Conflicts, done func(error)) {
	m, w := h.member, h.member.process.node.world
	s := m.spec.ledger.keys.sendOf(c.Batch, c.Header)
	delay, err := w.between(0, 4*w.swarm.Latency), error(nil)
	switch {
	case s != nil && s.oversized:
		err = partition.ErrTooLarge
	case w.now < w.topic.conflictsHang:
		delay, err = keyround.Timeout, errConflicts
	case w.now < w.topic.conflictsFail, w.fault(w.swarm.CallFaults):
		err = errConflicts
	}
	w.trace.add(w.now, "g%d: node %d writes the dead letters %v of %v: %v", m.spec.group, m.process.node.id, c.Deltas, c.Originals, err)
	if s != nil && !s.oversized && (err == nil || w.chance(200)) {
		w.after(delay/2, func() { m.commitConflicts(s, c) })
	}
	h.After(delay, func() { done(err) })
}
