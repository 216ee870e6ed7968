package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// This file runs the coordinator's real rules on a model of their log. Records commit after a
// delay, and a failover keeps any prefix of the uncommitted ones. The deposed coordinator goes on
// for a while, but can neither commit nor confirm anything.

const (
	// txnIDBlock is the block of the transactional producers' IDs.
	txnIDBlock = producerIDBlock + 1
	// idExpiration is transactional.id.expiration.ms.
	idExpiration = 2 * time.Second
	// atRecordEpoch is the position of the current epoch in the value of a transactional ID's
	// record.
	atRecordEpoch = 11
)

var errNotCoordinator = errors.New("not the coordinator")

// txnCoordinator is the coordinator of one term. It runs while it is its process's coordinator.
type txnCoordinator struct {
	world   *world
	process *process
	rules   *txnrules.Machine
	tail    []*uncommitted
	replies []func() // of the current turn
	due     txnrules.Time
}

// uncommitted is one append, and what waits for its commit.
type uncommitted struct {
	records []txnrules.Record
	then    []func()
}

// txnRequest passes a request to the rules.
type txnRequest func(m *txnrules.Machine, now txnrules.Time, fresh batch.ProducerID, respond func(txnrules.Reply))

func (w *world) txnTime() txnrules.Time { return txnrules.Time(w.now.Milliseconds() + 1) }

func (w *world) newRules(p *process, previous batch.Term) *txnrules.Machine {
	return txnrules.New(txnrules.Env{
		Term: w.txns.term, PreviousTerm: previous, Random: w.rng.Uint64,
		Settings:  func() txnrules.Settings { return txnrules.Settings{Enabled: true, TimeoutMax: time.Hour} },
		WallClock: func() txnrules.Timestamp { return txnrules.Timestamp(w.nodes[0].clock.Now().UnixMilli()) },
		Accepted:  func() txn.Connection { return p.accepted },
	})
}

func (w *world) newProducerID() batch.ProducerID {
	w.txns.issued++
	return txnIDBlock<<32 | batch.ProducerID(w.txns.issued)
}

// newTransactionalID returns an unused ID. Half of them get a record whose epochs are nearly used
// up.
func (w *world) newTransactionalID() string {
	w.txns.ids++
	id := fmt.Sprint("t", w.txns.ids)
	if w.chance(500) {
		return id
	}
	rules := w.newRules(nil, 0)
	rules.Init(w.txnTime(), txn.Init{TransactionalID: id, Pair: txn.NoPair, Timeout: time.Second}, "", w.newProducerID(), func(txnrules.Reply) {})
	records := rules.TakeRecords()
	binary.BigEndian.PutUint16(records[0].Value[atRecordEpoch:], uint16(math.MaxInt16-1-w.rng.IntN(12)))
	w.commitRecords(records)
	w.failOver() // only a load reads it
	return id
}

func (w *world) commitRecords(records []txnrules.Record) {
	for _, r := range records {
		w.txns.log = append(w.txns.log, r)
		if err := w.txns.model.apply(r); err != nil {
			w.fail("coordinator: %v", err)
		}
	}
}

// superviseCoordinator replaces a coordinator whose process has exited or is paused.
func (w *world) superviseCoordinator() {
	if c := w.txns.coordinator; c == nil || c.process.ended || c.process.frozen {
		w.failOver()
	}
	w.after(2*tickTime, w.superviseCoordinator)
}

// failOver deposes the coordinator, and loads another one on a random node if that is running.
func (w *world) failOver() {
	t := &w.txns
	if old := t.coordinator; old != nil {
		kept := w.rng.IntN(len(old.tail) + 1)
		for _, u := range old.tail[:kept] {
			w.commitRecords(u.records)
		}
		w.countIf(txnRecordsLost, kept < len(old.tail))
		old.process.later(w.pace(w.lateness()), func() {
			if old.process.coordinator == old {
				old.process.coordinator = nil
			}
		})
	}
	t.coordinator = nil
	p := w.nodes[w.rng.IntN(len(w.nodes))].process
	if p == nil || p.frozen {
		return
	}
	t.term++
	w.trace.add(w.now, "node %d coordinates transactions in term %d", p.node.id, t.term)
	c := &txnCoordinator{world: w, process: p, rules: w.newRules(p, p.coordinatedIn)}
	t.coordinator, p.coordinator = c, c
	p.coordinatedIn = t.term
	for _, r := range t.log {
		if err := c.rules.Replay(r); err != nil {
			w.fail("coordinator: replay: %v", err)
		}
	}
	c.turn(c.rules.FinishReplay)
}

// forgetTransactions empties the coordinator's log, as a restore does.
func (w *world) forgetTransactions() {
	w.trace.add(w.now, "the coordinator's log is lost")
	if c := w.txns.coordinator; c != nil {
		c.tail = append(c.tail[:0], &uncommitted{})
	}
	w.txns.log, w.txns.forgotten = nil, true
	w.txns.model.forget()
	w.failOver()
}

func (w *world) expireTransactionalIDs() {
	if c := w.txns.coordinator; c != nil {
		c.later(0, func(now txnrules.Time) { w.counts[txnIDsExpired] += c.rules.Expire(now, idExpiration, math.MaxInt64) })
	}
}

// findCoordinator returns the process that a caller takes for the coordinator's, or nil. It is
// often that of a deposed one if there is any.
func (w *world) findCoordinator() *process {
	for _, n := range w.nodes {
		if p := n.process; p != nil && p.coordinator != nil && !p.coordinator.current() && w.fault(300) {
			return p
		}
	}
	if c := w.txns.coordinator; c != nil {
		return c.process
	}
	return nil
}

func (c *txnCoordinator) current() bool { return c.world.txns.coordinator == c }

// coordinate runs a request in the process. A deposed coordinator may never respond.
func (p *process) coordinate(request txnRequest, fresh batch.ProducerID, respond func(txnrules.Reply)) {
	w, c := p.node.world, p.coordinator
	if c == nil {
		respond(txnrules.Reply{Err: errNotCoordinator})
		return
	}
	w.countIf(txnDeposedAsked, !c.current())
	finish := func(r txnrules.Reply) {
		w.countIf(txnEndsRefused, errors.Is(r.Err, txn.ErrAbandonedConnection))
		w.countIf(txnWaitsEnded, errors.Is(r.Err, txn.ErrMarkersPending))
		switch _, needsID := errors.AsType[txnrules.NeedProducerID](r.Err); {
		case needsID:
			p.later(w.pace(w.swarm.Latency), func() { p.coordinate(request, w.newProducerID(), respond) })
		case r.Confirm:
			p.later(w.pace(2*w.swarm.Latency), func() {
				if !c.current() {
					r = txnrules.Reply{Err: errNotCoordinator}
				}
				respond(r)
			})
		default:
			respond(r)
		}
	}
	c.turn(func(now txnrules.Time) {
		request(c.rules, now, fresh, func(r txnrules.Reply) { c.replies = append(c.replies, func() { finish(r) }) })
	})
}

func (c *txnCoordinator) later(d time.Duration, act func(txnrules.Time)) {
	c.process.later(d, func() { c.turn(act) })
}

// turn calls the rules, and then does what package txnrules asks of its caller.
func (c *txnCoordinator) turn(act func(txnrules.Time)) {
	if c.process.coordinator != c {
		return
	}
	now := c.world.txnTime()
	act(now)
	if records := c.rules.TakeRecords(); len(records) > 0 {
		c.append(records)
	}
	then := c.replies
	c.replies = nil
	for _, d := range c.rules.TakeEffects().Markers {
		then = append(then, func() { c.sendMarker(d) })
	}
	if due := c.rules.Deadline(); due != 0 && due != c.due {
		c.due = due
		c.later(time.Duration(due-now)*time.Millisecond, c.rules.Advance)
	}
	if len(c.tail) > 0 {
		last := c.tail[len(c.tail)-1]
		last.then = append(last.then, then...)
		return
	}
	for _, run := range then {
		run()
	}
}

// append commits records after a delay, unless a failover comes first. Some are aimed at that.
func (c *txnCoordinator) append(records []txnrules.Record) {
	w := c.world
	c.tail = append(c.tail, &uncommitted{records: records})
	delay := w.pace(2*w.swarm.Latency + w.swarm.Flush)
	if w.fault(w.swarm.CallFaults / 4) {
		delay = w.lateness() / 8
	}
	if w.swarm.Failover > 0 && w.fault(20) {
		w.after(w.between(0, 2*delay), w.failOver)
	}
	c.process.later(delay, func() {
		if !c.current() {
			return
		}
		first := c.tail[0]
		c.tail = c.tail[1:]
		w.commitRecords(first.records)
		for _, run := range first.then {
			run()
		}
	})
}
