package sim

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// This file carries joins, markers and questions for outcomes between the nodes.

var errCallFailed = errors.New("the call failed or timed out")

func (p *groupSpec) participant() txn.Participant {
	return txn.Participant{Topic: topicID, Partition: p.id().Partition}
}

// callNode runs serve in the process to, which may be nil, and then done once in p. A copy of the
// call may be served much later.
func (p *process) callNode(to *process, serve func(respond func(txnrules.Reply)), done func(txnrules.Reply)) {
	w, ended := p.node.world, false
	end := func(r txnrules.Reply) {
		if !ended {
			ended = true
			done(r)
		}
	}
	failAfter := func(d time.Duration) { p.later(d, func() { end(txnrules.Reply{Err: errCallFailed}) }) }
	fail := func() { failAfter(w.between(0, 50*time.Millisecond)) }
	if to == nil || to.ended {
		fail()
		return
	}
	failAfter(w.patience())
	w.carryCall(p, to, fail, func() {
		serve(func(r txnrules.Reply) { w.carryCall(to, p, fail, func() { end(r) }) })
	})
	if w.fault(w.swarm.CallFaults) {
		to.later(w.lateness(), func() { serve(func(txnrules.Reply) {}) })
	}
}

func (p *process) callCoordinator(request txnRequest, done func(txnrules.Reply)) {
	to := p.node.world.findCoordinator()
	p.callNode(to, func(respond func(txnrules.Reply)) { to.coordinate(request, txnrules.NoProducerID, respond) }, done)
}

// JoinTransaction implements partition.TransactionHost. Some responses are held back while a
// successor fences the producer, so that the marker overtakes them.
func (h *host) JoinTransaction(j txn.Join, done func(txn.Ref, error)) {
	m, w := h.member, h.member.process.node.world
	j.Participant = m.spec.participant()
	term := m.raft.Leadership().Term
	m.process.callCoordinator(func(rules *txnrules.Machine, now txnrules.Time, _ batch.ProducerID, respond func(txnrules.Reply)) {
		rules.Join(now, j, respond)
	}, func(r txnrules.Reply) {
		delay := time.Duration(0)
		if r.Err == nil && w.fault(12) {
			delay = w.between(0, 500*time.Millisecond)
			w.strikeJoin(m, j)
		}
		h.After(delay, func() {
			w.trace.add(w.now, "g%d: node %d joins %s %x epoch %d: %x %v", m.spec.group, m.process.node.id, j.TransactionalID, j.ID, j.Epoch, r.Ref.Number, r.Err)
			if r.Err == nil {
				w.countIf(txnJoinsOvertaken, w.txns.model.hasMarker(r.Ref.Number, m.spec))
				w.countIf(txnJoinsOutlived, term != m.raft.Leadership().Term)
			}
			done(r.Ref, r.Err)
		})
	})
}

// strikeJoin has a join's transaction aborted, and sometimes sends its marker to another leader.
func (w *world) strikeJoin(m *member, j txn.Join) {
	if w.chance(500) {
		w.bounce(m)
	}
	for _, c := range w.txns.clients {
		if c.pair == j.Pair {
			c.replace(c.id, 0)
			return
		}
	}
}

// sendMarker makes one attempt to write a marker.
func (c *txnCoordinator) sendMarker(d txnrules.Delivery) {
	w, spec := c.world, c.world.partitions[d.Participant.Partition]
	if err := w.txns.model.checkDecided(d.Marker.Number, d.Marker.Commit); err != nil {
		w.fail("coordinator: %v", err)
	}
	var to *process
	if m := w.route(spec); m != nil && (w.healed || w.now >= w.txns.withheld[spec]) {
		to = m.process
	}

	// A late copy of the marker may meet its producer's next transaction.
	if to != nil && !to.ended && w.fault(50) {
		to.later(w.between(0, 300*time.Millisecond), func() { to.writeMarker(spec, d.Marker, func(partition.Ack) {}) })
	}

	c.process.callNode(to, func(respond func(txnrules.Reply)) {
		to.writeMarker(spec, d.Marker, func(ack partition.Ack) {
			w.countIf(txnMarkersRepeated, ack.Err == nil && ack.Base < 0)
			respond(txnrules.Reply{Err: ack.Err})
		})
	}, func(r txnrules.Reply) {
		c.turn(func(now txnrules.Time) { c.rules.MarkerDone(now, d, r.Err) })
	})
}

// writeMarker submits a marker to the process's replica.
func (p *process) writeMarker(spec *groupSpec, marker txn.Marker, done func(partition.Ack)) {
	w := p.node.world
	open := spec.ledger.txns.open[marker.ProducerID]
	w.countIf(txnMarkersLate, open != nil && open.number != marker.Number)
	p.submitTransactional(spec, partition.NewMarkerSubmission(marker, nil), func(m *member, ack partition.Ack) {
		w.trace.add(w.now, "g%d: marker of %x at %d, commit %t: %d %v", spec.group, marker.Number, p.node.id, marker.Commit, ack.Base, ack.Err)
		if ack.Err == nil {
			w.txns.model.markerAcknowledged(marker.Number, m)
		}
		done(ack)
	})
}

// txnCompletion is the partition.Completion of a transactional batch or a marker.
type txnCompletion func(partition.Ack)

// ReleaseBuffer implements partition.Completion.
func (txnCompletion) ReleaseBuffer() {}

// Done implements partition.Completion.
func (c txnCompletion) Done(ack partition.Ack) { c(ack) }

// submitTransactional submits s, and calls done after the turn that completes it. The member is nil
// only with an error.
func (p *process) submitTransactional(spec *groupSpec, s *partition.Submission, done func(*member, partition.Ack)) {
	w, m, replica := p.node.world, p.replicas[spec.group], offline
	if m != nil {
		replica = m.partition
		defer m.wake()
	}
	p.waiting++
	s.Done = txnCompletion(func(ack partition.Ack) {
		if p.waiting--; ack.Err == nil && ack.Base >= 0 {
			w.checkQuorum(m, -1, ack.Base, 0)
		}
		p.later(0, func() {
			if m == nil || !m.closed {
				done(m, ack)
			}
		})
	})
	if err := replica.Submit(s); err != nil {
		w.fail("node %d group %d: submit: %v", p.node.id, spec.group, err)
	}
}

// CheckTransactions implements partition.TransactionHost.
func (h *host) CheckTransactions() {
	m, w := h.member, h.member.process.node.world
	if !w.transacting() {
		w.fail("node %d group %d checks transactions, but has never had one", m.process.node.id, m.spec.group)
		return
	}
	m.process.later(w.pace(w.swarm.Job), m.checkTransactions)
}

// scanTransactions runs the leaders' periodic check. Deposed leaders get it too.
func (w *world) scanTransactions() {
	for _, spec := range w.partitions {
		for _, id := range spec.nodes {
			if m := w.replica(spec, id); m != nil && m.raft.Leadership().Ready && m.partition.Status().OpenTransactions > 0 {
				m.process.later(0, m.checkTransactions)
			}
		}
	}
}

// checkTransactions ends the replica's open transactions that are not ongoing, as package txncalls
// does. After a failure it relies on the next scan.
func (m *member) checkTransactions() {
	p, w := m.process, m.process.node.world
	if m.closed {
		return
	}
	var open []txn.Open
	w.calls.begin(p, time.Second, func(ctx context.Context) { open, _ = m.partition.OpenTransactions(ctx) }, func() {
		for _, o := range open {
			p.later(0, func() { m.settleTransaction(o) })
		}
	})
}

func (m *member) settleTransaction(o txn.Open) {
	p, w := m.process, m.process.node.world
	var outcome txn.Outcome
	p.callCoordinator(func(rules *txnrules.Machine, _ txnrules.Time, _ batch.ProducerID, respond func(txnrules.Reply)) {
		if outcome == 0 { // a copy of the call must not change it
			outcome = rules.Outcome(o.Number)
			respond(txnrules.Reply{Confirm: true})
		}
	}, func(r txnrules.Reply) {
		if r.Err != nil || outcome == txn.Ongoing {
			return
		}
		p.writeMarker(m.spec, txn.Marker{ProducerID: o.ID, Number: o.Number, Commit: outcome == txn.Committed}, func(ack partition.Ack) {
			w.countIf(txnMarkersFetched, ack.Err == nil && ack.Base >= 0 && outcome != txn.Unknown)
			w.countIf(txnOrphansAborted, ack.Err == nil && ack.Base >= 0 && outcome == txn.Unknown)
		})
	})
}
