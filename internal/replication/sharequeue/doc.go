// Package sharequeue has the rules by which a partition's leader delivers records to share groups.
// It is pure: the partition runs it on its own goroutine, and gives it the time.
//
// A Leader has a queue for each group. A queue starts as a copy of the group's state in the log
// (package sharestate), and adds what only the leader knows: the sessions, their locks, and the
// fetches that wait. Whatever changes the copy also goes into the next frame, except that the copy
// does not count a delivery that was never sent.
//
// # The path of a record
//
// A fetch waits (Leader.Fetch) until its queue has a record and offers it a turn. The fetch then
// reads the log on its own goroutine, and reports which offsets have records (Leader.Acquire). The
// queue locks those that are still available, and raises their delivery counts in a frame. After
// that frame's commit the fetch sends the records, and their lock duration begins. A later request
// accepts them (Leader.Acknowledge), and gets its response after the commit of another frame.
//
// Turns only save work: without them, all waiting fetches would read the same batch. Acquire is
// correct at any time, so a fetch that is slow to read loses its turn and delays no other.
//
// pool.go has the available records, and limits.go says how many more may be started. turns.go, plan.go
// and acquire.go deliver them, and lastattempts.go finds members for their last attempts. locks.go takes
// records back, and delays.go keeps them until their next attempt. deadletters.go handles the records that
// have failed, and deleted.go those that are gone. coordinator.go keeps the state ID in step with the group
// coordinator, and places.go limits the number of groups.
//
// For an ordered group, scans.go learns the keys, cursors.go and hints.go find the successor of a key's
// head, and holds.go serves the operator. docs/design/ordered-queues.md has their invariants.
//
// # Invariants
//
//  1. A record has at most one lock, and only that lock's session can acknowledge it.
//  2. A delivery, an accept and a reject are committed before a client learns of them.
//  3. A lock lasts at least until its delivery is committed, and a delivery that was never sent is
//     no attempt. So a slow disk exhausts no record.
//  4. A last attempt goes only to a Reserved fetch, and is its session's only lock. It holds back no
//     other session.
//  5. A session gets records only after a call to the coordinator that began after it arrived.
//  6. A dead letter is written only after its record's failure is committed, and the record is
//     finished only after its dead letter is.
//  7. An open record that the state lists is either locked or in one part of the pool.
//  8. Nothing is written while the node's metadata, and so the group's settings, may be stale.
package sharequeue
