package txncoord

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// InitProducerID handles InitProducerId with a transactional ID. The pair is txn.NoPair after an
// error.
func (c *Coordinator) InitProducerID(
	ctx context.Context, req txn.Init, principal security.Principal,
) (txn.Pair, error) {
	handle := func(m *txnrules.Machine, now txnrules.Time, fresh batch.ProducerID, respond func(txnrules.Reply)) {
		m.Init(now, req, principal, fresh, respond)
	}
	reply := c.write(ctx, req.TransactionalID, handle)
	return reply.Pair, reply.Err
}

// AddParticipants handles AddPartitionsToTxn and AddOffsetsToTxn. It adds all participants or none.
func (c *Coordinator) AddParticipants(ctx context.Context, req txn.Add) error {
	handle := func(m *txnrules.Machine, now txnrules.Time, _ batch.ProducerID, respond func(txnrules.Reply)) {
		m.Add(now, req, respond)
	}
	return c.write(ctx, req.TransactionalID, handle).Err
}

// End handles EndTxn. It returns once the decision is committed, without waiting for its markers.
// The pair is the producer's next one if req.RaiseEpoch is set, and txn.NoPair after an error.
func (c *Coordinator) End(ctx context.Context, req txn.End) (txn.Pair, error) {
	handle := func(m *txnrules.Machine, now txnrules.Time, fresh batch.ProducerID, respond func(txnrules.Reply)) {
		m.End(now, req, fresh, respond)
	}
	reply := c.write(ctx, req.TransactionalID, handle)
	return reply.Pair, reply.Err
}

// Join returns a producer's ongoing transaction to the leader of a participant.
func (c *Coordinator) Join(ctx context.Context, req txn.Join) (txn.Ref, error) {
	handle := func(m *txnrules.Machine, now txnrules.Time, _ batch.ProducerID, respond func(txnrules.Reply)) {
		m.Join(now, req, respond)
	}
	reply := c.write(ctx, req.TransactionalID, handle)
	return reply.Ref, reply.Err
}

// PauseCommits holds back the commit decisions of a partition of __transaction_state for at most
// 2 s, and returns once its committed transactions have all their markers. It ends an earlier
// pause.
func (c *Coordinator) PauseCommits(ctx context.Context, partition int32) (txnrules.PauseToken, error) {
	s, err := c.runtime.FindPartition(partition)
	if err != nil {
		return 0, err
	}

	reply := s.execute(ctx, s.rules.Pause)
	return reply.Pause, reply.Err
}

// ResumeCommits ends a pause. It returns nil only if no commit was decided between PauseCommits and
// this call. Otherwise the error is txnrules.ErrPauseLapsed or a retriable one, and the caller must
// start again with PauseCommits.
func (c *Coordinator) ResumeCommits(ctx context.Context, partition int32, token txnrules.PauseToken) error {
	s, err := c.runtime.FindPartition(partition)
	if err != nil {
		return err
	}

	// The reply needs a confirmation, because a newer coordinator would not know of the pause.
	return s.execute(ctx, func(now txnrules.Time, respond func(txnrules.Reply)) {
		respond(txnrules.Reply{Err: s.rules.Resume(now, token), Confirm: true})
	}).Err
}

// handler passes a request to the rules, on the shard's goroutine.
type handler func(m *txnrules.Machine, now txnrules.Time, fresh batch.ProducerID, respond func(txnrules.Reply))

// write runs a request that may write. It repeats the request after each of the two steps that must
// not block the shard: issuing a producer ID, and confirming that transactions are disabled.
func (c *Coordinator) write(ctx context.Context, id string, handle handler) txnrules.Reply {
	s, err := c.runtime.Find(id)
	if err != nil {
		return failure(err)
	}

	// A rejection keeps the shard loaded, which a failed append would not.
	if c.runtime.DiskFull() {
		return failure(coordination.ErrDiskFull)
	}

	fresh := txnrules.NoProducerID
	refreshed := false
	for {
		issued := fresh // the handler may still run after a canceled wait
		reply := s.execute(ctx, func(now txnrules.Time, respond func(txnrules.Reply)) {
			handle(s.rules, now, issued, respond)
		})

		need, needsID := errors.AsType[txnrules.NeedProducerID](reply.Err)
		switch {
		case needsID:
			fresh, err = c.config.Node.ProducerIDFor(ctx, need.Owner)
		case errors.Is(reply.Err, txn.ErrDisabled) && !refreshed:
			// The error is fatal, and this node may not have heard yet that transactions are
			// enabled.
			refreshed = true
			err = c.config.Node.Refresh(ctx)
		case errors.Is(reply.Err, txnrules.ErrDiskFull):
			return failure(coordination.ErrDiskFull)
		case errors.Is(reply.Err, txn.ErrFull):
			c.rejections.Add(1)
			return reply
		default:
			return reply
		}

		if err != nil {
			// The cause is only text, because its own error code could be fatal for a producer.
			return failure(fmt.Errorf("%w: the metadata is unavailable: %s", coordination.ErrLoading, err.Error()))
		}
	}
}

func (s *shard) execute(ctx context.Context, handle func(txnrules.Time, func(txnrules.Reply))) txnrules.Reply {
	needsReadIndex := func(r txnrules.Reply) bool { return r.Confirm }
	run := func(now coordination.Time, respond func(txnrules.Reply)) { handle(txnrules.Time(now), respond) }

	reply, err := coordination.Execute(ctx, s.Shard, needsReadIndex, run)
	if err != nil {
		return failure(err)
	}
	return reply
}

func failure(err error) txnrules.Reply { return txnrules.Reply{Pair: txn.NoPair, Err: err} }
