package sim

import (
	"bytes"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// transactionalBit is in the low byte of a batch's attributes, at atAttributes.
const transactionalBit, atAttributes = 1 << 4, 22

// txnWriter sends a transactional client's batches to one partition. After any failure it sends the
// unacknowledged ones again on a new connection.
type txnWriter struct {
	client  *txnClient
	spec    *groupSpec
	next    batch.Sequence
	reused  bool       // sequences were reused in this epoch
	unacked []*txnSend // oldest first
	conn    *txnConn   // closed while a retry is scheduled
	// stray is the oldest batch that was given up last, and strayConn the connection that carried it.
	stray     *txnSend
	strayConn *txnConn
}

// txnSend is one transactional batch.
type txnSend struct {
	attempt *txnAttempt
	spec    *groupSpec
	index   int // in txnModel.sends
	bytes   []byte
	first   batch.Sequence

	acked     bool
	base      batch.Offset // of the acknowledgment; -1 if that had none
	abandoned bool         // its transaction ended without the acknowledgment
	// part has the batch at offset, once it is committed in its own transaction.
	part   *part
	offset batch.Offset
}

func (t *txnWriter) produce() {
	w, a := t.client.world, t.client.attempt
	t.deliverStray()

	s := &txnSend{attempt: a, spec: t.spec, index: len(w.txns.model.sends), first: t.next}
	count, now := 1+w.rng.Int32N(maxRecords), w.nodes[0].clock.Now().UnixMilli()
	s.bytes = w.appendKeyed(make([]byte, batch.HeaderSize), history.Value{Number: int64(s.index)}, count)
	s.bytes[atAttributes] = transactionalBit
	sealBatch(s.bytes, batch.Identity{ID: a.pair.ID, Epoch: a.pair.Epoch, First: t.next}, count, now, now)
	t.next += batch.Sequence(count)
	w.txns.model.sends, a.sends, t.unacked = append(w.txns.model.sends, s), append(a.sends, s), append(t.unacked, s)
	switch {
	case t.conn == nil:
		t.resend()
	case !t.conn.closed:
		t.transmit(t.conn, s)
	}
}

// deliverStray sometimes lets a batch that was given up arrive just before the next batch of its epoch.
// A random delay would rarely end in so short a time.
func (t *txnWriter) deliverStray() {
	s := t.stray
	t.stray = nil
	if s != nil && s.attempt.pair == t.client.attempt.pair && t.client.world.fault(500) {
		t.transmit(t.strayConn, s)
	}
}

// resend connects to a likely leader, and sends it the unacknowledged batches.
func (t *txnWriter) resend() {
	w := t.client.world
	if t.conn = nil; len(t.unacked) == 0 {
		return
	}
	var p *process
	if m := w.route(t.spec); m != nil {
		p = m.process
	}
	conn := w.dialTransactional(p)
	t.conn, conn.lost = conn, func() {
		t.client.after(t.client.backoff(), func() {
			switch {
			case t.conn != conn:
			case len(t.unacked) > 0 && w.fault(100): // the client's retries are used up
				t.giveUp()
			default:
				t.resend()
			}
		})
	}
	for _, s := range t.unacked {
		t.transmit(conn, s)
	}
}

func (t *txnWriter) transmit(conn *txnConn, s *txnSend) {
	c, p := t.client, conn.process
	oldest := len(t.unacked) > 0 && t.unacked[0] == s
	conn.send(func(respond func(func())) {
		sub := &partition.Submission{Batch: bytes.Clone(s.bytes), Acks: 1, Transaction: &txn.Writer{TransactionalID: c.id, Add: c.kind == newClient}}
		sub.Header, _ = batch.ParseHeader(sub.Batch)
		p.submitTransactional(t.spec, sub, func(_ *member, ack partition.Ack) {
			c.world.trace.add(c.world.now, "g%d %s %x epoch %d batch %d from sequence %d at %d: %d %v",
				t.spec.group, c.id, s.attempt.pair.ID, s.attempt.pair.Epoch, s.index, s.first, p.node.id, ack.Base, ack.Err)
			c.world.countIf(txnRepeatsRejected, errors.Is(ack.Err, partition.ErrEndedTransaction))
			respond(func() { t.onResponse(s, ack, oldest) })
		})
	})
}

// onResponse handles a response. oldest means that all earlier batches were acknowledged when the
// request was sent.
func (t *txnWriter) onResponse(s *txnSend, ack partition.Ack, oldest bool) {
	w := t.client.world
	outOfOrder := errors.Is(ack.Err, partition.ErrRejected) || errors.Is(ack.Err, partition.ErrEndedTransaction)
	switch {
	case ack.Err == nil:
		s.acked, s.base = true, ack.Base
		t.unacked = slices.DeleteFunc(t.unacked, func(other *txnSend) bool { return other == s })
		return
	case txn.IsFatal(ack.Err):
		t.client.checkFenced(ack.Err)
	case !outOfOrder || !oldest:
		t.conn.reset()
		return
	case !t.reused && w.swarm.Expire == 0:
		t.client.checkFenced(ack.Err)
	}
	s.attempt.rejected = true
	t.giveUp()
}

// giveUp makes the client abort its transaction.
func (t *txnWriter) giveUp() {
	t.client.attempt.failed = true
	t.abandon()
}

// abandon gives up the unacknowledged batches and their connection, and reports whether there were
// any. Their sequences are reused unless the client takes a new epoch.
func (t *txnWriter) abandon() bool {
	if len(t.unacked) == 0 {
		return false
	}
	for _, s := range t.unacked {
		s.abandoned = true
	}
	t.conn.closed = true
	t.stray, t.strayConn = t.unacked[0], t.conn
	t.next, t.reused, t.unacked, t.conn = t.unacked[0].first, true, nil, nil
	return true
}
