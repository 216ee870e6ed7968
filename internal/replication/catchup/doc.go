// Package catchup sends stored entries and snapshots to the followers that are far behind.
//
// Raft would read for them on the loop goroutine, whenever it probes and whether or not the message
// can be sent. So package raftgroup gives it nothing for such a follower, and a Sender sends the
// same messages itself, in rounds that a Budget grants and a background job reads. Raft sees only
// the responses, and takes over when a round has reached the end of the log.
//
// Suppose that a node returns after an hour, behind in 1,000 partitions that this node leads. Raft
// alone would read a window of 32 MiB for each of them at once. With the budget, eight rounds of
// 4 MiB are under way to that node at a time, and the partitions whose writes wait for it go first.
// Nothing is read for a follower that does not respond, and no entry is read again while it may be
// in flight.
//
// A leader also keeps obsolete segments for such followers (hold.go), and limits the rate of its
// learners (throttle.go). A snapshot with files goes to the follower's Receiver first (files.go).
//
// Sender and Receiver belong to their replica's loop goroutine, and see that replica only through
// Leader and Recipient. Their tests with whole Raft groups are in package raftgroup.
//
// # Invariants
//
//  1. A Sender sends only what Raft could have sent: stored entries of the leader's log, or its
//     oldest snapshot, in the term in which it read them.
//  2. Raft sees a snapshot with a compacted prefix or key runs only after all its files are
//     verified and durable here.
package catchup
