// Package keydedup deduplicates the records of one partition replica by their idempotency keys. It
// runs the rules of packages keyrules and keyround on the fingerprints in package keyindex.
//
// Sequences recognize a retry only from the same producer instance. An idempotency key also
// recognizes a record that an application sends again after its own restart. A partition can have
// more keys than fit in memory, so their fingerprints pass through three places: the leader's head
// while their batch is unapplied, a memtable on every replica after the commit, and a key run once
// a job has written that memtable. Clock entries and evictions later raise the key floor past them,
// and a merge deletes them.
//
// Only the leader looks keys up, and only for a batch that the sequence rule would append. It drops
// a record if an earlier record of its log, at or above the key floor, has the same fingerprint
// (decide.go). Suppose that key A is stored:
//
//   - A batch with A and B is rewritten without A, and proposed behind a keys frame that lists B.
//     Every replica takes B from that frame, if the batch is the next entry (apply.go).
//   - A batch with only A becomes a duplicates frame, which advances the producer's sequence. It
//     follows the original in the log, so its response cannot precede the original's commit.
//
// With dedup.scope=topic, the leader also asks the other partitions about the keys that it lacks
// (ask.go), and they ask it (reply.go).
//
// A State belongs to the loop goroutine of its replica. Package partition queues batches in it, and
// passes it the entries that it proposes and applies. The State knows nothing of sequences,
// responses or proposals, and asks for those through Partition. Its tests need a whole replica, and
// so are in package partition.
//
// # Invariants
//
//  1. The key state depends on the log alone. The head is discarded together with the pending state.
//  2. Only the first batch of the queue is decided, and its decision starts over after each job.
//  3. A snapshot is written only after durable runs hold the keys before it.
//  4. A replica that finds a corrupt run goes offline.
//  5. While flushes are behind, a leader holds its queue, or rejects new keys if they fail. A
//     follower refuses batches after maxOverflowKeys more.
package keydedup
