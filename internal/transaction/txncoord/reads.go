package txncoord

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

func always[A any](A) bool { return true }

// Outcomes returns what the coordinator of a partition of __transaction_state knows about each of
// the transactions.
func (c *Coordinator) Outcomes(ctx context.Context, partition int32, numbers []txn.Number) ([]txn.Outcome, error) {
	s, err := c.runtime.FindPartition(partition)
	if err != nil {
		return nil, err
	}

	return coordination.Execute(ctx, s.Shard, always, func(_ coordination.Time, respond func([]txn.Outcome)) {
		outcomes := make([]txn.Outcome, len(numbers))
		for i, n := range numbers {
			outcomes[i] = s.rules.Outcome(n)
		}
		respond(outcomes)
	})
}

// Describe returns the state of a transactional ID, or txn.ErrNotFound.
func (c *Coordinator) Describe(ctx context.Context, id string) (txn.Description, error) {
	s, err := c.runtime.Find(id)
	if err != nil {
		return txn.Description{}, err
	}

	type result struct {
		description txn.Description
		err         error
	}
	r, err := coordination.Execute(ctx, s.Shard, always, func(_ coordination.Time, respond func(result)) {
		d, err := s.rules.Describe(id)
		respond(result{description: d, err: err})
	})
	if err != nil {
		return txn.Description{}, err
	}
	return r.description, r.err
}

// List returns this node's transactional IDs that keep accepts, sorted and without participants. It
// fails rather than leave out a partition, always with coordination.ErrLoading, on which clients
// repeat a listing. keep runs on the caller's goroutine, so it may be slow.
func (c *Coordinator) List(ctx context.Context, keep func(txn.Description) bool) ([]txn.Description, error) {
	var kept []txn.Description
	var rounds []coordination.Pending[struct{}]
	for i := range int32(c.runtime.Partitions()) {
		s, err := c.runtime.FindPartition(i)
		if errors.Is(err, coordination.ErrNotCoordinator) {
			continue
		}
		if err != nil {
			return nil, err
		}

		var all []txn.Description
		read := func(_ coordination.Time, respond func(struct{})) {
			all = s.rules.List()
			respond(struct{}{})
		}
		round, err := coordination.Start(s.Shard, coordination.Cancel{ctx.Done()}, always, read)
		if err != nil {
			return nil, coordination.ErrLoading
		}
		rounds = append(rounds, round)

		// This waits only for the read, so that the ReadIndex rounds of all shards overlap.
		if err := round.Taken(); err != nil {
			return nil, coordination.ErrLoading
		}
		for _, d := range all {
			if keep(d) {
				kept = append(kept, d)
			}
		}
	}

	// What was read counts only once each shard has confirmed that it still leads.
	for _, round := range rounds {
		if _, err := round.Await(); err != nil {
			return nil, coordination.ErrLoading
		}
	}

	slices.SortFunc(kept, func(a, b txn.Description) int {
		return strings.Compare(a.TransactionalID, b.TransactionalID)
	})
	return kept, nil
}
