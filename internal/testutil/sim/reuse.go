package sim

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// This file holds the clients that behave like kafkajs and old versions of sarama, and checks that a
// retry is never confused with another batch that has its sequences.

// reuse sends new records with the sequences of an acknowledged batch. They can be stored only
// without a producer ID, so the history has them as the only batch of such a producer.
func (c *producer) reuse(original *sentBatch) {
	if c.world.now-original.begun >= c.world.swarm.DeliveryTimeout { // the producer may have expired
		return
	}

	other := &producer{world: c.world, spec: c.spec, acks: -1, reuses: original}
	other.reinitialize()
	other.produce()
}

// change sometimes builds the retry of a stored batch again, with one more header in each record. A
// record gets another value too if its idempotency key is certain to decide.
func (a *attempt) change() {
	w := a.producer.world
	if a.send.keyed == nil || a.producer.acks != -1 || !w.chance(500) {
		return
	}

	settings := w.keySettings[0]
	keysDecide := settings.By == keyrules.ByHeader && w.swarm.Reconfigure == 0 && !w.sharingKeys() &&
		w.swarm.CountFrom+w.swarm.HashFrom == 0

	retry := keyedSend{number: a.send.keyed.number}
	h, _ := batch.ParseHeader(a.bytes)
	a.bytes = a.bytes[:batch.HeaderSize]
	for delta, original := range a.send.keyed.messages {
		m := new(*original)
		if keysDecide && len(m.idempotencyKey(settings)) > 0 {
			m = m.changed(retry.number)
		}
		m.traced = true
		retry.messages = append(retry.messages, m)
		a.bytes = retry.appendRecord(a.bytes, int32(delta))
	}
	sealBatch(a.bytes, h.Identity(), h.Count, h.BaseTimestamp, h.MaxTimestamp)
}

// restamp gives the first record of a retry another timestamp.
func (a *attempt) restamp() {
	_, lengthBytes := binary.Varint(a.bytes[batch.HeaderSize:])
	a.bytes[batch.HeaderSize+lengthBytes+1] = 2 // after the attributes, the timestamp delta 1

	h, _ := batch.ParseHeader(a.bytes)
	batch.SetMaxTimestamp(a.bytes, h.MaxTimestamp)
	a.restamped = true
}

// checkReuse checks what a response says about reused sequences. It returns true if the batch
// reuses sequences and is not stored. The history then checks that it never appears in the log.
func (c *producer) checkReuse(a *attempt, ack partition.Ack) (notStored bool) {
	w, s := c.world, a.send
	rejected := errors.Is(ack.Err, partition.ErrSequenceReused)

	if c.reuses == nil {
		if rejected || ack.Reuse == partition.ReuseAcknowledged || ack.Reuse == partition.ReuseDecidedByKeys {
			w.fail("group %d: a retry of batch %d of producer %d is taken for another batch: %+v", c.spec.group, s.position, s.number, ack)
		}
		w.countIf(restampedRetries, a.restamped && ack.Err == nil && ack.Reuse == partition.NotReused)
		w.countIf(changedRetries, ack.Reuse == partition.RetryChanged)
		return false
	}

	switch {
	case ack.Reuse == partition.ReuseDecidedByKeys:
		if v := s.keyed.verdict; v != nil && (v.missing || !v.settings.Enabled()) {
			w.fail("group %d: send %d reuses sequences, and is stored with unchecked records", c.spec.group, s.keyed.number)
		}
		original := c.reuses.keyed.verdict
		w.countIf(reusesOfDuplicates, original != nil && original.dropped())
		w.counts[reusesStored]++
		return false
	case rejected, ack.Reuse == partition.ReuseAcknowledged:
		if rejected != w.swarm.Settings.RejectReuse {
			w.fail("group %d: reused sequences get %+v with RejectReuse=%t", c.spec.group, ack, w.swarm.Settings.RejectReuse)
		}
		w.countIf(reusesRejected, rejected)
		w.countIf(reusesOfRemoved, c.spec.ledger.hasDigest(c.reuses))
		w.countIf(reusesAcknowledged, !rejected)
		return true
	case ack.Err == nil && ack.Reuse != partition.ReuseUnknown && !w.mayPassForRetry(c.reuses.keyed, s.keyed):
		w.fail("group %d: a batch with reused sequences is taken for a retry: %+v", c.spec.group, ack)
		return true
	default:
		return ack.Err == nil || errors.Is(ack.Err, partition.ErrRejected)
	}
}

// mayPassForRetry reports whether, under some settings that the topic has had, each record of other
// has the idempotency key of the record in its place in original, or else its payload.
func (w *world) mayPassForRetry(original, other *keyedSend) bool {
	if original == nil {
		return false
	}

	return slices.ContainsFunc(w.keySettings, func(settings keyrules.Settings) bool {
		return slices.EqualFunc(original.messages, other.messages, func(a, b *message) bool {
			key := a.idempotencyKey(settings)
			return slices.Equal(key, b.idempotencyKey(settings)) && (len(key) > 0 || a.samePayload(b))
		})
	})
}
