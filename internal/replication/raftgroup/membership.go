package raftgroup

import (
	"slices"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Membership is the configuration of a Raft group. The lists are ascending and must not be modified.
type Membership struct {
	// Voters are the voters, or the incoming ones of a joint configuration. Outgoing is empty unless
	// the configuration is joint. A voter that is only in Outgoing becomes a learner afterward.
	Voters, Outgoing, Learners []seglog.ReplicaID
	// Index is an applied index at which the configuration holds: that of its entry, or of a later
	// snapshot. A later configuration has a higher Index on every replica.
	Index seglog.Index
}

// Joint reports whether decisions need a majority of both Voters and Outgoing.
func (m Membership) Joint() bool { return len(m.Outgoing) > 0 }

// Votes reports whether a replica is in Voters or Outgoing.
func (m Membership) Votes(id seglog.ReplicaID) bool {
	return slices.Contains(m.Voters, id) || slices.Contains(m.Outgoing, id)
}

// Contains reports whether a replica is a voter or a learner.
func (m Membership) Contains(id seglog.ReplicaID) bool {
	return m.Votes(id) || slices.Contains(m.Learners, id)
}

// quorum reports whether the voters for which holds is true are a majority of each voter set.
func (m Membership) quorum(holds func(id uint64) bool) bool {
	return majority(m.Voters, holds) && (!m.Joint() || majority(m.Outgoing, holds))
}

func majority(voters []seglog.ReplicaID, holds func(id uint64) bool) bool {
	return countVoters(voters, holds) > len(voters)/2
}

func countVoters(voters []seglog.ReplicaID, holds func(id uint64) bool) (count int) {
	for _, id := range voters {
		if holds(uint64(id)) {
			count++
		}
	}
	return count
}

func replicaIDs(ids []uint64) (converted []seglog.ReplicaID) {
	for _, id := range ids {
		converted = append(converted, seglog.ReplicaID(id))
	}
	return converted
}

// membershipIdle reports whether no membership change is in progress.
func (c *Core) membershipIdle() bool { return !c.members.Joint() }

// Membership implements Member. It returns the zero value on a nil Loop.
func (l *Loop[S]) Membership() Membership {
	if l == nil {
		return Membership{}
	}
	return l.core.members
}
