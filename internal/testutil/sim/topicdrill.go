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
)

// This file checks invariant 32 on the healed cluster. Its producers never retry, because a retry
// would hide a rejection.

const (
	// lockstepTime exceeds both a leader's pause between two rounds and the time for a reply.
	lockstepTime = 120 * time.Millisecond
	// promptly limits a response that waits for no timeout.
	promptly = 500 * time.Millisecond
)

func (w *world) drillTopic() {
	if slices.ContainsFunc(w.partitions, func(p *groupSpec) bool { return p.corruptNode != 0 }) {
		return
	}
	w.swarm.RequestTimeout = livenessMax
	w.announceKeySettings(keyrules.Settings{
		By: keyrules.ByHeader, Header: keyHeaders[0], Partitions: int32(len(w.partitions)),
		Conflict: keyrules.ConflictDeadLetter, Window: time.Hour, KeysMax: 1 << 30,
	})
	w.runUntil(w.swarm.Safety+w.skipped+max(w.swarm.MaxDowntime, keyround.Timeout), func() bool { return false })
	if !w.await(backstopMax, "new key settings", w.restful) {
		return
	}
	w.counts[topicDrills]++
	order := w.rng.Perm(len(w.partitions))
	own, stored := w.partitions[order[0]], w.drillMessage()
	w.expect("a new key", nil, promptly, stored, own)

	// Random delays would soon end a livelock. In lockstep, every query meets the others' intents.
	w.runUntil(w.now+lockstepTime-w.now%lockstepTime, func() bool { return false })
	w.topic.lockstep = true
	w.expect("a key that all partitions get at once", nil, keyround.Timeout+promptly, w.drillMessage(), w.partitions...)
	w.topic.lockstep = false

	switch w.rng.IntN(3) {
	case 0:
		w.topic.lettersFail = math.MaxInt64
		w.drillOutage(own, partition.ErrDeadLetters, stored.changed(0), w.drillMessage())
	case 1:
		w.topic.lettersHang = math.MaxInt64
		w.drillOutage(own, partition.ErrDeadLetters, stored.changed(0), w.drillMessage())
	default:
		w.topic.silent = w.partitions[order[1]]
		w.drillOutage(own, partition.ErrKeysUnchecked, w.drillMessage(), stored)
	}
}

// drillOutage checks that an outage costs a partition one timeout and rejects only the message that
// depends on it. It then ends the outage.
func (w *world) drillOutage(spec *groupSpec, want error, dependent, independent *message) {
	began := w.now
	if w.expect("the first batch in an outage", want, keyround.Timeout+promptly, dependent, spec); w.now-began < keyround.Timeout && !w.failed() {
		w.fail("group %d: a batch is rejected after an outage of only %v", spec.group, w.now-began)
	}
	w.expect("the second batch in an outage", want, promptly, dependent, spec)
	w.expect("a batch that an outage does not affect", nil, promptly, independent, spec)
	w.healTopic()
	w.runUntil(w.now+keyround.Timeout+promptly, func() bool { return false }) // a probe may hang
	w.expect("a batch after an outage", nil, promptly, dependent, spec)
}

// drillMessage returns a message with a key that has not been sent.
func (w *world) drillMessage() *message {
	id := fmt.Appendf(nil, "drill %d", len(w.topic.sends))
	m := w.newMessage(0)
	m.ids[0], m.value = id, id
	return m
}

// expect sends a message to the leaders of some partitions at once, and requires their responses.
func (w *world) expect(what string, want error, limit time.Duration, m *message, to ...*groupSpec) {
	var attempts []*attempt
	for _, spec := range to {
		c := &producer{world: w, spec: spec, acks: -1}
		c.conn = &conn{producer: c, process: w.leader(spec).process}
		c.reinitialize()
		c.produce(m)
		attempts = append(attempts, c.conn.attempts...)
	}
	end := w.now + limit
	for _, a := range attempts {
		w.runUntil(end, func() bool { return a.done })
		if !w.failed() && (!a.done || !errors.Is(a.ack.Err, want)) {
			w.fail("group %d: %s has a response within %v: %t, with the error %v, want %v", a.producer.spec.group, what, limit, a.done, a.ack.Err, want)
		}
	}
}
