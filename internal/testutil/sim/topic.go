package sim

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// This file holds the settings, the load and the faults of the seeds with dedup.scope=topic.

// notAdded is groupSpec.added for a partition that the topic does not have yet. Its Raft group runs
// from the start, but gets no request, and so is as empty as a new one.
const notAdded = math.MaxUint64

// sharesKeys reports whether a seed has Swarm.Race: half of those with idempotency keys do.
func sharesKeys(seed uint64) bool { return seed%7 == 6 }

func (w *world) sharingKeys() bool { return w.swarm.Race > 0 }

// topicState is what the partitions of a seed with Swarm.Race have in common.
type topicState struct {
	partitions int          // added so far
	sends      []*keyedSend // to all partitions
	lastQuery  time.Duration
	// silent is a partition that no query reaches, or nil.
	silent *groupSpec
	// misleading gets all queries to its partition, unless it is nil.
	misleading *member
	// Until these times, writes of conflicts fail or hang.
	conflictsFail, conflictsHang time.Duration
	// lockstep makes all queries and replies arrive at multiples of lockstepTime.
	lockstep bool
}

// topic gives a Swarm with idempotency keys topic scope.
func (d drawer) topic(s *Swarm) {
	s.Race, s.CallFaults, s.RoundFaults = 100+d.IntN(400), d.rate(40), 4+d.IntN(24)
	s.Partitions, s.Producers = []int{2, 3, 3, 4}[d.IntN(4)], min(s.Producers, 2)
	s.LatePartitions, s.ConflictsOutage = min(d.IntN(3), s.Partitions-1), d.maybe(2*time.Second, 8*time.Second)
	s.Rescope = d.maybe(time.Second, 4*time.Second)
	s.Think, s.CountFrom = s.Think*time.Duration(s.Partitions)/2, 0
	s.Safety = s.Safety * 2 / 3 // so that the seed takes no longer than with partition scope
	// A batch can wait in a queue for longer than the seeds with Expire keep its producer.
	s.Expire, s.Settings.ProducerExpiration, s.Settings.ProducersMax = 0, 24*time.Hour, 1000
	// A new key needs all partitions at once.
	d.fewerFaults(s)
	s.Settings.Keys = d.topicSettings(d.keySettings(s), s.Partitions-s.LatePartitions, s.Rescope > 0)
}

// topicSettings adds topic scope to k, unless that is optional and the draw is against it.
func (d drawer) topicSettings(k keyrules.Settings, partitions int, optional bool) keyrules.Settings {
	if !optional || d.IntN(4) > 0 {
		k.By, k.Partitions = min(k.By, keyrules.ByKey), int32(partitions)
	}
	if d.IntN(3) > 0 {
		k.Conflict = keyrules.ConflictDeadLetter
	}
	k.IgnoreCase = k.By == keyrules.ByHeader && d.IntN(3) > 0
	return k
}

// planTopic schedules the lookups, the changes of the topic and the outages of the conflicts topic.
func (w *world) planTopic() {
	s := w.swarm
	w.topic.partitions = s.Partitions - s.LatePartitions
	for _, spec := range w.partitions[w.topic.partitions:] {
		spec.added = notAdded
	}
	w.every(s.Safety/4, w.addPartition)
	w.every(s.Rescope, w.switchScope)
	w.every(2*s.Think, func() {
		spec := w.partitions[w.rng.IntN(w.topic.partitions)]
		if earlier := spec.ledger.keys.earlierSend(); earlier != nil {
			w.lookUpKey(w.route(spec), earlier.messages[0].idempotencyKey(spec.ledger.keys.settings))
		}
	})
	w.every(s.ConflictsOutage, func() {
		if end := w.now + w.faultDuration(); w.chance(700) {
			w.topic.conflictsFail = end
		} else {
			w.topic.conflictsHang = end
		}
	})
}

// addPartition adds the next partition to the topic, if one is left.
func (w *world) addPartition() {
	if w.topic.partitions == len(w.partitions) {
		return
	}
	w.partitions[w.topic.partitions].added = uint64(len(w.keySettings))
	w.topic.partitions++
	next := w.keySettings[len(w.keySettings)-1]
	if next.Partitions > 0 {
		next.Partitions++
	}
	w.announceKeySettings(next)
}

// switchScope changes to topic scope, or less often to partition scope.
func (w *world) switchScope() {
	switch next := w.keySettings[len(w.keySettings)-1]; {
	case !next.Enabled() || next.By == keyrules.ByContent:
	case next.Partitions == 0:
		next.Partitions = int32(w.topic.partitions)
		w.announceKeySettings(next)
	case w.chance(500):
		next.Partitions = 0
		w.announceKeySettings(next)
	}
}

// healTopic ends all outages, and adds the remaining partitions.
func (w *world) healTopic() {
	w.topic.silent, w.topic.conflictsFail, w.topic.conflictsHang = nil, 0, 0
	for range w.swarm.LatePartitions {
		w.addPartition()
	}
}

// known reports whether the metadata of the replica's node has its partition. m may be nil.
func (m *member) known() bool { return m != nil && m.process.node.keysIndex >= m.spec.added }

// race makes a producer of another partition send some of the same messages at about the same time.
func (w *world) race(first *groupSpec, messages []*message) {
	w.after(w.between(0, 4*w.swarm.Latency>>w.rng.IntN(4)), func() {
		rivals := slices.DeleteFunc(slices.Clone(w.clients), func(c *producer) bool { return c.spec == first || !c.active() || !c.hasRoom() })
		if len(rivals) == 0 {
			return
		}
		copies := slices.Clone(messages[w.rng.IntN(len(messages)):])
		if w.chance(150) {
			copies[0] = copies[0].changed(len(w.topic.sends))
		}
		rivals[w.rng.IntN(len(rivals))].produce(copies...)
	})
}

// strikeRound sometimes aims a fault at a leader that has just sent a query or committed a key.
func (w *world) strikeRound(m *member) {
	if !w.fault(w.swarm.RoundFaults) {
		return
	}
	w.counts[roundsStruck]++
	faults := []func(){
		func() { w.depose(m.spec) },
		func() { w.deafen(m) },
		func() { w.bounce(m) },
		w.addPartition,
	}
	w.after(0, faults[w.rng.IntN(len(faults))])
}

// bounce takes the leadership from a replica, and returns it before most producers have retried.
func (w *world) bounce(m *member) {
	w.leadAgain(m.spec, m.spec.nodes[w.rng.IntN(len(m.spec.nodes))])
	w.after(time.Duration(4+w.rng.IntN(6))*(w.swarm.Latency+w.swarm.Flush), func() { w.leadAgain(m.spec, m.process.node.id) })
}

// watchTopic aims faults at commits of keys. It also asks a new leader for the newest key before that
// leader has applied its log.
func (m *member) watchTopic(before, now partition.Status) {
	w, keys := m.process.node.world, m.spec.ledger.keys.keys
	switch {
	case now.Ready && now.KeysHeld > before.KeysHeld:
		w.strikeRound(m)
	case now.Leader == m.id && before.Leader != m.id && len(keys) > 0:
		m.process.later(0, func() { w.lookUpKey(m, keys[len(keys)-1].raw) })
	}
}

// lookUpKey asks a replica, which may be nil, for a key.
func (w *world) lookUpKey(m *member, key []byte) {
	if w.closing || w.resting || w.lulled() || !m.known() || len(key) == 0 {
		return
	}
	var held *keydedup.HeldKey
	var err error
	began := w.trace.steps
	w.calls.begin(m.process, time.Second, func(ctx context.Context) { held, err = m.partition.LookUpKey(ctx, key) }, func() {
		w.trace.add(w.now, "g%d: lookup of %q at node %d: %+v, %v", m.spec.group, key, m.process.node.id, held, err)
		if err == nil {
			m.checkLookup(key, began, held)
		}
	})
}
