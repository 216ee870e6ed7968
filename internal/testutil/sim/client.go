package sim

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// maxInFlight is a producer's limit of unacknowledged batches, and the size of the deduplication
// window.
const maxInFlight = 5

// maxRecent is how many acknowledged batches a producer may repeat. It exceeds the window.
const maxRecent = 3 * maxInFlight

// maxRecords limits the records of a batch.
const maxRecords = 4

// producerIDBlock is the block of all producer IDs.
const producerIDBlock = 1

// producer writes to one partition like a Kafka client. It has up to five batches in flight,
// retries unacknowledged ones in order on the current leader, and takes a new epoch or ID after
// giving up.
type producer struct {
	world      *world
	spec       *groupSpec
	idempotent bool
	acks       int16

	id      batch.ProducerID
	epoch   batch.Epoch
	next    batch.Sequence
	number  int32 // identifies it in the history
	counter int64
	sent    int // batches sent in this epoch

	used time.Duration // time of the last acknowledgment
	// the partition knows it or it starts at 0, so no later batch can pass for its first
	known bool

	unacked []*sentBatch // oldest first
	recent  []*sentBatch // most recently acknowledged
	conn    *conn
	// retrying is set while a resend of unacked is scheduled.
	retrying bool
	// reuses, if not nil, is the acknowledged batch whose sequences this producer's only batch has.
	reuses *sentBatch
}

// sentBatch is one batch of a producer.
type sentBatch struct {
	bytes       []byte
	id          history.SendID
	position    int // among the batches of its epoch
	number      int32
	count       int32
	begun       time.Duration
	term        batch.Term // latest term when it was first sent
	maybeStored bool       // an attempt had an unknown outcome
	wraps       bool       // the sequence wraps to 0 after it
	done        bool
	base        batch.Offset // once it is done; -1 if the response had none, or the batch took none
	keyed       *keyedSend   // nil without idempotency keys
}

// addClients creates the clients of a partition.
func (w *world) addClients(spec *groupSpec) {
	for i := range w.swarm.Producers + w.swarm.Anonymous {
		c := &producer{world: w, spec: spec, idempotent: i < w.swarm.Producers, acks: -1}
		if !c.idempotent {
			c.acks = []int16{-1, 1, 0}[w.rng.IntN(3)]
		}
		c.reinitialize()
		w.clients = append(w.clients, c)
		w.every(w.swarm.Think, c.act)
	}
	w.every(5*w.swarm.Think, func() { w.read(spec) })
	w.every(5*w.swarm.Think, func() { w.readIndex(spec) })
	w.every(w.swarm.Restore, func() { w.restore(spec) })
	w.every(w.swarm.Delete, func() { w.deleteRecords(spec) })
}

// reinitialize bumps the epoch or takes a new producer ID.
func (c *producer) reinitialize() {
	c.unacked, c.recent, c.next, c.sent, c.known = nil, nil, 0, 0, true
	if c.idempotent && c.number > 0 && c.world.chance(500) {
		c.epoch++
		return
	}
	c.spec.ledger.producers++
	c.number = int32(c.spec.ledger.producers)
	c.id, c.epoch = producerIDBlock<<32|batch.ProducerID(c.number), 0
	if c.world.swarm.Wrap {
		c.next, c.known = math.MaxInt32-batch.Sequence(c.world.rng.Int32N(60)), false
	}
	if !c.idempotent {
		c.id, c.epoch = -1, -1
	}
}

func (c *producer) act() {
	w := c.world
	switch {
	case !c.active():
	case len(c.unacked) == 0 && w.chance(20):
		c.reinitialize()
	case c.idempotent && len(c.recent) > 0 && w.chance(60):
		c.repeat(c.recent[w.rng.IntN(len(c.recent))])
	case c.idempotent && len(c.recent) > 0 && c.spec.ledger.decoded && w.chance(100):
		c.reuse(c.recent[len(c.recent)-1-w.rng.IntN(min(len(c.recent), 3))])
	case c.hasRoom():
		c.produce()
	}
}

// active reports whether the producer may start a request.
func (c *producer) active() bool {
	w := c.world
	return !w.closing && !w.resting && !w.lulled() && !c.retrying && c.spec.added != notAdded
}

// hasRoom reports whether the producer may have another batch in flight.
func (c *producer) hasRoom() bool {
	return len(c.unacked) < maxInFlight && (len(c.unacked) == 0 || c.known && !c.mayExpire())
}

// mayExpire reports whether the producer may expire before its unacknowledged batches are stored. A
// second batch could then be accepted as its first, and the real first could never be stored, so
// the second has to wait.
func (c *producer) mayExpire() bool {
	return c.world.swarm.Expire > 0 && c.world.now-c.used > time.Second
}

// probe sends one batch after the faults are healed.
func (c *producer) probe() {
	if len(c.unacked) == 0 {
		c.produce()
	}
}

// produce sends a new batch. Without messages, it draws the content.
func (c *producer) produce(messages ...*message) {
	s := &sentBatch{number: c.number, count: 1 + c.world.rng.Int32N(maxRecords), begun: c.world.now, position: c.sent, term: c.spec.ledger.term}
	s.count = cmp.Or(int32(len(messages)), s.count)
	if c.reuses != nil {
		s.count = c.reuses.count
	}
	s.id = c.spec.history.Invoke(c.number, c.counter, s.count)
	first := history.Value{Producer: c.number, Number: c.counter}
	if keys := c.spec.ledger.keys; keys != nil {
		s.keyed = keys.newSend(batch.Identity{ID: c.id, Epoch: c.epoch, First: c.next, Last: batch.AddSequence(c.next, s.count-1)}, first, s.count, messages)
		s.keyed.oneWay = c.acks == 0
		if c.world.fault(c.world.swarm.Race) {
			c.world.race(c.spec, s.keyed.messages)
		}
	}
	s.bytes = c.encode(first, s)
	c.counter += int64(s.count)
	s.wraps = batch.AddSequence(c.next, s.count) < c.next
	c.next = batch.AddSequence(c.next, s.count)
	c.sent++
	c.unacked = append(c.unacked, s)
	c.transmit(s)
}

// encode builds a batch. Unless the ledger decodes records, the payload is just the first record's
// value.
func (c *producer) encode(first history.Value, s *sentBatch) []byte {
	b, count := make([]byte, batch.HeaderSize, batch.HeaderSize+400), s.count
	switch {
	case s.keyed != nil:
		for delta := range count {
			b = s.keyed.appendRecord(b, delta)
		}
	case c.spec.ledger.decoded:
		b = c.world.appendKeyed(b, first, count)
	default:
		b = history.AppendPayload(b, first, history.MinPayloadSize+c.world.rng.IntN(200))
	}
	now := c.world.nodes[0].clock.Now().UnixMilli()
	base, newest := now, now
	if c.world.swarm.Untimed { // the ledger reads the virtual time from the base timestamp
		base, newest = c.world.now.Milliseconds(), c.world.swarm.uselessTimestamp()
	}
	id := batch.Identity{ID: c.id, Epoch: c.epoch, First: c.next}
	if !c.idempotent {
		id.First = -1
	}
	if c.reuses != nil {
		original, _ := batch.ParseHeader(c.reuses.bytes)
		id = original.Identity()
	}
	sealBatch(b, id, count, base, newest)
	return b
}

// sealBatch fills in the header of a batch, apart from its attributes.
func sealBatch(b []byte, id batch.Identity, count int32, base, newest int64) {
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	binary.BigEndian.PutUint32(b[12:], ^uint32(0))
	b[16] = 2
	binary.BigEndian.PutUint32(b[23:], uint32(count-1))
	binary.BigEndian.PutUint64(b[27:], uint64(base))
	binary.BigEndian.PutUint64(b[35:], uint64(newest))
	binary.BigEndian.PutUint64(b[43:], uint64(id.ID))
	binary.BigEndian.PutUint16(b[51:], uint16(id.Epoch))
	binary.BigEndian.PutUint32(b[53:], uint32(id.First))
	binary.BigEndian.PutUint32(b[57:], uint32(count))
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
}

// repeat resends an acknowledged batch. It must get the same offset while it is in the window.
func (c *producer) repeat(s *sentBatch) {
	if c.world.now-s.begun < c.world.swarm.DeliveryTimeout {
		c.transmit(s)
	}
}

// transmit sends a batch, reconnecting if needed.
func (c *producer) transmit(s *sentBatch) {
	if c.conn == nil || c.conn.closed {
		c.conn = c.dial()
	}
	c.conn.send(&attempt{producer: c, send: s, oldest: len(c.unacked) > 0 && c.unacked[0] == s, provable: c.mustRecognize(s)})
}

// retry schedules a resend of all unacknowledged batches.
func (c *producer) retry() {
	if c.retrying {
		return
	}
	c.retrying = true
	c.world.after(c.world.between(5*time.Millisecond, 200*time.Millisecond), c.resend)
}

// resend sends the unacknowledged batches to a likely leader. It uses a new connection or the old
// one, sometimes without waiting for the old one to drain.
func (c *producer) resend() {
	w := c.world
	if len(c.unacked) == 0 {
		c.retrying = false
		return
	}
	late := w.now-c.unacked[0].begun > w.swarm.DeliveryTimeout
	if w.closing && c.spec.newer() || late && (!w.closing || w.swarm.Expire > 0) {
		// a newer log is never served, even after healing
		c.giveUp()
		return
	}
	before := c.conn
	stay := c.conn != nil && !c.conn.closed && !w.chance(500)
	if stay && c.conn.busy() && !w.chance(300) {
		w.after(w.between(5*time.Millisecond, 50*time.Millisecond), c.resend)
		return
	}
	if !stay && c.conn != nil {
		c.conn.close()
	}
	c.retrying = false
	for _, s := range slices.Clone(c.unacked) {
		c.transmit(s)
	}
	if len(c.unacked) == maxInFlight && before != nil && before.process != c.conn.process && c.unacked[0].term > 0 && c.unacked[0].term < c.spec.ledger.term {
		w.counts[windowsMoved]++
	}
}

// giveUp abandons the unacknowledged batches. Those that were certainly not accepted must never
// appear in the log.
func (c *producer) giveUp() {
	if c.conn != nil {
		c.conn.close()
	}
	for _, s := range c.unacked {
		c.refused(s)
	}
	c.world.trace.add(c.world.now, "g%d producer %d gives up %d batches", c.spec.group, c.number, len(c.unacked))
	c.retrying = false
	c.reinitialize()
}

// refused records the end of a batch without an acknowledgment.
func (c *producer) refused(s *sentBatch) {
	if s.maybeStored {
		return
	}
	if c.spec.history.Rejected(s.id); s.keyed != nil {
		s.keyed.refused = true
	}
}

// onResponse handles the response to an attempt.
func (c *producer) onResponse(a *attempt, ack partition.Ack) {
	s := a.send
	c.world.trace.add(c.world.now, "g%d producer %d batch %d: %d %v", c.spec.group, s.number, s.position, ack.Base, ack.Err)
	c.world.counts[outcome(ack)]++
	switch {
	case c.checkReuse(a, ack):
		c.failed(s)
	case ack.Err == nil && a.dropped(): // the keyModel checks it, since the history knows only offsets
		c.finish(s, -1)
	case ack.Err == nil:
		c.checkRetry(a, ack)
		c.stored(s, ack.Base)
	case errors.Is(ack.Err, partition.ErrRejected):
		c.onRejected(a, ack.Decision)
	case errors.Is(ack.Err, raftgroup.ErrLeadershipLost), errors.Is(ack.Err, raftgroup.ErrStopped),
		errors.Is(ack.Err, partition.ErrOriginalUnreadable):
		c.unknown(s)
	case errors.Is(ack.Err, raftgroup.ErrNotLeader), errors.Is(ack.Err, partition.ErrDiskFull), errors.Is(ack.Err, raftgroup.ErrOffline),
		errors.Is(ack.Err, partition.ErrTooManyProducers), errors.Is(ack.Err, partition.ErrNotEnoughReplicas):
		c.failed(s)
	case !c.onKeyError(s, ack.Err):
		c.world.fail("group %d: unexpected error: %v", c.spec.group, ack.Err)
	}
}

// outcome returns the counter name of a response.
func outcome(ack partition.Ack) string {
	switch {
	case ack.Err == nil:
		return "response: " + ack.Decision.Outcome.String()
	case errors.Is(ack.Err, partition.ErrRejected):
		return "response: " + ack.Decision.Reason.String()
	case errors.Is(ack.Err, keydedup.ErrTooManyKeys):
		return "response: " + keydedup.ErrTooManyKeys.Error()
	default:
		text, _, _ := strings.Cut(ack.Err.Error(), ":")
		return "response: " + text
	}
}

func (c *producer) stored(s *sentBatch, base batch.Offset) {
	if c.spec.newer() {
		c.world.fail("group %d: batch stored after an entry of an unknown version", c.spec.group)
	}
	if base < 0 {
		c.spec.history.Acknowledged(s.id)
	} else {
		c.world.counts["acked"]++
		c.spec.history.Stored(s.id, base)
		c.spec.ledger.acked = max(c.spec.ledger.acked, base+batch.Offset(s.count))
	}
	c.finish(s, base)
}

// finish takes an acknowledged batch out of flight.
func (c *producer) finish(s *sentBatch, base batch.Offset) {
	if s.done {
		return
	}
	s.done, s.base = true, base
	if at := slices.Index(c.unacked, s); at >= 0 {
		c.used, c.known = c.world.now, true
		if s.wraps {
			c.world.counts[wrapped]++
		}
		c.unacked = slices.Delete(c.unacked, at, at+1)
		if c.recent = append(c.recent, s); len(c.recent) > maxRecent {
			c.recent = c.recent[1:]
		}
	}
}

// failed handles an attempt that was certainly not accepted.
func (c *producer) failed(s *sentBatch) {
	if s.done {
		return
	}
	if !c.idempotent {
		c.refused(s)
		c.abandon(s)
		return
	}
	if slices.Contains(c.unacked, s) {
		c.retry()
	}
}

// unknown handles an attempt that may have been accepted.
func (c *producer) unknown(s *sentBatch) {
	s.maybeStored = true
	if s.done {
		return
	}
	if !c.idempotent {
		c.abandon(s)
		return
	}
	if slices.Contains(c.unacked, s) {
		c.retry()
	}
}

// abandon gives up on a non-idempotent batch. Later batches may overtake it.
func (c *producer) abandon(s *sentBatch) {
	s.done = true
	if at := slices.Index(c.unacked, s); at >= 0 {
		c.unacked = slices.Delete(c.unacked, at, at+1)
	}
	c.spec.ledger.producers++
	c.number, c.counter = int32(c.spec.ledger.producers), 0
}

// onRejected handles a sequence or epoch error. A batch is never out of order if all earlier ones
// were acknowledged when it was sent or rejected, and an acknowledged batch is deduplicated until
// five more follow it under the same leader.
func (c *producer) onRejected(a *attempt, d dedupe.Decision) {
	s := a.send
	current := slices.Contains(c.unacked, s) || slices.Contains(c.recent, s)
	remembered := s.done && current && (c.sent-s.position <= maxInFlight || a.provable)
	due := !s.done && (a.oldest || len(c.unacked) > 0 && c.unacked[0] == s)
	if !c.idempotent || current && (due || remembered || d.Outcome == dedupe.Fenced) {
		c.world.fail("group %d: batch %d of producer %d epoch %d was wrongly rejected: %v, %v, expected sequence %d",
			c.spec.group, s.position, c.number, c.epoch, d.Outcome, d.Reason, d.Expected)
		return
	}
	c.failed(s)
}
