// Package reconciler decides what a Raft group's leader does to give the group the replicas that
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
// A round keeps no state. After a crash or a leader change, the next one follows from the Raft log
// and the metadata.
//
// LocalReplica, MayCreate and FateOf decide what each node does to follow a placement.
package reconciler
