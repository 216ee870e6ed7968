package sim

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file checks that a healed cluster rejects no batch, and that an outage rejects only the
// batches that depend on it. Its producers never retry, because a retry would hide a rejection.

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
}

// drillTopic runs a race, and half of the sequences that random faults rarely bring about.
func (w *world) drillTopic() {
	if slices.ContainsFunc(w.partitions, func(p *groupSpec) bool { return p.corruptNode != 0 }) {
		return
	}
	order := w.rng.Perm(len(w.partitions))
	d := &topicDrill{world: w, own: w.partitions[order[0]], other: w.partitions[order[1]], settings: keyrules.Settings{
		By: keyrules.ByHeader, Header: keyHeaders[0], Partitions: int32(len(w.partitions)),
		Conflict: keyrules.ConflictDeadLetter, Window: 3 * time.Minute, KeysMax: keyrules.NoKeysMax,
	}}
	w.swarm.RequestTimeout = livenessMax
	d.wait(w.swarm.Safety + w.skipped + max(w.swarm.MaxDowntime, keyround.Timeout) - w.now) // for the last faults
	d.announce()
	if !w.await(backstopMax, "new key settings", w.restful) {
		return
	}
	w.counts[topicDrills]++
	d.store()
	d.race()
	for _, sequence := range []func(){d.outage, d.leadAgain, d.askDeposed, d.shrinkISR, d.grow, d.expire, d.evict, d.leaveTopicScope} {
		if w.chance(500) && !w.failed() {
			sequence()
		}
	}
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
	w, stored := d.world, d.store()
	want, dependent, independent := keydedup.ErrConflictsUnwritten, stored.changed(0), d.newMessage()
	switch w.rng.IntN(3) {
	case 0:
		w.topic.conflictsFail = math.MaxInt64
	case 1:
		w.topic.conflictsHang = math.MaxInt64
	default:
		w.topic.silent = d.other
		want, dependent, independent = keydedup.ErrKeysUnchecked, d.newMessage(), stored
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

// leadAgain replaces a leader while a Free reply for a key is in flight. Another partition stores
// the key, and then the first leader returns and gets it again.
func (d *topicDrill) leadAgain() {
	w, m := d.world, d.newMessage()
	d.beginLockstep()
	first := d.send(d.own, m).conn.process.node.id
	d.wait(lockstepTime * 3 / 2)
	w.topic.lockstep = false
	d.transfer(d.own, d.own.nodeAfter(first))
	d.expect("a key that an earlier leader has asked for", nil, promptly, d.send(d.other, m))
	d.transfer(d.own, first)
	d.expect("a key from the leader's earlier term", nil, promptly, d.send(d.own, m))
}

// askDeposed lets a new leader store a key, and sends a copy to a partition that has met the old
// leader and still reaches it.
func (d *topicDrill) askDeposed() {
	w := d.world
	if len(d.other.nodes) < 3 || w.swarm.MinInSync > 2 {
		return
	}
	d.store()
	m := d.newMessage()
	old, asker := w.leader(d.other), w.leader(d.own).process.node.id

	// In two of three runs, the asking leader gets no query from the new one. It does not lead at
	// that time, or the topic has partition scope.
	away, rescoped := false, false
	switch w.rng.IntN(3) {
	case 0:
		away = true
		d.transfer(d.own, d.own.nodeAfter(asker))
	case 1:
		rescoped = true
	}

	w.deafen(old)
	w.runUntil(w.now+drillMax, func() bool { return w.leader(d.other) != old && w.leader(d.other) != nil })
	if rescoped {
		d.settings.Partitions = 0
		d.announce()
	}
	d.expect("a key at a new leader", nil, keyround.Timeout, d.send(d.other, m))
	if rescoped {
		d.settings.Partitions = int32(len(w.partitions))
		d.announce()
	}
	if away {
		w.transferTo(d.own, asker)
		w.runUntil(w.now+promptly, func() bool { return w.leader(d.own) != nil && w.leader(d.own).process.node.id == asker })
		w.runUntil(w.now+drillMax, func() bool { return w.leader(d.own) != nil })
	}

	if !away && !rescoped && w.chance(500) {
		d.store() // so that the asking leader has met the new one too
	}

	w.topic.misleading = old
	resend := d.send(d.own, m)
	d.wait(tickTime)
	w.topic.misleading = nil
	d.expect("a copy whose query has reached a deposed leader", nil, drillMax, resend)
	w.runUntil(w.now+drillMax, func() bool { return d.other.deaf == 0 })
	d.awaitISR()
}

// shrinkISR commits a key on fewer than min.insync.replicas replicas, and sends a copy elsewhere.
func (d *topicDrill) shrinkISR() {
	if len(d.own.nodes) < 3 {
		return
	}
	w, m, leader := d.world, d.newMessage(), d.world.leader(d.own)
	w.swarm.MinInSync = len(d.own.nodes)
	d.announce()
	d.own.deaf = d.own.nodeAfter(leader.process.node.id)
	original := d.send(d.own, m)
	d.wait(2 * tickTime)
	leader.raft.ReportNodeDown(d.own.deaf)
	d.expect("a copy of a record with too few replicas", keydedup.ErrKeysUnchecked, promptly, d.send(d.other, m))
	d.own.deaf = 0
	d.expect("a batch that has waited for a follower", nil, drillMax, original)
	d.awaitISR()
}

// grow sends a key to the last partition, and to a leader that has yet to learn of that partition.
// The topic first starts over without it, under a header that no stored key has.
func (d *topicDrill) grow() {
	w, m := d.world, d.newMessage()
	first, last := w.partitions[0], w.partitions[len(w.partitions)-1]
	d.transfer(first, first.nodeAfter(w.leader(w.partitions[1]).process.node.id))
	d.switchHeader()
	d.settings.Partitions--
	d.announce()
	d.settings.Partitions++
	late := w.leader(first).process
	if late == w.leader(last).process { // a node that leads a partition knows of it
		d.announce()
	} else {
		d.announce(late.node.id)
	}
	for _, a := range []*attempt{d.send(first, m), d.send(last, m)} {
		d.expect("a batch after a partition was added", nil, keyround.Timeout, a)
	}
}

// expire lets a key expire, and sends it to another partition.
func (d *topicDrill) expire() {
	w, m := d.world, d.store()
	w.now += 2 * d.settings.Window
	w.scheduleMaintenance(raftgroup.TaskExpireProducers)
	d.awaitISR()
	d.expect("an expired key", nil, promptly, d.send(d.other, m))
}

// evict sends a batch whose new key evicts its other key after the round.
func (d *topicDrill) evict() {
	first, second := d.store(), d.store()
	d.settings.KeysMax = 2
	d.announce()
	d.expect("a batch that evicts its own key", nil, promptly, d.send(d.own, second, d.newMessage()))
	d.expect("an evicted key", nil, promptly, d.send(d.other, first))
}

// leaveTopicScope switches to partition scope during an outage. A leader that holds no keys and gets
// no further batch must stop probing too.
func (d *topicDrill) leaveTopicScope() {
	w := d.world
	w.topic.silent = d.other
	d.switchHeader()
	d.announce()
	d.expect("a batch in an outage", keydedup.ErrKeysUnchecked, keyround.Timeout+promptly, d.send(d.own, d.newMessage()))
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

// store stores a new message in d.own.
func (d *topicDrill) store() *message {
	m := d.newMessage()
	d.expect("a new key", nil, promptly, d.send(d.own, m))
	return m
}

// nodeAfter returns another node of the Raft group, unless it has only this one.
func (p *groupSpec) nodeAfter(id uint32) uint32 {
	return p.nodes[(slices.Index(p.nodes, id)+1)%len(p.nodes)]
}

func (d *topicDrill) transfer(spec *groupSpec, to uint32) {
	d.world.transferTo(spec, to)
	d.awaitISR()
}

func (d *topicDrill) awaitISR() {
	w := d.world
	w.await(drillMax, "a step of the drill", func() error { return w.ledWithout(nil, w.partitions) })
}

func (d *topicDrill) switchHeader() {
	d.settings.Header = keyHeaders[1-slices.Index(keyHeaders[:], d.settings.Header)]
}

func (d *topicDrill) announce(late ...uint32) {
	d.world.announceKeySettings(d.settings, late...)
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
