// Package raftgroup runs one replica of a Raft group for any StateMachine. Packages partition and
// controller are its two state machines.
//
// A replica is a Core inside a Loop. The Core drives a raft.RawNode and applies committed entries;
// it has no clock, lock or goroutine. The Loop is the one goroutine that owns the Core. In each
// turn it empties its mailbox, steps the Core, hands writes to the flushers (package raftlog) and
// publishes the result. It never waits for the disk.
//
// To add a state machine, implement StateMachine (statemachine.go) on top of the methods of Core
// (statemachine.go), implement Handler, and call NewCore, NewLoop and Loop.Start. The node drives the
// replica through Member. Leader changes are handled in election.go, election.go and health.go.
//
// Invariants:
//
//  1. Only the loop goroutine touches the Core and the StateMachine. Proposals are never forwarded
//     to another replica.
//  2. A leader is ready only after it has applied the first entry of its term, and therefore every
//     entry of earlier leaders.
//  3. A snapshot is exactly the state after the last entry of a segment. It is copied on the loop
//     goroutine when the applied index is at that entry, and written in the background, after its
//     Prepare has made the idempotency keys durable. No segment ends with a keys frame.
//  4. A segment is deleted only when all of it is below the applied log start offset or the clean
//     point, and the next segment has a durable snapshot. A leader also keeps it while a follower
//     needs it, for at most 10 minutes and not while its disk is low (catchup_hold.go).
//  5. A peer message that no correct replica sends is dropped before Raft can panic on it
//     (validate.go). A replica that may have lost the end of its log helps to elect no candidate
//     that lacks an entry which a reachable voter has (election_doubt.go).
//  6. A snapshot from another replica is fully validated before Raft sees it, and becomes the state
//     in the turn in which the log writer has installed it (snapshots.go).
//  7. An offline replica neither ticks nor responds. The others elect a leader among themselves.
//  8. A leader resigns only while it makes no commit progress and a majority without it could:
//     their disks are much faster, or they are idle for lack of its entries (health_resign.go). It then
//     avoids leadership for a time that grows with each resignation (health_resign.go). Both only drop
//     messages and start elections, so no wrong judgment can lose a committed entry.
//  9. A replica under any of the Conditions declines leadership, and as a leader transfers it to a
//     replica that accepts it (health_conditions.go).
//  10. ReadIndex succeeds only after a majority has confirmed this leader since the call
//     (readindex.go).
//  11. For a follower that is behind, a leader reads only outside the loop, only what the node's
//     CatchUpBudget has granted, only while the follower responds, and no entry that may still be
//     in flight (catchup.go). It sends what Raft could have sent: stored entries of its own log, or
//     its oldest snapshot, in the term in which it read them.
//  12. A follower with a full disk writes a new batch only if its leader cannot commit otherwise,
//     and the leader then accepts no more. It never takes back an acknowledgment: it refuses
//     entries before Raft sees them, and deletes only applied segments that a durable snapshot
//     replaces and that lie below a log start offset that its leader has applied (space.go).
//  13. A leader that cannot read a committed entry for a follower stays online, under the condition
//     Corrupt (catchup.go).
//  14. A replica joins and leaves as a learner, and voters change only through an explicit joint
//     configuration (membership_plan.go). A learner is promoted only when it has all records from the log
//     start offset, and no voter set has two replicas of one node. Only the voters that stay count for
//     min.insync.replicas.
//  15. A snapshot holds the membership at its index, even if that omits the replica that stores it
//     (membership.go). A replica answers requests from replicas that it does not know, and
//     learns a commit from pre-votes if there is no leader to tell it (membership.go).
//  16. A leader changes the membership only in the term in which its target was confirmed, and
//     reports one only after it has committed a further entry (membership_reconcile.go).
//  17. Raft sees a snapshot with a compacted prefix or key runs only after all its files are verified
//     and durable here. The leader keeps those files, and the log after the snapshot, until the
//     follower has caught up or 10 minutes pass without progress (catchup_files.go).
//
// A group of one member never ticks. It campaigns once at startup, and from then on commits without
// Raft what its own disk has (fastpath_solo.go).
//
// A replicated group gets a tick from the node every 100 ms. Besides Raft's timeouts, its voters
// campaign one after another when the leader's process has exited or a vote was split, and of two
// overlapping pre-votes only one goes on (election.go). An idle group sleeps and gets no ticks
// (sleep.go), while the node's Scheduler watches its peers (sleep_scheduler.go). A busy group saves
// messages (fastpath_latecommit.go) and turns (wakeFilter.go) that no response depends on.
//
// The path of a segment: a flusher creates it, and the loop learns its first index before any of
// its entries can be applied. When the applied index reaches the boundary, the loop takes a
// snapshot. A background job encodes and writes it, and then the previous segment may be deleted.
package raftgroup
