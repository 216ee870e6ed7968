package partition

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// NewMarkerSubmission returns the submission that ends a transaction on a partition. After a
// success the transaction is not open there, and no join that is in flight can open it. Ack.Base is
// the marker's offset, or -1 if the transaction was not open. Every error is retriable.
func NewMarkerSubmission(m txn.Marker, done Completion) *Submission {
	s := &Submission{Acks: -1, Done: done, marker: &m}
	s.Batch, s.Header = batch.NewMarker(m.ProducerID, 0, m.Commit, m.CoordinatorEpoch, 0) // decideMarker completes it
	return s
}

// decideMarker stages a marker if its transaction is open. Markers bypass the rules for sequences
// and idempotency keys.
func (sm *stateMachine) decideMarker(now time.Time, s *Submission) {
	m := s.marker

	// The marker may have overtaken the response to a join, which then must not open the
	// transaction.
	if j := sm.txns.joins[m.ProducerID]; j != nil && !slices.Contains(j.ended, m.Number) {
		j.ended = append(j.ended, m.Number)
	}

	if err := sm.raft.CheckReady(); err != nil {
		sm.reject(s, Ack{Err: err})
		return
	}

	// A marker does not wait for a restored or recovered partition to grow back. It is as durable
	// as the records that it decides, and without it neither their producer nor consumers could go
	// on. The check may refresh the ISR, and its error counts only if the marker is to be written.
	isrErr := sm.checkISR(now, sm.raft.MinISR())

	// A marker ends only the transaction with its number. If that is not open, it succeeds without
	// an entry. The coordinator will not send it again, so this success is held like a fatal error:
	// it must not depend on a lost proposal or a deposed leader.
	open, ok := sm.txns.pending.Find(m.ProducerID)
	if !ok || open.Number != m.Number {
		sm.rejectFatal(s, Ack{}) // without Err, this is a success
		return
	}

	if isrErr != nil {
		sm.reject(s, Ack{Err: isrErr})
		return
	}

	// A marker may use the disk below its low-water mark, since consumers must be able to read the
	// records that are to be deleted.
	if sm.claimReserve != nil && !sm.claimReserve(s.held()) {
		sm.reject(s, Ack{Err: ErrDiskFull})
		return
	}

	s.Batch, s.Header = batch.NewMarker(m.ProducerID, open.Epoch, m.Commit, m.CoordinatorEpoch, now.UnixMilli())
	sm.stageBatch(now, s, dedupe.Decision{Outcome: dedupe.Append})

	// Each abort leaves a range in memory, until there are enough to move them into the log.
	if f := sm.txns.pending.NextFrame(cmp.Or(sm.settings.RangesPerFrame, txnstate.RangesPerFrame)); f != nil {
		sm.stageCommand(abortedCommand{frame: f})
	}
}

// OpenTransactions returns the transactions that are open in the applied state, ascending by
// producer ID. It fails if the replica is offline or closed, or with the context's error.
func (r *Replica) OpenTransactions(ctx context.Context) ([]txn.Open, error) {
	if r.loop == nil {
		return nil, r.offline()
	}
	return raftgroup.Query(ctx, r.loop, func() (list []txn.Open) {
		for _, o := range r.sm.txns.applied.All() {
			list = append(list, o.Open)
		}
		return list
	})
}

// abortedCommand moves the recent aborted ranges from the state into the log.
type abortedCommand struct{ frame txnstate.Frame }

func decodeAborted(payload []byte) (command, error) {
	f, err := txnstate.ParseFrame(payload)
	return abortedCommand{f}, err
}

func (abortedCommand) kind() seglog.Kind { return seglog.KindAborted }

func (c abortedCommand) appendTo(dst []byte) []byte { return c.frame.AppendTo(dst) }

func (c abortedCommand) addToPending(sm *stateMachine) { sm.txns.pending.ApplyFrame(c.frame) }

func (c abortedCommand) apply(sm *stateMachine, _ time.Time) error {
	sm.txns.applied.ApplyFrame(c.frame)
	return nil
}
