package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	kafkarecord "github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// This file relates the key models of a topic's partitions, and checks that no partition adds a key
// that another holds, that replies to queries are true, and that stored conflicts precede their
// batches.
//
// The logs of two partitions have no common order, so the model orders their entries by the events
// in which they were first applied. It cannot see when a leader decided a batch, only that this was
// between its send and its commit. If another partition lost a key within that time, the record may
// be either stored or dropped.

// freeReply says that a partition has replied Free for a key to the leader of a term.
type freeReply struct {
	partition int32
	key       string
	term      batch.Term
	agreement keyrules.Agreement
}

// elsewhere returns the records with a key that the other partitions held at any time between two
// events.
func (k *keyModel) elsewhere(text string, from, to int) (holders []*storedKey) {
	for _, spec := range k.world.partitions {
		for _, key := range spec.ledger.keys.byText[text] {
			if key.partition != k.partition && key.at.step <= to && key.removed >= from {
				holders = append(holders, key)
			}
		}
	}
	return holders
}

// keyAt returns the key of the record at an offset, or nil.
func (k *keyModel) keyAt(offset batch.Offset) *storedKey {
	i, found := slices.BinarySearchFunc(k.keys, offset, func(key *storedKey, o batch.Offset) int { return cmp.Compare(key.Offset, o) })
	if !found {
		return nil
	}
	return k.keys[i]
}

// heldSince returns the record with a key that the partition has held since before an event, or nil.
func (k *keyModel) heldSince(text string, step int) *storedKey {
	for _, key := range k.byText[text] {
		if key.at.step < step && key.Offset >= k.floor && key.replaced == 0 {
			return key
		}
	}
	return nil
}

// checkAdded checks a key that a send adds against the other partitions.
func (k *keyModel) checkAdded(s *keyedSend, key *storedKey) error {
	w, at := k.world, key.at
	if at.settings.Partitions == 0 {
		return nil
	}
	for _, other := range k.elsewhere(keyText(at.settings, key.raw), 0, at.step) {
		// With partition scope or by learning, the other partition may have added the key after its reply.
		// If its settings are newer than this leader knows, the reply may also have come from a deposed
		// leader.
		asked := other.at.step < s.step && other.partition < at.settings.Partitions
		outdated := k.outdated[freeReply{other.partition, string(key.raw), at.term, at.settings.Agreement()}]
		binding := other.at.settings.Partitions > 0 && !other.learned || asked && (!outdated || other.at.revision <= at.revision)
		if binding && other.removed > at.step {
			return fmt.Errorf("send %d adds the key %q, which partition %d holds at offset %d", s.number, key.raw, other.partition, other.Offset)
		}
		w.countIf(movedAfterExpiry, other.cause == keysExpired)
		w.countIf(movedAfterEviction, other.cause == keysEvicted)
	}
	for other := range at.settings.Partitions {
		if other != k.partition && k.freeReplies[freeReply{other, string(key.raw), at.term, at.settings.Agreement()}] < s.step {
			return fmt.Errorf("send %d adds the key %q without a Free reply of partition %d in term %d under %v",
				s.number, key.raw, other, at.term, at.settings.Agreement())
		}
	}
	return nil
}

// finding returns what a reply says about key i of its query.
func finding(reply keyround.Reply, i int) keyround.Finding {
	for _, f := range reply.Findings {
		if int(f.Key) == i {
			return f
		}
	}
	return keyround.Finding{}
}

// recordConsent records a reply that has reached the partition that asks.
func (c *keyCall) recordConsent(from int32, reply keyround.Reply) {
	freeReplies := c.asker.spec.ledger.keys.freeReplies
	for i, key := range c.Keys {
		if given := (freeReply{from, string(key), c.term, c.Agreement}); reply.OK && finding(reply, i).State == keyround.Free {
			freeReplies[given] = max(freeReplies[given], c.step)
		}
	}
}

// checkReply checks a replica's reply when it is made.
func (c *keyCall) checkReply(m *member, reply keyround.Reply) {
	w, k := c.world, m.spec.ledger.keys
	if !reply.OK {
		w.countIf(countsStale, c.Agreement.Partitions < k.settings.Partitions)
		return
	}
	if !m.raft.Leadership().Ready {
		w.fail("node %d group %d replies to a query, but does not serve as the leader", m.process.node.id, m.spec.group)
	}
	m.compare(m.log.AppliedIndex())
	if r := k.ledger.at(m.log.AppliedIndex()); r != nil && r.agreement != c.Agreement {
		w.fail("group %d replies to a query under %v, but has committed %v", m.spec.group, c.Agreement, r.agreement)
	}
	if c.Term > 0 {
		shared := c.Secret == m.partition.Status().KeyScheme.SecretID()
		w.countIf(secretsShared, shared)
		w.countIf(secretsDiffer, !shared)
	}

	// A deposed leader cannot know the newest keys. checkAdded shows whether its reply does harm.
	outdated := reply.Unconfirmed && m.deposed()
	w.countIf(deposedReplied, outdated)
	for i, key := range c.Keys {
		own := m.watched.call
		contested := own != nil && own.done != nil && slices.ContainsFunc(own.Keys, func(k []byte) bool { return bytes.Equal(k, key) })
		text := keyText(keyrules.Settings{By: c.Agreement.By, Header: c.Agreement.Header}, key)
		switch f := finding(reply, i); f.State {
		case keyround.Free:
			w.countIf(intentsCanceled, contested && k.partition > c.From)
			if outdated {
				c.asker.spec.ledger.keys.outdated[freeReply{k.partition, string(key), c.term, c.Agreement}] = true
			} else {
				m.checkAbsent(text, c.step)
			}
		case keyround.Busy:
			w.countIf(intentsKept, contested && k.partition < c.From)
		case keyround.Unavailable:
			w.countIf(holdersBelowMinISR, k.heldSince(text, c.step) != nil) // otherwise its proposal has stalled
		case keyround.Stored:
			if outdated {
				w.fail("node %d group %d reports the key %q as stored, but is deposed", m.process.node.id, m.spec.group, key)
			}
			m.checkHeld(key, c.step, f.Offset)
		}
	}
}

// checkLookup checks the result of a LookUpKey call that began in an event.
func (m *member) checkLookup(key []byte, began int, held *keydedup.HeldKey) {
	w, k := m.process.node.world, m.spec.ledger.keys
	switch {
	case held != nil:
		w.counts[lookupsFound]++
		m.checkHeld(key, began, held.Offset)
	case k.settings.By == keyrules.ByContent:
	case !slices.ContainsFunc(w.keySettings[k.revision:], func(s keyrules.Settings) bool { return !s.SameSource(k.settings) }):
		w.counts[lookupsMissed]++
		m.checkAbsent(keyText(k.settings, key), began)
	}
}

// checkAbsent checks a replica's claim that it lacks a key, for which it was asked in an event.
func (m *member) checkAbsent(text string, asked int) {
	if key := m.spec.ledger.keys.heldSince(text, asked); key != nil {
		n := m.process.node
		n.world.fail("node %d group %d does not find the key %q, which is committed at offset %d", n.id, m.spec.group, key.raw, key.Offset)
	}
}

// checkHeld is checkAbsent for the claim that the replica holds a key at an offset.
func (m *member) checkHeld(raw []byte, asked int, offset batch.Offset) {
	n := m.process.node
	if key := m.spec.ledger.keys.keyAt(offset); key == nil || !bytes.Equal(key.raw, raw) || key.removed < asked {
		n.world.fail("node %d group %d reports the key %q at offset %d, where no such key is committed", n.id, m.spec.group, raw, offset)
	} else if !m.closed && !m.process.ended {
		n.world.checkQuorum(m, -1, offset, 0)
	}
}

// sendOf returns the send of a batch, or nil without a batch.
func (k *keyModel) sendOf(data []byte, h batch.Header) *keyedSend {
	if data != nil {
		for r := range kafkarecord.All(data[batch.HeaderSize:], h) {
			return k.sends[number(r.LastHeader(sendHeader))]
		}
	}
	return nil
}

// commitConflicts checks and stores the conflicts that a replica has written for a send.
func (m *member) commitConflicts(s *keyedSend, c keydedup.Conflicts) {
	w := m.process.node.world
	if c.Rejected && s.oneWay {
		w.fail("group %d: the conflicts of send %d are marked as rejected, but it has acks=0", m.spec.group, s.number)
	}
	for i, delta := range c.Deltas {
		original := c.Originals[i]
		holder := w.partitions[original.Partition]
		key, uncommitted := holder.ledger.keys.keyAt(original.Offset), original.Offset == -1 && holder == m.spec
		if !uncommitted && (key == nil || key.message.samePayload(s.messages[delta])) {
			w.fail("group %d: record %d of send %d has a dead letter, but no conflict with %+v", m.spec.group, delta, s.number, original)
		}
		w.countIf(conflictsAcross, holder != m.spec)
		s.conflictStored[delta] = true
	}
}

// lacksConflict reports whether a send has a conflict that must be stored, and is not.
func (s *keyedSend) lacksConflict(v *verdict) bool {
	return v.settings.Conflict != keyrules.ConflictDrop && slices.ContainsFunc(v.conflicts, func(delta int32) bool { return !s.conflictStored[delta] })
}
