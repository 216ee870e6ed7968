// Package dedupe implements the broker side of the idempotent producer (KIP-98). It decides whether
// a batch is new, a duplicate, fenced or out of order. The package is pure: it uses no files,
// clocks, locks or logging, and no result depends on randomness.
//
// # Rules
//
// Each partition has a [Table] of producer state: for each producer ID, the epoch and the last five
// stored batches (the window). [Table.Decide] applies the first rule that matches:
//
//  1. Same epoch, and the first and last sequence match a batch in the window: Duplicate, with the
//     original offsets.
//  2. Older epoch: Fenced.
//  3. Newer epoch: Append if the batch starts at sequence 0, else OutOfOrder.
//  4. The batch starts at the next expected sequence: Append.
//  5. Unknown producer: Append if the batch starts at 0 or the producer's state may have expired,
//     else OutOfOrder.
//  6. From [Rules2]: the batch is older than the window, and lies wholly between the start of the
//     producer's run and its first write under its newest leader: Duplicate, without offsets.
//  7. Anything else: OutOfOrder.
//
// A batch without a producer ID is always appended. Sequences wrap from 2147483647 to 0, possibly
// within a batch. Rule 1 compares both ends because a batch that shares only its first sequence
// with a stored one may contain new records; acknowledging it as a duplicate would lose them.
// Equal sequences do not prove equal records either, so package partition compares those.
//
// # Dropped batches
//
// If all records of a new batch have known idempotency keys (package keyrules), the batch is
// dropped. It enters the window like a stored one, with a response in place of offsets. A batch
// that loses only some records keeps its offsets and sequences, and is an ordinary batch here.
//
// # Digests
//
// From [Rules4], a batch in a window can have a [Digest], with which package partition compares a
// retry once the batch's records are removed. No decision of this package depends on it.
//
// # Runs
//
// A client limits its batches in flight per connection. While five wait for a deposed leader, it
// can store any number at the next one, which pushes the five out of the window. A run is the
// sequences that a producer has stored since its epoch began or its state last expired. A run has
// no gaps, so every sequence in it is stored, although its offset is forgotten. Rule 6 says so only
// for sequences from before a leader change, because nothing else lets a client outrun the window.
//
// # Expiry watermarks
//
// A producer whose state has expired or been evicted may resume at any sequence. A new producer
// must start at 0, or the loss of its first batch would go undetected. Expiry watermarks tell the
// two apart.
//
// A producer ID consists of a producer ID block (upper 32 bits) and a counter (lower 32 bits).
// Counters increase within a block, so one watermark per block, the highest expired counter, covers
// all its expired IDs. Blocks increase too, so beyond maxWatermarks the lowest ones merge into a
// producer ID floor, below which every ID counts as possibly expired.
//
// # Invariants
//
// [Table.Check] verifies, and [Parse] requires, the following, where n is the number of batches in
// a producer's window:
//
//	(D1) 1 <= n <= 5, id >= 0, epoch >= 0
//	(D2) batch i+1 starts at the sequence after batch i; no batch spans all 2^31 sequences
//	(D3) 0 <= base offset <= batch.MaxBaseOffset; batch i+1 starts after batch i's last offset,
//	     or at that offset if it is dropped; a batch dropped before offset 0 has the base offset -1
//	(D4) if n < 5 and no watermark covers the ID, the window starts at sequence 0
//	(D5) -1 <= producer's clock <= table's clock
//	(D6) at most maxWatermarks watermarks, with blocks ascending and >= floor
//	(D7) a run is zero, or covers the window and has 1 <= recent <= length <= runMax
//
// A proposal is pending from when Raft accepts it until it is applied. For a [PendingState]:
//
//	(H1) it decides batches and counts producers like a Table that has applied the whole log
//	(H2) it holds copies of exactly the producers named by pending proposals, and its own
//	     watermarks exactly while an expiry is pending
//	(H3) a producer with a pending proposal is never expired
//
// # Data flow
//
// The leader decides on a PendingState: the applied Table plus its own pending proposals. It picks
// producers to expire with [PendingState.Idle] and proposes them in a log entry, which takes effect
// on the PendingState at once ([PendingState.Expire]).
//
// Every replica applies committed entries to its Table: batches with [Table.Record] or
// [Table.RecordDuplicates], clock entries with [Table.SetClock], rules entries with
// [Table.SetRules], leader change entries with [Table.SetLeaderStart], expire and evict entries
// with [Table.Expire], digests entries with [Table.KeepDigests]. The leader then calls
// [PendingState.Applied], [PendingState.ExpireApplied] or [PendingState.DigestsApplied]. A Table
// depends only on these entries, so equal logs give equal tables, and [Table.AppendTo] encodes equal
// tables as equal bytes.
//
// A snapshot is encoded from a [Table.Clone] on another goroutine. DescribeProducers copies the
// table incrementally with [Table.AppendProducerStates], so that produce requests run in between.
package dedupe
