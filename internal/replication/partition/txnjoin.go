package partition

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file decides on transactional batches. One is stored only in an open transaction, and a
// transaction opens only once its coordinator lists the partition, and so will send it a marker.
// Otherwise the transaction could stay open forever, and hold back every read_committed consumer.
//
// The leader therefore parks a producer's batches while it joins the transaction. The response can
// be out of date when it arrives. Suppose that the coordinator returns the number 7, then aborts
// that transaction, and that its marker overtakes the response. The marker finds nothing open and
// writes nothing, and no second one will come. So a join remembers the markers that arrive while it
// waits, and ends with the leader's term, after which markers go elsewhere.

// Errors of transactional submissions, in addition to those for which txn.IsFatal is true. They may
// be wrapped.
var (
	// ErrNotJoined means that the coordinator has not confirmed the batch's transaction. The batch
	// was not accepted (Kafka error code 19).
	ErrNotJoined = errors.New("cannot confirm the transaction with its coordinator")
	// ErrKeyedTopic rejects a transactional batch on a topic with dedup.by (Kafka error code 87).
	ErrKeyedTopic = errors.New("a topic with dedup.by accepts no transactional records")
	// ErrEndedTransaction means that the batch has the sequences of one in a transaction that has
	// ended. Its records were not stored in the current one (Kafka error code 45).
	ErrEndedTransaction = errors.New("batch repeats the sequences of a transaction that has ended")
)

var (
	errEndedDuringJoin = errors.New("it ended in the meantime")
	errEarlierOpen     = errors.New("the producer's previous transaction is still open on this partition")
	errOutsideOpen     = fmt.Errorf("%w: a producer with an open transaction sent a batch that is not transactional",
		txn.ErrInvalidState)
)

// TransactionHost connects a partition to the transaction coordinators. No method may block, and
// none is called for a partition that has never been sent a transactional batch.
type TransactionHost interface {
	// JoinTransaction passes j, with this partition as its participant, to the coordinator. It
	// calls done exactly once, within a few seconds and on any goroutine. done does not block.
	JoinTransaction(j txn.Join, done func(txn.Ref, error))
	// CheckTransactions has the node ask soon for the outcome of each of Replica.OpenTransactions,
	// and submit the markers of those that have ended.
	CheckTransactions()
}

// transactions is a partition's transaction state. As for producers, pending adds the leader's
// proposals to applied.
type transactions struct {
	applied, pending txnstate.State
	joins            map[batch.ProducerID]*joinCall
}

// joinCall is a call to the coordinator, and the batches of one producer ID that wait for it. Their
// charges limit them (waiters.go).
type joinCall struct {
	request txn.Join
	parked  []parked
	// asked is how many of parked arrived before the call. A rejection is true only for those: the
	// client may have added the partition to its transaction since.
	asked int
	// ended has the numbers of the producer's markers that have arrived since the call.
	ended []txn.Number
}

type parked struct {
	s       *Submission
	arrived time.Time
}

func joinOf(s *Submission) txn.Join {
	return txn.Join{Writer: *s.Transaction, Pair: txn.Pair{ID: s.Header.ProducerID, Epoch: s.Header.ProducerEpoch}}
}

// decideTransactional decides on a transactional batch, or parks it.
func (sm *stateMachine) decideTransactional(now time.Time, b parked, stale bool) {
	invariant.Check(b.s.Transaction != nil, "transactional batch without a transactional ID")

	// A transaction's records need min.insync.replicas, as its markers do.
	b.s.Acks = -1

	// While a join is in flight, all batches of its producer wait, which keeps their order.
	h := &b.s.Header
	if j := sm.txns.joins[h.ProducerID]; j != nil {
		j.parked = append(j.parked, b)
		return
	}

	// The coordinator already lists this partition for a transaction that is open here.
	if open, ok := sm.txns.pending.Find(h.ProducerID); ok && open.Epoch == h.ProducerEpoch {
		sm.decideJoined(now, b, open.Ref, stale)
		return
	}

	if err := sm.raft.CheckReady(); err != nil {
		sm.rejectRetriable(b.s, err)
		return
	}
	sm.startJoin(b)
}

// startJoin parks a batch, and asks the coordinator for its transaction. finishJoin gets the
// response.
func (sm *stateMachine) startJoin(b parked) {
	j := &joinCall{request: joinOf(b.s), parked: []parked{b}, asked: 1}
	if sm.txns.joins == nil {
		sm.txns.joins = map[batch.ProducerID]*joinCall{}
	}
	sm.txns.joins[b.s.Header.ProducerID] = j

	sm.host.JoinTransaction(j.request, func(ref txn.Ref, err error) {
		sm.loop.Post(func(now time.Time) { sm.finishJoin(now, j, ref, err) })
	})
}

// finishJoin decides on the parked batches. The transaction's number is used in this turn or never,
// because from now on nothing remembers the markers that arrive.
func (sm *stateMachine) finishJoin(now time.Time, j *joinCall, ref txn.Ref, err error) {
	id := j.request.ID
	if sm.txns.joins[id] != j { // its batches were rejected at a step-down
		return
	}
	delete(sm.txns.joins, id)
	sm.raft.SetNow(now)

	// Even a successful response may be out of date.
	switch _, open := sm.txns.pending.Find(id); {
	case err != nil:
	case slices.Contains(j.ended, ref.Number):
		// Its only marker has come and gone, so the transaction would stay open forever.
		err = errEndedDuringJoin
	case open: // the coordinator would have waited for its marker, unless it has lost it
		sm.host.CheckTransactions()
		err = errEarlierOpen
	}

	stale := sm.host.MetadataStale()
	for i, b := range j.parked {
		switch {
		case err != nil && !txn.IsFatal(err):
			//nolint:errorlint // the cause must not choose the error code
			sm.rejectRetriable(b.s, fmt.Errorf("%w: %v", ErrNotJoined, err))
		case joinOf(b.s) != j.request, sm.txns.joins[id] != nil, err != nil && i >= j.asked:
			// The response is not for this batch, which starts over. The batch needs another join,
			// or is behind one that does, or arrived after the call that was rejected.
			sm.decideTransactional(now, b, stale)
		case err != nil:
			sm.rejectFatal(b.s, Ack{Err: err})
		default:
			sm.decideJoined(now, b, ref, stale)
		}
	}

	// If one of them has started another join, all its batches had arrived before that call.
	if next := sm.txns.joins[id]; next != nil {
		next.asked = len(next.parked)
	}

	sm.proposeStaged()
	if slices.ContainsFunc(j.parked, func(b parked) bool { return b.s.canceled.Load() }) {
		sm.endCanceled()
	}
}

// decideJoined applies the sequence rules to a batch of the transaction ref, and stages it if it is
// new.
func (sm *stateMachine) decideJoined(now time.Time, b parked, ref txn.Ref, stale bool) {
	s := b.s
	d, isNew := sm.respondUnlessNew(now, b.arrived, s, stale)
	if !isNew {
		return
	}

	// The idempotency key of an aborted record would suppress its resend, so a topic has either
	// keys or transactions.
	if sm.keys != nil {
		sm.keys.StageSettings()
		if sm.keys.Pending().Enabled() {
			sm.rejectInvalid(now, s, d, ErrKeyedTopic)
			return
		}
	}
	if err := keydedup.CheckSource(s.KeySource, nil); err != nil {
		sm.rejectRetriable(s, err)
		return
	}
	if !sm.ensureProducer(now, s, d) {
		return
	}

	// The transaction opens with its first batch that is accepted.
	if _, open := sm.txns.pending.Find(s.Header.ProducerID); !open {
		begin := txnstate.Begin{Pair: joinOf(s).Pair, Ref: ref, FirstSequence: s.Header.BaseSequence}
		sm.stageCommand(beginCommand{Begin: begin})
	}
	sm.stageBatch(now, s, d)
}

// eachJoin visits the joins in the order of their producer IDs, so that a simulation repeats.
func (t *transactions) eachJoin(visit func(*joinCall)) {
	for _, id := range slices.Sorted(maps.Keys(t.joins)) {
		visit(t.joins[id])
	}
}

// rejectParked responds to all parked batches with a retriable error, and voids their joins.
func (sm *stateMachine) rejectParked(reason error) {
	sm.txns.eachJoin(func(j *joinCall) {
		for _, b := range j.parked {
			sm.rejectRetriable(b.s, reason)
		}
	})
	sm.txns.joins = nil
}

// beginCommand opens a transaction. It precedes the transaction's first batch, but a crash or an
// election can leave it alone. The transaction is then open and empty.
type beginCommand struct{ txnstate.Begin }

func decodeBegin(payload []byte) (command, error) {
	b, err := txnstate.ParseBegin(payload)
	return beginCommand{b}, err
}

func (beginCommand) kind() seglog.Kind { return seglog.KindBegin }

func (c beginCommand) appendTo(dst []byte) []byte { return c.AppendTo(dst) }

func (c beginCommand) addToPending(sm *stateMachine) {
	err := sm.txns.pending.Begin(c.Begin, sm.next)
	invariant.Check(err == nil, "propose a begin frame: %v", err)
}

func (c beginCommand) apply(sm *stateMachine, _ time.Time) error {
	if err := sm.txns.applied.Begin(c.Begin, sm.highWatermark); err != nil {
		return &MismatchError{Detail: err.Error()}
	}
	return nil
}
