// Package txnstate is a partition's state for transactions: which are open, and which offsets
// belong to aborted ones. It is pure, and a State depends only on the log entries applied to it.
//
// A begin frame opens a transaction, and a marker ends it. The first offset of the oldest open
// transaction is the last stable offset. An abort marker leaves a Range, by which consumers skip
// the transaction's records.
//
// Ranges are needed for as long as their records are kept, so they must not all stay in memory and
// in every snapshot. After RangesPerFrame of them, the leader writes them into the log as an
// aborted frame, and the State keeps only the offsets that the frame covers. The frame follows
// those records, so it is not deleted before them, and it is replicated and backed up like any
// entry.
//
// # Invariants
//
//  1. A producer ID has at most one open transaction.
//  2. The last stable offset never decreases.
//  3. Frames and recent ranges ascend by the offsets of their markers, and frames come first.
//  4. An Index is never modified, so any goroutine may read it.
//  5. A State without open transactions and ranges has no encoding, and the checksum 0.
package txnstate
