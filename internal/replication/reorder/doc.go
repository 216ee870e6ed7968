// Package reorder distinguishes temporary sequence gaps from lost batches.
//
// A producer has up to five batches in flight. If one gets a retriable error or went to the
// previous leader, the later ones arrive with a gap. OUT_OF_ORDER_SEQUENCE_NUMBER would be correct
// but harmful: some clients give up, and librdkafka bumps its epoch for all partitions and
// renumbers its unacknowledged batches, which writes duplicates (confluentinc/librdkafka issue
// 4953). The leader returns a retriable error instead, and the client resends in order. The package
// also recognizes the retry of a batch that an earlier leader stored and that later batches have
// pushed out of the window.
//
// Invariants:
//
//  1. It never causes a batch to be stored that package dedupe would reject, and never acknowledges
//     a batch unless an applied table has held it at that offset.
//  2. Its data is local to one replica and not replicated. Losing an entry only brings back the
//     plain decision of package dedupe.
//  3. Entries are limited in number and lifetime, so a producer that really lost a batch eventually
//     gets the error.
//  4. While Gaps holds a producer epoch's first missing sequence, no later batch is stored ahead of
//     it. Later batches get a retriable error until the entry's deadline, then the sequence error.
//
// Package partition consults Gaps and PriorTermWindows before it acts on a decision, and reports
// the batches that it rejects and applies. Each zero value is ready for use and belongs to the
// partition's loop goroutine.
package reorder
