// Package moverules decides what a Raft group's leader does to give the group the replicas that
// the metadata wants, and what it reports back. It has no clock, goroutine or I/O. Its caller runs
// one round at a time for each group:
//
//  1. Begin notes the leader's term.
//  2. The caller confirms its metadata with a ReadIndex round.
//  3. Round.Plan takes the target from that metadata.
//  4. The caller passes the Step to raftgroup.Member.Reconcile, which fails in any other term.
//  5. Step.Report returns the report, if one is due, and the caller proposes it in a
//     metadata.ReportMembers.
//
// The order makes tombstones safe. The metadata gives one to each replica that is neither wanted at
// the report's revision nor a reported member, so no leader may add such a replica afterward. An
// earlier leader cannot, because the reporter has committed an entry since it read the revision. A
// later leader cannot, because it confirms the metadata after its election and so reads that
// revision or a newer one.
//
// For example, revision 7 moves a replica from C to D, and revision 8 cancels that. The leader
// reports the members A, B and C at revision 8, so D gets a tombstone and its node deletes the
// files. A new leader that skipped step 2 could still see revision 7, and would add the deleted D
// again.
//
// A round keeps no state. After a crash or a leader change, the next one follows from the Raft log
// and the metadata.
//
// LocalReplica, MayCreate and FateOf decide what each node does to follow a placement.
package moverules

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Round is a round whose metadata is not confirmed yet.
type Round struct {
	group metadata.PartitionID
	term  batch.Term
}

// Begin starts a round with a local replica's leadership. ok is false unless it is the ready
// leader.
func Begin(group metadata.PartitionID, l raftgroup.Leadership) (_ Round, ok bool) {
	return Round{group, l.Term}, l.Ready
}

// Step holds the arguments of raftgroup.Member.Reconcile.
type Step struct {
	Term   batch.Term
	Target raftgroup.Target
	// Prove is set if the metadata's record of the members is outdated.
	Prove bool

	group    metadata.PartitionID
	revision uint64
	reported raftid.Index // metadata.Placement.Index
}

// Plan returns the round's step. p must come from metadata that was confirmed after Begin, and
// members is the local replica's membership. ok is false if the group is settled.
func (r Round) Plan(p metadata.Placement, members raftgroup.Membership) (_ Step, ok bool) {
	if p.Settled() {
		return Step{}, false
	}
	recorded := p.Reported == p.Revision && slices.Equal(p.Voters, members.Voters) && slices.Equal(p.Learners, members.Learners)
	return Step{
		Term:   r.term,
		Target: raftgroup.Target{Voters: p.Wanted, Learners: p.Observers, Repair: p.Repairing()},
		Prove:  !recorded,
		group:  r.group, revision: p.Revision, reported: p.Index,
	}, true
}

// NeedsVerification returns raftgroup.Target.Verify for a partition. A repair after the loss of a
// disk deletes nothing, and does not wait for it unless only one voter is left.
func NeedsVerification(v *metadata.View, p metadata.Placement, members raftgroup.Membership) bool {
	return len(members.Voters) == 1 || slices.ContainsFunc(members.Voters, func(r raftid.Replica) bool {
		node, _ := v.Node(r.Node())
		return !slices.Contains(p.Wanted, r) && metadata.IncarnationOf(r) >= node.Admitted
	})
}

// GrowsFirst reports whether a partition's copies get the priority of a repair although it has lost
// no replica. An internal topic that lacks replicas may reject writes until they have caught up,
// which stops consumer groups and transactions on all topics.
func GrowsFirst(v *metadata.View, topic metadata.ID, p metadata.Placement) bool {
	t, exists := v.ByID(topic)
	return exists && t.Internal() && p.GrowsTo() > 0
}

// Report returns the report for the result of a successful Reconcile. ok is false if none is due.
func (s Step) Report(result raftgroup.Reconciled) (_ metadata.Report, ok bool) {
	m := result.Membership
	if !result.Proven || m.Joint() {
		return metadata.Report{}, false
	}
	// The proof is newer than the last report, but has a lower index if accept-loss has truncated the
	// log.
	index := max(m.Index, s.reported+1)
	return metadata.Report{PartitionID: s.group, Revision: s.revision, Index: index, Voters: m.Voters, Learners: m.Learners}, true
}

// LocalReplica returns the replica that a node's disk is to run, or 0. admitted is that disk's
// metadata.Node.Admitted. A replica from before the admission may have voted and acknowledged with
// state that the disk does not have.
func LocalReplica(p metadata.Placement, node int32, admitted uint32) raftid.Replica {
	if id, ok := p.On(node); ok && metadata.IncarnationOf(id) >= admitted {
		return id
	}
	return 0
}

// MayCreate reports whether a disk may create a replica. recorded is the last replica of the Raft
// group in its state file, or 0, and live is false once that replica was deleted or set aside. No
// replica is created twice, however old the metadata is that wants it.
func MayCreate(id, recorded raftid.Replica, live bool) bool { return !live && id > recorded }

// Fate is what happens to the files of a replica that its node is no longer to run.
type Fate uint8

const (
	// Keep means that the metadata has not given up the replica. It may be too old to know it.
	Keep Fate = iota
	// SetAside makes room for the replica's successor, and keeps the files until their tombstone.
	SetAside
	// Delete means that the replica has a tombstone.
	Delete
)

// FateOf decides on the files of a replica, by a View of any age.
func FateOf(v *metadata.View, group metadata.PartitionID, replica raftid.Replica) Fate {
	switch p, _ := v.Placement(group); {
	case v.Tombstoned(group, replica):
		return Delete
	case slices.Contains(p.Lost, replica):
		return SetAside
	}
	return Keep
}
