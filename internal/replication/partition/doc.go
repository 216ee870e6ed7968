// Package partition is the replica of one Kafka partition: a raftgroup.StateMachine that
// deduplicates produce requests, holds their responses until the batches are durable, and serves
// reads.
//
// Replica (replica.go, read.go, maintenance.go, clean.go, producerscan.go) is the concurrent API.
// Behind it, stateMachine runs on the Raft group's loop goroutine and has no clock or goroutine of
// its own. produce.go decides on batches and proposes them, apply.go applies committed entries,
// acks.go handles acknowledgments and leader changes, and compaction.go the compact entry. For
// idempotency keys, keys.go holds the state, keyqueue.go the order of batches and their jobs,
// keydecide.go the leader's decision, keyapply.go the entries, and keys.go flushes and merges.
//
// Invariants:
//
//  1. The pending state decides exactly as a table that had applied the whole log: it is the
//     applied table plus this leader's proposals in log order. Nothing can append in between,
//     because one goroutine decides, assigns offsets and proposes in one step, and proposals are
//     never forwarded.
//  2. A leader serves only after it has applied the first entry of its term, so the table holds all
//     that earlier leaders stored. Until then it decides nothing and returns retriable errors.
//  3. A batch and its retries wait in the same place. With acks=all they wait until the original is
//     applied and fsynced on min.insync.replicas replicas; with acks=1, until the leader has
//     fsynced it. A retry is never acknowledged before its original could be, and gets the same
//     offset and log append time, or neither if only its sequences are known to be stored.
//  4. Every replica repeats the decision when it applies a batch. A different outcome means that
//     the log contradicts the deduplication rules: the partition goes offline with a MismatchError
//     and acknowledges nothing that was not already certain.
//  5. The high watermark is the offset after the last applied batch. It is published before the
//     responses that depend on it, so a read that starts after a response finds the record.
//  6. Once Raft has accepted a batch, the batch and its recognized retries end in success,
//     raftgroup.ErrLeadershipLost, raftgroup.ErrStopped or ErrCanceled, never in an error that
//     means "not stored". A leader that steps down keeps its waiters: they succeed if it applies
//     the entry with that index and term, and get ErrLeadershipLost if another entry replaces it.
//  7. Only the leader expires or evicts producers and advances the log start offset, and only
//     through log entries. A producer is never removed before its configured idle time has passed
//     since its last batch, nor while it has a batch in flight.
//  8. From Open until Close returns, the node's producer count matches the pending state after
//     every turn.
//  9. If the first batch of a possibly expired producer gets a retriable error or is truncated, no
//     later batch is accepted in its place, for some minutes and as far as this leader remembers.
//     For some seconds, the batches after any such batch get retriable errors too, so that the
//     producer resends all of them in order. So does a batch that may have overtaken one sent to an
//     earlier leader. A batch that an earlier leader stored is recognized even if it has left the
//     window (package reorder, and rules.go).
//  10. A fatal error is returned only after every entry that the decision depends on is applied and,
//     in a replicated group, a majority has confirmed this leader after the decision
//     (rejection.go). A partitioned leader, or one deposed before that, returns only retriable
//     errors.
//  11. In a replicated group, a checksum of the leader's table and key state precedes each clock
//     entry. A replica that differs logs an error and keeps replicating and voting, but leads only
//     if no other replica does, until a later checksum matches (checksum.go).
//  12. While the node's metadata is stale (Host.MetadataStale), a leader rejects batches with a
//     retriable error, expires nothing, and transfers leadership to a replica that accepts it.
//  13. Every submission is charged, to the mailbox or to its claim, for what it keeps in memory: its
//     batch until that is applied, truncated or found to need no entry, and its overhead while a
//     response or an entry is left. Cancel ends the response, never the entry, so Raft's copies stay
//     bounded while nothing commits (waiters.go).
//  14. Only the leader decides what is compacted, and only through compact entries, in which floor <=
//     mark <= target <= high watermark. Floor and target never decrease. Every replica cleans its
//     own prefix up to the applied target and drops the tombstones below the applied floor. It
//     stops at the mark while its metadata is stale or its own settings do not allow more
//     (compactionrules.go, clean.go).
//  15. A replica that has not cleaned up to the mark serves no record below it, and the floor rises
//     to a mark only after delete.retention.ms of log time, plus the time for which a replica may
//     serve without knowing the mark. A consumer that reaches the log end within
//     delete.retention.ms of its start therefore gets the tombstone of every deleted key whose value
//     it got. A new leader lowers the mark to its clean point, but never below the floor.
//  16. Producer state never depends on the records: snapshots keep it when compaction removes a
//     producer's batches. The same holds for idempotency keys.
//  17. Only a batch that the sequence rule would append is checked for idempotency keys. A record is
//     dropped only if its fingerprint is that of an earlier record of the leader's log, at or above
//     the key floor of that log position. The keys of unapplied batches are in the head, which is
//     discarded together with the pending state.
//  18. Batches are decided in call order, whatever jobs they wait for. A job decides nothing: the
//     decision starts over after it, and uses its result only if the scheme or the duplicates are
//     still the same. Undecided batches get a retriable error at a step-down, a dropped proposal or,
//     unless they are retries of stored ones, a failed lookup.
//  19. Every accepted batch has an entry, also one that had only duplicates. That entry follows the
//     originals, so invariants 3 and 6 cover them.
//  20. The key state depends on the log alone. A keys frame counts only if its batch is the next
//     entry, and a snapshot is written only after durable runs hold the keys before it. A replica
//     that finds a corrupt run goes offline.
//  21. While flushes are behind, a leader holds its queue, or rejects new keys if they fail. A
//     follower refuses batches after maxOverflowKeys more.
//
// The path of a batch: Submit queues it in call order. The loop decides on it against the pending
// state, assigns its base offset and term, and proposes all waiting batches together. Raft
// replicates them while a flusher writes and fsyncs them. On commit the loop applies them to the
// table, advances the high watermark and responds.
//
// The path of an idempotency key: the connection or a job computes its fingerprint, and a round looks
// it up in the runs. The loop adds the memtables and the head, and proposes a keys frame with the
// batch. On commit every replica adds the key to a memtable, which a job later writes as a run.
// Clock entries and evictions raise the key floor past it, and a merge deletes it.
//
// The path of a tombstone: the leader raises the target past it, and each replica's next pass moves
// it into the compacted prefix and drops the key's older values. The leader sets the mark to its
// clean point, and later raises the floor to the mark. The next pass drops the tombstone.
//
// Producer idle times use log time. A clock entry precedes a batch whenever the latest one is an
// interval old, and a producer's time is that of the clock entry before its last batch. Between
// clock entries the leader adds monotonic time, counted from when it started serving. Log time
// therefore stops while there is no leader, and falls back to the latest clock entry on failover.
// Idle times can be too short, or too long by at most one interval, which every check allows for.
package partition
