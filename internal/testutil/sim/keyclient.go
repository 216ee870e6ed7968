package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// This file holds the messages of a topic with idempotency keys, and checks the responses to them.

// The headers of a record. sendHeader identifies its keyedSend, and is no part of its payload.
// retryHeader is what an interceptor adds to a retry. As one of keyHeaders, it would change the keys.
const sendHeader, retryHeader = "send", "again"

var keyHeaders = [2]string{"id", "trace"}

// message is what an application wants stored once. Any producer may send it any number of times.
type message struct {
	key, value []byte
	ids        [len(keyHeaders)][]byte // nil for an absent header
	upperIDs   [len(keyHeaders)][]byte // the same headers in upper case
	// selfChecking means that no CRC tells the message from its changed copies.
	selfChecking bool
	// traced means that an interceptor has added a header to a retry.
	traced bool
}

// idempotencyKey returns the message's key under some settings. It is empty if there is none.
func (m *message) idempotencyKey(s keyrules.Settings) (key []byte) {
	switch s.By {
	case keyrules.ByNone:
	case keyrules.ByHeader:
		i := slices.Index(keyHeaders[:], s.Header)
		if key = m.ids[i]; len(key) == 0 && s.IgnoreCase {
			key = m.upperIDs[i]
		}
	case keyrules.ByKey:
		key = m.key
	case keyrules.ByContent:
		if len(m.key)+len(m.value) > 0 {
			key = appendField(appendField(nil, m.key), m.value)
		}
	}
	return key
}

// keyText returns an idempotency key together with its source, or "" for an empty key.
func keyText(s keyrules.Settings, key []byte) string {
	if len(key) == 0 {
		return ""
	}
	return s.By.String() + " " + s.Header + " " + string(key)
}

// changed returns a copy of the message with another value.
func (m *message) changed(by int) *message {
	c := *m
	c.value = fmt.Appendf(nil, "changed by %d", by)
	if m.selfChecking {
		c.value = selfChecking(-by - 1)
	}
	return &c
}

// selfChecking returns a value that ends in its own CRC-32C. All such values have the same CRC.
func selfChecking(n int) []byte {
	value := binary.BigEndian.AppendUint64(nil, uint64(n))
	return binary.LittleEndian.AppendUint32(value, crc32.Checksum(value, crc32.MakeTable(crc32.Castagnoli)))
}

func (m *message) samePayload(other *message) bool {
	return bytes.Equal(m.key, other.key) && bytes.Equal(m.value, other.value) && (m.value == nil) == (other.value == nil)
}

// keyedSend is the content and the fate of a sentBatch.
type keyedSend struct {
	number   int
	messages []*message
	first    history.Value
	sent     time.Duration
	step     int          // the event that sent it
	after    raftid.Index // the last committed entry when it was sent
	applied  raftid.Index // the last entry that the leader had applied then, which may be below after
	oneWay   bool         // it has acks=0
	refused  bool         // no attempt can have been accepted
	verdict  *verdict     // nil until it is committed

	conflictStored [maxRecords]bool // the records that are committed to the conflicts topic
	oversized      bool             // its conflicts are too large to store
}

func appendField(b, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(b, -1)
	}
	return append(binary.AppendVarint(b, int64(len(field))), field...)
}

// appendRecord appends the record with an offset delta.
func (s *keyedSend) appendRecord(b []byte, delta int32) []byte {
	m, count := s.messages[delta], 1
	headers := appendField(appendField(nil, []byte(sendHeader)), binary.BigEndian.AppendUint32(nil, uint32(s.number)))
	for i, id := range m.ids {
		if id != nil {
			headers, count = appendField(appendField(headers, []byte(keyHeaders[i])), id), count+1
		}
		if id := m.upperIDs[i]; id != nil {
			headers, count = appendField(appendField(headers, bytes.ToUpper([]byte(keyHeaders[i]))), id), count+1
		}
	}
	if m.traced {
		headers, count = appendField(appendField(headers, []byte(retryHeader)), []byte("retry")), count+1
	}
	body := appendField(appendField(binary.AppendVarint([]byte{0, 0}, int64(delta)), m.key), m.value)
	return appendField(b, append(binary.AppendVarint(body, int64(count)), headers...))
}

// newSend draws the messages of a batch, unless they are given: those of an earlier batch, or a mix
// of new and old ones.
func (k *keyModel) newSend(id batch.Identity, first history.Value, count int32, messages []*message) *keyedSend {
	w := k.world
	s := &keyedSend{number: len(k.sends), messages: messages, first: first, sent: w.now, step: w.trace.steps, after: k.ledger.last()}
	s.applied = s.after
	if leader := w.leader(k.spec); leader != nil {
		s.applied = min(s.applied, leader.log.AppliedIndex())
	}

	if earlier := k.earlierSend(); messages == nil && earlier != nil && len(earlier.messages) >= int(count) && w.chance(w.swarm.Resend) {
		s.messages = earlier.messages[w.rng.IntN(len(earlier.messages)-int(count)+1):][:count]
	}
	for len(s.messages) < int(count) {
		from := s
		if w.chance(850) {
			from = k.earlierSend()
		}
		if from == nil || len(from.messages) == 0 || !w.chance(w.swarm.Resend) {
			s.messages = append(s.messages, w.newMessage(len(k.repeatable())*maxRecords+len(s.messages)))
			continue
		}
		m := from.messages[w.rng.IntN(len(from.messages))]
		if w.chance(40) {
			m = m.changed(s.number)
		}
		s.messages = append(s.messages, m)
	}
	k.sends, k.byIdentity[id] = append(k.sends, s), s
	if w.sharingKeys() {
		w.topic.sends, s.oversized = append(w.topic.sends, s), w.fault(100)
	}
	return s
}

// repeatable returns the sends whose messages the partition's producers repeat.
func (k *keyModel) repeatable() []*keyedSend {
	if k.world.sharingKeys() {
		return k.world.topic.sends
	}
	return k.sends
}

// earlierSend returns a send of any age, most often a recent one that may still be in flight.
func (k *keyModel) earlierSend() *keyedSend {
	sends := k.repeatable()
	if len(sends) == 0 {
		return nil
	}
	rng := k.world.rng
	return sends[len(sends)-1-rng.IntN(min(len(sends), 2<<rng.IntN(11)))]
}

func (w *world) newMessage(n int) *message {
	id := strconv.AppendInt(nil, int64(n), 36)
	// The other header repeats the IDs of other messages, so keys of an earlier dedup.header match.
	m := &message{key: id, value: bytes.Repeat(id, 1+w.rng.IntN(20)), ids: [2][]byte{id, strconv.AppendInt(nil, int64(n^maxRecords), 36)}}
	if w.swarm.CountFrom+w.swarm.HashFrom == 0 && n%2 == 0 { // no row will have a CRC
		m.value, m.selfChecking = selfChecking(n), true
	}
	if w.chance(15) {
		m.key, m.ids[w.rng.IntN(2)] = nil, [][]byte{nil, {}}[w.rng.IntN(2)]
	}
	if w.sharingKeys() && w.chance(150) {
		if m.upperIDs = [2][]byte{m.ids[1], m.ids[0]}; w.chance(700) {
			m.ids = [2][]byte{}
		}
	}
	if w.compacting() {
		if m.key = w.compactionKey(); w.chance(400) {
			m.value = nil
		}
	}
	return m
}

// checkKeyedAck checks an acknowledgment against the model, when it is made.
func (w *world) checkKeyedAck(leader *member, a *attempt) {
	k, s, ack := leader.spec.ledger.keys, a.send.keyed, a.ack
	if leader.compare(leader.log.AppliedIndex()); k.ledger.last() < leader.log.AppliedIndex() {
		return // only a corrupt replica has had these entries
	}
	if s.verdict == nil && !a.producer.idempotent {
		k.claimAnonymous(s, ack.Base)
	}
	v, isNew := s.verdict, ack.Decision.Outcome == dedupe.Append
	switch {
	case v == nil:
		w.fail("group %d: send %d is acknowledged with %+v, but has no committed entry that the model accepts", leader.spec.group, s.number, ack)
		return
	case ack.Base != v.response && ack.Decision.Reason != dedupe.BeforeLeaderChange,
		isNew && int(ack.Duplicates) != len(s.messages)-len(v.stored), v.dropped() && ack.Decision.AppendTime != 0:
		w.fail("group %d: send %d is acknowledged with %+v, want %+v", leader.spec.group, s.number, ack, *v)
	case isNew && !slices.Contains(w.keySettings[a.keysIndex:], v.settings) && v.revision < a.keysIndex && a.producer.idempotent:
		w.fail("group %d: send %d is decided by the settings of revision %d on a node that has %d", leader.spec.group, s.number, v.revision, a.keysIndex)
	case isNew:
		if leader.process.node.keysIndex < v.revision {
			w.counts[staleKeySettings]++
		}
	case v.dropped():
		w.counts[droppedRetried]++
	case len(v.stored) < len(s.messages):
		w.counts[mixedRetried]++
	}
	if v.dropped() {
		w.checkQuorum(leader, a.producer.acks, v.next-1, v.index)
	}
}

// onKeyError handles the errors of idempotency keys, and returns false for any other.
func (c *producer) onKeyError(s *sentBatch, err error) bool {
	switch oversized := s.keyed != nil && s.keyed.oversized && errors.Is(err, partition.ErrTooLarge); {
	case errors.Is(err, keydedup.ErrTooManyKeys):
		c.world.counts[keysFull]++
		c.failed(s)
	case errors.Is(err, keydedup.ErrKeysBehind):
		c.failed(s)
	case errors.Is(err, keydedup.ErrKeysUnchecked), errors.Is(err, keydedup.ErrConflictsUnwritten):
		c.world.countIf(keysUnchecked, errors.Is(err, keydedup.ErrKeysUnchecked) && !c.world.healed)
		c.failed(s)
	case errors.Is(err, keydedup.ErrKeyMissing), errors.Is(err, keydedup.ErrKeyConflict), oversized:
		c.world.countIf(keysRejected, !oversized)
		c.world.countIf(conflictsOversized, oversized)
		if s.done && c.idempotent || !oversized && !c.spec.ledger.keys.everRejects(s.keyed) {
			c.world.fail("group %d: send %d was wrongly rejected: %v", c.spec.group, s.keyed.number, err)
		}
		if named, ok := errors.AsType[*keydedup.RecordsError](err); ok && !s.keyed.conflictStored[named.Deltas[0]] {
			c.world.fail("group %d: send %d is rejected before the copy of its record %d", c.spec.group, s.keyed.number, named.Deltas[0])
		}
		if !c.idempotent {
			c.failed(s)
		} else if slices.Contains(c.unacked, s) {
			c.giveUp()
		}
	default:
		return false
	}
	return true
}

// checkRefused checks that no batch is committed that was certainly not accepted. The history sees
// only those with offsets.
func (k *keyModel) checkRefused() error {
	for _, s := range k.sends {
		if s.refused && s.verdict != nil {
			return fmt.Errorf("send %d was rejected, but is in entry %d", s.number, s.verdict.index)
		}
	}
	return nil
}

// countVerdict counts the situations of a committed batch.
func (w *world) countVerdict(s *keyedSend, v *verdict) {
	w.countIf(droppedWithOffset, v.dropped() && v.response >= 0 && len(s.messages) > 1)
	w.countIf(droppedWithoutOffset, v.response < 0)
	w.countIf(leadingGaps, !v.dropped() && v.stored[0] > 0)
	w.countIf(trailingGaps, !v.dropped() && int(v.stored[len(v.stored)-1]) < len(s.messages)-1)
	w.countIf(repeatsInBatch, v.repeat)
	w.countIf(conflictsDropped, len(v.conflicts) > 0)
	w.countIf(keysRenewed, v.renewed && len(v.added) > 0)
	w.countIf(droppedWhileEmpty, v.dropped() && v.next == 0)
	w.countIf(gapsAcross, !v.dropped() && len(v.holders) > 0)
	for _, key := range v.holders {
		before := key.at.settings
		w.countIf(heldBeforeSwitch, before.Partitions == 0)
		w.countIf(heldBeforeGrowth, before.Partitions > 0 && before.Partitions < v.settings.Partitions)
		before.IgnoreCase = false
		w.countIf(heldInOtherCase, len(key.message.idempotencyKey(before)) == 0)
	}
}
