package raftgroup

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Target is the membership that a Raft group is to reach. The order of the lists does not matter.
type Target struct {
	// Voters must not be empty. No two of Voters and Learners may be on the same node.
	Voters, Learners []seglog.ReplicaID
	// Repair means that the Raft group lacks redundancy, so its learners catch up first.
	Repair bool
}

// Reconciled is the result of Member.Reconcile.
type Reconciled struct {
	// Stepped means that a membership entry was committed, so another step may be possible at once.
	Stepped bool
	// Proven means that an entry proposed during the call was committed with Membership in force.
	Proven     bool
	Membership Membership
}

// Reconcile implements Member.
func (l *Loop[S]) Reconcile(context.Context, batch.Term, Target, bool) (Reconciled, error) {
	return Reconciled{}, errors.ErrUnsupported
}
