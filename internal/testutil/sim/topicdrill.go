package sim

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file checks invariant 32 on the healed cluster. Its producers never retry, because a retry
// would hide a rejection.

const (
	// lockstepTime exceeds both a leader's pause between two rounds and the time for a reply.
	lockstepTime = 120 * time.Millisecond
	// promptly limits a response that waits for no timeout.
	promptly = 500 * time.Millisecond
)

// topicDrill is a sequence of batches to two partitions.
type topicDrill struct {
	world      *world
	own, other *groupSpec
	settings   keyrules.Settings
	stored     *message // in own
}

// drillTopic runs a race, an outage, and one of the sequences that random faults rarely bring about.
func (w *world) drillTopic() {
	if slices.ContainsFunc(w.partitions, func(p *groupSpec) bool { return p.corruptNode != 0 }) {
		return
	}
	order := w.rng.Perm(len(w.partitions))
	d := &topicDrill{world: w, own: w.partitions[order[0]], other: w.partitions[order[1]], settings: keyrules.Settings{
		By: keyrules.ByHeader, Header: keyHeaders[0], Partitions: int32(len(w.partitions)),
		Conflict: keyrules.ConflictDeadLetter, Window: time.Hour, KeysMax: 1 << 30,
	}}
	w.swarm.RequestTimeout = livenessMax
	d.wait(w.swarm.Safety + w.skipped + max(w.swarm.MaxDowntime, keyround.Timeout) - w.now) // for the last faults
	d.announce()
	if !w.await(backstopMax, "new key settings", w.restful) {
		return
	}
	w.counts[topicDrills]++
	d.stored = d.newMessage()
	d.expect("a new key", nil, promptly, d.send(d.own, d.stored))
	d.race()
	d.outage()
	[]func(){d.leadAgain, d.evict, d.leaveTopicScope}[w.rng.IntN(3)]()
}

// race sends one key to all partitions. Random delays would soon end a livelock, but in lockstep
// every query meets the others' intents.
func (d *topicDrill) race() {
	d.beginLockstep()
	m := d.newMessage()
	var attempts []*attempt
	for _, spec := range d.world.partitions {
		attempts = append(attempts, d.send(spec, m))
	}
	for _, a := range attempts {
		d.expect("a key that all partitions get at once", nil, keyround.Timeout+promptly, a)
	}
	d.world.topic.lockstep = false
}

// outage checks that an outage costs one timeout, and rejects only the batches that depend on it.
func (d *topicDrill) outage() {
	w := d.world
	want, dependent, independent := partition.ErrDeadLetters, d.stored.changed(0), d.newMessage()
	switch w.rng.IntN(3) {
	case 0:
		w.topic.lettersFail = math.MaxInt64
	case 1:
		w.topic.lettersHang = math.MaxInt64
	default:
		w.topic.silent = d.other
		want, dependent, independent = partition.ErrKeysUnchecked, d.newMessage(), d.stored
	}
	first := d.send(d.own, dependent)
	d.wait(keyround.Timeout)
	if first.done {
		w.fail("group %d: the first batch in an outage ends before its timeout: %v", d.own.group, first.ack.Err)
	}
	d.expect("the first batch in an outage", want, promptly, first)
	d.expect("the second batch in an outage", want, promptly, d.send(d.own, dependent))
	d.expect("a batch that an outage does not affect", nil, promptly, d.send(d.own, independent))
	w.healTopic()
	d.wait(keyround.Timeout + promptly) // a probe may hang
	d.expect("a batch after an outage", nil, promptly, d.send(d.own, dependent))
}

// leadAgain replaces a leader while the consent to a key is on its way. Another partition stores the
// key, and then the first leader returns and gets it again.
func (d *topicDrill) leadAgain() {
	w, m := d.world, d.newMessage()
	transfer := func(to uint32) {
		w.transferTo(d.own, to)
		w.await(drillMax, "a leadership transfer", func() error { return w.ledWithout(nil, w.partitions) })
	}
	d.beginLockstep()
	first := d.send(d.own, m).conn.process.node.id
	d.wait(lockstepTime * 3 / 2)
	w.topic.lockstep = false
	transfer(d.own.nodes[(slices.Index(d.own.nodes, first)+1)%len(d.own.nodes)])
	d.expect("a key that an earlier leader has asked for", nil, promptly, d.send(d.other, m))
	transfer(first)
	d.expect("a key from the leader's earlier term", nil, promptly, d.send(d.own, m))
}

// evict sends a batch whose new key evicts its other key after the round.
func (d *topicDrill) evict() {
	d.settings.KeysMax = 2
	d.announce()
	d.expect("a batch that evicts its own key", nil, promptly, d.send(d.own, d.stored, d.newMessage()))
}

// leaveTopicScope switches to partition scope during an outage. A leader that holds no keys and gets
// no further batch must stop probing too.
func (d *topicDrill) leaveTopicScope() {
	w := d.world
	d.settings.Header, w.topic.silent = keyHeaders[1], d.other
	d.announce()
	d.expect("a batch in an outage", partition.ErrKeysUnchecked, keyround.Timeout+promptly, d.send(d.own, d.newMessage()))
	d.settings.Partitions, w.topic.silent = 0, nil
	d.announce()
	w.scheduleMaintenance(raftgroup.TaskExpireProducers)
	d.wait(keyround.Timeout + promptly)
	if w.now-w.topic.lastQuery < promptly {
		w.fail("group %d goes on probing after a switch to partition scope", d.own.group)
	}
}

func (d *topicDrill) wait(t time.Duration) {
	d.world.runUntil(d.world.now+t, func() bool { return false })
}

func (d *topicDrill) announce() {
	d.world.announceKeySettings(d.settings)
	d.wait(tickTime)
}

func (d *topicDrill) beginLockstep() {
	d.wait(lockstepTime - d.world.now%lockstepTime)
	d.world.topic.lockstep = true
}

// newMessage returns a message with a key that has not been sent.
func (d *topicDrill) newMessage() *message {
	id := fmt.Appendf(nil, "drill %d", len(d.world.topic.sends))
	m := d.world.newMessage(0)
	m.ids, m.value = [2][]byte{id, id}, id
	return m
}

// send sends a batch to a partition's leader.
func (d *topicDrill) send(to *groupSpec, messages ...*message) *attempt {
	c := &producer{world: d.world, spec: to, acks: -1}
	c.conn = &conn{producer: c, process: d.world.leader(to).process}
	c.reinitialize()
	c.produce(messages...)
	return c.conn.attempts[0]
}

// expect requires a response within a limit.
func (d *topicDrill) expect(what string, want error, limit time.Duration, a *attempt) {
	w := d.world
	w.runUntil(w.now+limit, func() bool { return a.done })
	switch {
	case w.failed():
	case !a.done:
		w.fail("group %d: %s has no response after %v", a.producer.spec.group, what, limit)
	case !errors.Is(a.ack.Err, want):
		w.fail("group %d: %s has the error %v, want %v", a.producer.spec.group, what, a.ack.Err, want)
	}
}
