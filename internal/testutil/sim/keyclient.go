package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// This file holds the messages of a topic with idempotency keys, and checks the responses to them.

// The headers of a record. sendHeader identifies its keyedSend, and is no part of its payload.
const sendHeader = "send"

var keyHeaders = [2]string{"id", "trace"}

// message is what an application wants stored once. Any producer may send it any number of times.
type message struct {
	key, value []byte
	ids        [len(keyHeaders)][]byte // nil for an absent header
}

// keyText returns the message's idempotency key together with its source, or "" if it has none.
func (m *message) keyText(s keyrules.Settings) string {
	var key []byte
	switch s.By {
	case keyrules.ByNone:
	case keyrules.ByHeader:
		key = m.ids[slices.Index(keyHeaders[:], s.Header)]
	case keyrules.ByKey:
		key = m.key
	case keyrules.ByContent:
		if len(m.key)+len(m.value) > 0 {
			key = appendField(appendField(nil, m.key), m.value)
		}
	}
	if len(key) == 0 {
		return ""
	}
	return s.By.String() + " " + s.Header + " " + string(key)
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
	after    seglog.Index // the last committed entry when it was sent
	refused  bool         // no attempt can have been accepted
	verdict  *verdict     // nil until it is committed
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
	}
	body := appendField(appendField(binary.AppendVarint([]byte{0, 0}, int64(delta)), m.key), m.value)
	return appendField(b, append(binary.AppendVarint(body, int64(count)), headers...))
}

// newSend draws the messages of a batch: those of an earlier batch, or a mix of new and old ones.
func (k *keyModel) newSend(id batch.Identity, first history.Value, count int32) *keyedSend {
	w := k.world
	s := &keyedSend{number: len(k.sends), first: first, sent: w.now, after: k.ledger.last()}
	if earlier := k.earlierSend(); earlier != nil && len(earlier.messages) >= int(count) && w.chance(w.swarm.Resend) {
		s.messages = earlier.messages[w.rng.IntN(len(earlier.messages)-int(count)+1):][:count]
	}
	for len(s.messages) < int(count) {
		from := s
		if w.chance(850) {
			from = k.earlierSend()
		}
		if from == nil || len(from.messages) == 0 || !w.chance(w.swarm.Resend) {
			s.messages = append(s.messages, w.newMessage(s.number*maxRecords+len(s.messages)))
			continue
		}
		m := *from.messages[w.rng.IntN(len(from.messages))]
		if w.chance(40) {
			m.value = fmt.Appendf(nil, "changed by %d", s.number)
		}
		s.messages = append(s.messages, &m)
	}
	k.sends, k.byIdentity[id] = append(k.sends, s), s
	return s
}

// earlierSend returns a send of any age, most often a recent one that may still be in flight.
func (k *keyModel) earlierSend() *keyedSend {
	if len(k.sends) == 0 {
		return nil
	}
	rng := k.world.rng
	return k.sends[len(k.sends)-1-rng.IntN(min(len(k.sends), 2<<rng.IntN(11)))]
}

func (w *world) newMessage(n int) *message {
	id := strconv.AppendInt(nil, int64(n), 36)
	// The other header repeats the IDs of other messages, so keys of an earlier dedup.header match.
	m := &message{key: id, value: bytes.Repeat(id, 1+w.rng.IntN(20)), ids: [2][]byte{id, strconv.AppendInt(nil, int64(n^maxRecords), 36)}}
	if w.chance(15) {
		m.key, m.ids[w.rng.IntN(2)] = nil, [][]byte{nil, {}}[w.rng.IntN(2)]
	}
	if w.compacting() {
		if m.key = w.compactionKey(); w.chance(400) {
			m.value = nil
		}
	}
	return m
}

// checkKeyedAck checks an acknowledgment with acks=all against the model, when it is made.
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
		w.fail("group %d: send %d is acknowledged with %+v, but is not committed", leader.spec.group, s.number, ack)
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
		w.checkQuorum(leader, v.next-1, v.index)
	}
}

// onKeyError handles the errors of idempotency keys, and returns false for any other.
func (c *producer) onKeyError(s *sentBatch, err error) bool {
	switch {
	case errors.Is(err, partition.ErrTooManyKeys):
		c.world.counts[keysFull]++
		c.failed(s)
	case errors.Is(err, partition.ErrKeysBehind):
		c.failed(s)
	case errors.Is(err, partition.ErrKeyMissing), errors.Is(err, partition.ErrKeyConflict):
		c.world.counts[keysRejected]++
		if s.done && c.idempotent || !c.spec.ledger.keys.everRejects(s.keyed) {
			c.world.fail("group %d: send %d was wrongly rejected: %v", c.spec.group, s.keyed.number, err)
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
	count := func(situation string, reached bool) {
		if reached {
			w.counts[situation]++
		}
	}
	count(droppedWithOffset, v.dropped() && v.response >= 0 && len(s.messages) > 1)
	count(droppedWithoutOffset, v.response < 0)
	count(leadingGaps, !v.dropped() && v.stored[0] > 0)
	count(trailingGaps, !v.dropped() && int(v.stored[len(v.stored)-1]) < len(s.messages)-1)
	count(repeatsInBatch, v.repeat)
	count(conflictsDropped, v.conflict)
	count(keysRenewed, v.renewed && len(v.added) > 0)
}
