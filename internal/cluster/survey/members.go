package survey

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// Members are the voters of a Raft group, and those that leave it in a joint configuration.
type Members struct{ Voters, Outgoing []raftid.Replica }

// NewestMembers returns the newest membership that the replicas know. The metadata's record of it
// may be outdated.
func NewestMembers(p metadata.Placement, replicas []Replica) Members {
	newest := Replica{Voters: p.Voters}
	for _, s := range replicas {
		if s.MembersIndex > newest.MembersIndex {
			newest = s
		}
	}
	return Members{newest.Voters, newest.Outgoing}
}

// Votes reports whether a replica is in either set.
func (m Members) Votes(id raftid.Replica) bool {
	return slices.Contains(m.Voters, id) || slices.Contains(m.Outgoing, id)
}

// HasMajority reports whether the replicas whose verdict counts are a majority.
func (m Members) HasMajority(replicas []Replica, counts func(leadertable.Fault) bool) bool {
	return m.inEachSet(replicas, counts, func(count, voters int) bool { return count > voters/2 })
}

// IsBlockedBy reports whether only an operator may give up the replica s. That holds for an offline
// replica that may have the newest log, and for one that is not corrupt: its disk may only be full,
// or it may have kept records that the others have overwritten.
func (m Members) IsBlockedBy(s Replica, replicas []Replica) bool {
	return s.Offline && (s.Fault&leadertable.Corrupt == 0 || !m.hasAllCommitted(replicas))
}

// hasAllCommitted reports whether each majority includes one of the replicas that can vote, as one
// of two does. The newest log among them then has every committed entry.
func (m Members) hasAllCommitted(replicas []Replica) bool {
	return m.inEachSet(replicas, leadertable.Fault.Votes, func(count, voters int) bool { return 2*count >= voters })
}

func (m Members) inEachSet(replicas []Replica, counts func(leadertable.Fault) bool, enough func(count, voters int) bool) bool {
	holds := func(voters []raftid.Replica) bool {
		count := 0
		for _, s := range replicas {
			if counts(s.Fault) && slices.Contains(voters, s.ID) {
				count++
			}
		}
		return enough(count, len(voters))
	}
	return holds(m.Voters) && (len(m.Outgoing) == 0 || holds(m.Outgoing))
}
