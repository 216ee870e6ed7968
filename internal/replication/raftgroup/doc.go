// Package raftgroup runs one replica of a Raft group for any StateMachine. Packages partition and
// controller are its two state machines.
//
// The etcd raft library is only the algorithm: it takes messages and ticks, and says what to store,
// send and apply. This package does those things, on a node where thousands of Raft groups share
// one disk and one link to each peer.
//
// # Turns
//
// A replica is a Core inside a Loop. The Core drives a raft.RawNode and applies committed entries.
// It has no clock, lock or goroutine, so a simulator can replay it. The Loop is the one goroutine
// that owns the Core, and all others send it work through its mailbox. In each turn it empties the
// mailbox, steps the Core, hands writes to the flushers (package raftlog) and publishes the result.
//
// The loop never waits for a write, so an entry takes several turns. In the first, Handler.Admit
// proposes it, and the loop passes it to the followers and to a flusher. The end of the flush and
// the followers' acknowledgments come back as mail. In the turn that finds the entry on a majority,
// StateMachine.Apply applies it and Handler.Publish responds. When the applied index reaches the
// end of a segment, the loop copies the state. A background job writes that snapshot, and only then
// may the segment be deleted.
//
// To add a state machine, implement StateMachine and Handler, and call NewCore, NewLoop and
// Loop.Start. The node drives the replica through Member.
//
// # What Raft leaves open
//
// Most files deal with a case that Raft handles slowly or not at all. They are named by subject:
//
//   - election: a leader whose process has exited is replaced without waiting for a timeout, and a
//     voter that may have lost entries votes by stricter rules.
//   - health: a leader that still sends heartbeats but cannot commit gives way.
//   - catchup: followers that are far behind are served outside the loop, within a shared budget,
//     by package catchup.
//   - backlog: a node whose disk falls behind drops appends instead of holding them in memory.
//   - space: a follower with a full disk stops taking batches, but still learns what it may delete.
//   - membership: replicas move between nodes in steps that keep the Raft group available.
//   - sleep: a replicated group gets a tick every 100 ms, but none while it is idle.
//   - fastpath: a Raft group of one member commits without Raft, and a busy one skips the messages
//     and turns that no response depends on.
//
// # Invariants
//
//  1. Only the loop goroutine changes the Core and the StateMachine, and others read them only in
//     Loop.Peek. Proposals are never forwarded.
//  2. A leader is ready only after it has applied the first entry of its term.
//  3. A snapshot is exactly the state after the last entry of a segment, which is never a keys
//     frame. It is written after its Prepare has succeeded.
//  4. A segment is deleted only when all of it is below the log start offset or the clean point,
//     and the next has a durable snapshot. A leader keeps it for a while if a follower needs it.
//  5. A message that no correct replica sends is dropped before Raft can panic on it. A replica in
//     doubt may have lost entries, so its vote must not elect a candidate whose log is behind that
//     of a reachable voter.
//  6. A received snapshot is validated before Raft sees it, and becomes the state once installed.
//  7. An offline replica neither ticks nor responds.
//  8. A leader resigns only while it makes no commit progress and a majority without it could.
//  9. A replica under any of the Conditions leaves leadership to a replica that accepts it.
//  10. ReadIndex succeeds only after a majority has confirmed this leader since the call.
//  11. Catch-up sends only what Raft could have sent (package catchup).
//  12. A follower with a full disk writes a new batch only if its leader cannot commit otherwise,
//     and never takes back an acknowledgment.
//  13. A leader that cannot read a committed entry for a follower stays online, as Corrupt.
//  14. A replica joins and leaves as a learner, and is promoted only when it has all records from
//     the log start offset. No voter set has two replicas of one node.
//  15. A snapshot holds the membership at its index, even if that omits the replica that stores it.
//  16. A leader changes the membership only in the term in which its target was confirmed, and
//     reports one only after it has committed a further entry.
package raftgroup
