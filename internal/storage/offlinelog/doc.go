// Package offlinelog inspects and repairs the log of a Raft group that is not open. In this package
// "group" always means a Raft group.
//
// Inspect reports corruption and what its removal would cost, OpenReadOnly reads around it, and
// DiscardCorrupt gives up the records that it has destroyed. Settle and PatchKeyRuns repair what is
// derived from the entries, and AppendBatches and RaiseWatermarks add to the log of an only
// replica.
//
// This package decides what changes, and in which order. It reaches the group through
// raftlog.Closed, which has the steps that raftlog.OpenGroup shares or must finish after a crash.
// The state of a partition is opaque here, and comes in through LossRules and TransactionTracker.
//
// # Invariants
//
//  1. Inspect agrees with raftlog.OpenGroup, and changes nothing.
//  2. A partition gives up records by one procedure (loss.go), and does not open until that has
//     ended. It then has a snapshot at the start of its log, from which the later ones follow
//     (rewind.go), and no idempotency key of a lost record.
package offlinelog
