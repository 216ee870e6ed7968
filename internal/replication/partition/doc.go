// Package partition is the replica of one Kafka partition. It decides whether a batch is new or a
// retry, holds the response until the batch is durable, and serves reads.
//
// A producer that gets no response sends its batch again, perhaps to another node. That node must
// know whether the first copy was stored. So the partition's log is its Raft log, and the producer
// state is computed from that log alone: any replica that has a batch also recognizes its retry.
//
// Replica is the concurrent API. Behind it, stateMachine runs on the loop goroutine of package
// raftgroup, and has no clock or goroutine of its own. The rules for sequences are in package
// dedupe, and package keydedup runs the idempotency keys.
//
// # The path of a batch
//
// Replica.Submit queues a batch. The loop works in turns, and in each takes all that is queued. It
// decides on each batch (produce.go), gives the new ones their base offset and term, and proposes
// them together (propose.go). Raft replicates them while a flusher writes and fsyncs them. After
// the commit the loop applies them (apply.go), advances the high watermark and responds (acks.go).
// To follow a batch without idempotency keys or a transaction, start at decidePlain.
//
// Producers do not wait for one batch before they send the next, so the leader cannot decide by the
// committed entries alone. It keeps two states: the table, which every replica derives from the
// committed entries, and the pending state, which adds the leader's own proposals. Suppose that
// sequences 0-9 are committed and 10-19 are proposed. By the pending state, 20-29 is next, and
// another 10-19 is a retry, which waits beside its original. If the leader fails now, its pending
// state is gone. The next leader either has 10-19 in its log and answers the retry with that
// offset, or lacks it and stores the retry as new.
//
// # Everything else is a log entry too
//
// Replicas that expired producers or deleted records by their own clocks would come to disagree. So
// only the leader decides such things, and writes each decision into the log as a command.
// command.go shows how to add one. Log time is explained in logtime.go, compaction in
// compactionrules.go, idempotency keys in keys.go, reused sequences in reuse.go, transactions in
// txnjoin.go, mirrors in mirror.go, share groups in sharestate.go, and the limits on memory in
// waiters.go.
//
// # Invariants
//
//  1. The pending state decides exactly as a table that had applied the whole log, because one
//     goroutine decides, assigns offsets and proposes in one step.
//  2. A leader decides nothing until it has applied the first entry of its term, and so all that
//     earlier leaders stored.
//  3. A retry is never acknowledged before its original could be. It gets the same offset and log
//     append time, or neither if only its sequences are known to be stored.
//  4. Every replica repeats the decision when it applies a batch. On another outcome it goes
//     offline with a MismatchError, and the requests that wait for that entry or a later one fail.
//  5. The high watermark is the offset after the last applied batch. It is published before the
//     responses, so a read that starts after an acknowledgment finds the record.
//  6. Once Raft has accepted a batch, the batch and its recognized retries end in success,
//     raftgroup.ErrLeadershipLost, raftgroup.ErrStopped, ErrOriginalUnreadable or ErrCanceled,
//     never in an error that means "not stored".
//  7. A producer is never removed before its idle time has passed, nor with a batch in flight or an
//     open transaction.
//  8. The node's producer count matches the pending state after every turn, until Close.
//  9. A sequence gap that a retriable error or a failover may have caused gets a retriable error
//     for a while, and no later batch takes the place of a producer's first (package reorder).
//  10. A producer gets an error that it will not retry only when neither another leader nor a lost
//     proposal can make that error false (rejection.go).
//  11. In a replicated group, a checksum precedes each clock entry. A replica that differs keeps
//     replicating and voting, but avoids leadership until a later checksum matches.
//  12. While the node's metadata is stale, a leader rejects batches with a retriable error, expires
//     nothing, and tries to transfer its leadership.
//  13. Every submission is charged for what it keeps in memory.
//  14. Tombstone floor <= compaction mark <= compaction target <= last stable offset, and neither
//     the tombstone floor nor the target ever decreases.
//  15. A replica that has not cleaned up to the compaction mark serves no record below it.
//  16. Producer state and idempotency keys never depend on the records: snapshots and key runs keep
//     them when compaction removes a batch.
//  17. Batches are decided in call order, except that others pass a transactional batch that waits
//     for a join, and those pass a batch that waits for its keys. Every accepted batch has an
//     entry. A retry gets its response only after its retry comparison, which delays no other batch
//     unless the partition has idempotency keys.
//  18. A transaction opens only by the response to a join of the same term, and only if its marker
//     has not arrived since the call.
//  19. A batch with remembered sequences is stored or gets ErrSequenceReused only if it provably
//     differs from its original. It is stored only if all its records have idempotency keys.
//  20. From dedupe.Rules4, the digests of the batches in the producers' windows precede the entry
//     that lets their records be removed, unless a full disk has no room for them (digests.go).
package partition
