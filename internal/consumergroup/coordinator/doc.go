// Package coordinator is the shell around consumer groups: it gives the groups of each partition of __consumer_offsets to the
// node that leads it, and keeps them in that partition's log.
//
// What groups do is package group's, a pure state machine. Here one goroutine owns the groups of a partition (shard.go): it
// replays the log, has the state machine carry requests out at once, appends the records that this makes, and holds the
// answers back until they are true.
//
// Invariants:
//
//  1. An answer leaves only when every record is committed that was made up to it. When an append fails, or leadership is lost, the
//     state is thrown away with all that waits, and is read from the log again.
//  2. A state writes only in the term in which it was loaded (replica.Submission.Term): between its replay and its records
//     there is nothing of another coordinator.
//  3. What is only read, and every refusal, is answered when this replica has confirmed, after the look at the state, that it leads.
//     So a committed offset never goes back, and is never said to be missing; and nobody is sent away by a coordinator of old.
//  4. The log start moves only up to records that hold all of the state, and only when all of them are committed (rewrite.go). A crash
//     before that leaves both, which are replayed to the same state.
//  5. What waits is bounded: a request in a full queue makes its connection wait, and while wayMax batches are on their way none is
//     taken from the queue. Members that wait for others are bounded by the connections, one for each.
//  6. Timeouts use monotonic time and stored times use Node.ClusterTime. Offsets expire only by a cutoff that a majority of
//     the nodes has just confirmed (expiry.go).
//  7. A commit for a deleted topic never replaces an offset of a newer topic with the same name (commit.go).
//
// The path of a request: the connection's goroutine (requests.go) → queue of the shard → group.Groups → records → one batch for
// all that came together → replica.Partition → committed → answer → the connection's goroutine.
//
// The path of a leadership: a partition becomes ready → Coordinator.look → shard.load: replay up to the high watermark → serve.
package coordinator
