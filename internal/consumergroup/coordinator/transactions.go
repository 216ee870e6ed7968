package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// Transactions makes the calls of a participant to the transaction coordinators. Its methods must
// not block, and must be safe for concurrent use.
type Transactions interface {
	// Join calls done exactly once, on any goroutine.
	Join(j txn.Join, done func(txn.Ref, error))
	// Check asks for the outcomes of the participant's OpenTransactions, and passes those that have
	// ended to WriteMarker.
	Check(p txn.Participant)
}

// errNotJoined has the code of ErrLoading, which all clients retry in TxnOffsetCommit.
var errNotJoined = fmt.Errorf("%w: could not join the transaction", ErrLoading)

const (
	// joinsMax limits a shard's joins in flight. A connection has one at a time.
	joinsMax = 16 << 10
	// checkInterval is the time between two checks of a shard's open transactions, in milliseconds.
	checkInterval = 30_000
)

// joining holds a shard's joins in flight. They end with the shard, so no reply outlasts its term.
type joining struct {
	byProducer map[batch.ProducerID][]*join
	count      int
}

// join is a call to a transaction coordinator, with what makes its reply void.
//
// Suppose that the reply is delayed, and the transaction times out. Its marker finds no pending
// offsets, and succeeds. Offsets stored after that would stay unstable until the next check.
type join struct {
	transactionalID string
	ended           []txn.Number // by the producer's markers since the call
	// superseded means that the producer has sent another request, which this one must not
	// overtake.
	superseded bool
}

// CommitTransactional handles TxnOffsetCommit. It is like Commit, but the offsets stay pending
// until the transaction's marker. j.Participant is ignored. err may be one for which txn.IsFatal
// holds, and wraps ErrLoading after any other failure to join.
func (c *Coordinator) CommitTransactional(
	caller Caller, j txn.Join, m store.Membership, offsets []store.Commit,
) (partitions []error, err error) {
	switch {
	case c.config.Transactions == nil:
		return nil, txn.ErrDisabled
	case m.Group == "":
		return nil, store.ErrInvalidGroupID
	}

	// A marker can arrive between two steps, so each step checks the transaction again.
	return c.commitInSteps(caller, m.Group, offsets, func(s *shard, step []store.Commit, respond func(rowResults)) {
		s.inTransaction(j, func(t store.TxnCommit, err error) {
			if err == nil {
				step, err = s.orderByTopicID(m.Group, step)
			}
			if err != nil {
				respond(rowResults{err: err})
				return
			}
			respond(rowResults{rows: s.groups.CommitPending(s.now(), m, t, step)})
		})
	})
}

// inTransaction calls then on the shard's goroutine, at a moment at which the producer's
// transaction may store offsets, or with an error. It joins unless the transaction is open here.
func (s *shard) inTransaction(j txn.Join, then func(store.TxnCommit, error)) {
	joins := &s.joining

	// An earlier request that still waits for its join would overwrite the offsets of this one.
	for _, earlier := range joins.byProducer[j.ID] {
		if earlier.transactionalID == j.TransactionalID {
			earlier.superseded = true
		}
	}

	if t, ok := s.groups.Joined(j.TransactionalID, j.Pair); ok {
		then(t, nil)
		return
	}

	if joins.count >= joinsMax {
		then(store.TxnCommit{}, errNotJoined)
		return
	}
	call := &join{transactionalID: j.TransactionalID}
	joins.byProducer[j.ID] = append(joins.byProducer[j.ID], call)
	joins.count++

	// The shard serves other requests and markers until the reply arrives.
	j.Participant = s.participant()
	s.c.config.Transactions.Join(j, func(ref txn.Ref, err error) {
		s.Post(func(coordination.Time) {
			t := store.TxnCommit{TransactionalID: j.TransactionalID, Pair: j.Pair, Ref: ref}
			then(t, s.finishJoin(call, t, err))
		})
	})
}

// finishJoin takes the reply to a join, and returns nil if t may store offsets now.
func (s *shard) finishJoin(call *join, t store.TxnCommit, err error) error {
	joins := &s.joining
	joins.count--
	joins.byProducer[t.ID] = slices.DeleteFunc(joins.byProducer[t.ID], func(j *join) bool { return j == call })
	if len(joins.byProducer[t.ID]) == 0 {
		delete(joins.byProducer, t.ID)
	}

	switch {
	case txn.IsFatal(err):
		return err

	case err != nil:
		s.c.log.Debug("failed to join a transaction",
			"partition", s.Index(), "producer_id", int64(t.ID), "error", err)
		return errNotJoined

	// The reply is void if a later request or the transaction's own marker has overtaken it.
	case call.superseded || slices.Contains(call.ended, t.Number):
		return errNotJoined

	// A join succeeds only once the last transaction has all its markers. So the one that is still
	// open here will get none, unless a check ends it.
	case s.groups.HasOtherTransaction(t):
		s.checkTransactions(s.now())
		return errNotJoined
	}
	return nil
}

func (s *shard) participant() txn.Participant {
	return txn.Participant{Topic: s.TopicID(), Partition: s.Index()}
}

// checkTransactions has the open transactions checked, since data loss or a restore can leave one
// for which no marker comes.
func (s *shard) checkTransactions(now store.Time) {
	s.transactionCheck = now + checkInterval
	if s.groups.HasTransactions() && s.c.config.Transactions != nil {
		s.c.config.Transactions.Check(s.participant())
	}
}

// WriteMarker ends a transaction in a partition of __consumer_offsets. It returns nil once that is
// committed, or once a ReadIndex round has confirmed that the transaction is not open. All errors
// are retriable, and ctx cancels only the wait.
func (c *Coordinator) WriteMarker(ctx context.Context, partition int32, m txn.Marker) error {
	s, err := c.shards.FindPartition(partition)
	if err != nil {
		return err
	}

	type result struct {
		written bool
		err     error
	}
	end := func(now coordination.Time, respond func(result)) {
		open := s.groups.IsOpen(m)
		if open && c.shards.DiskFull() {
			respond(result{err: ErrDiskFull})
			return
		}

		// Even if the transaction is not open, a join in flight must not open it after its marker.
		for _, call := range s.joining.byProducer[m.ProducerID] {
			if !slices.Contains(call.ended, m.Number) {
				call.ended = append(call.ended, m.Number)
			}
		}

		s.groups.EndTransaction(store.Time(now), m)
		respond(result{written: open})
	}

	// A deposed coordinator would not know of offsets that its successor has stored.
	needsReadIndex := func(r result) bool { return !r.written }
	r, err := coordination.Execute(ctx, s.Shard, needsReadIndex, end)
	return cmp.Or(err, r.err)
}

// OpenTransactions returns the transactions that have pending offsets in a partition of
// __consumer_offsets, after a ReadIndex round. All errors are retriable.
func (c *Coordinator) OpenTransactions(ctx context.Context, partition int32) ([]txn.Open, error) {
	s, err := c.shards.FindPartition(partition)
	if err != nil {
		return nil, err
	}

	return coordination.Execute(ctx, s.Shard, always, func(_ coordination.Time, respond func([]txn.Open)) {
		respond(s.groups.OpenTransactions())
	})
}
