// Package reorder distinguishes temporary sequence gaps from lost batches.
//
// A producer has up to five batches in flight. If one gets a retriable error or went to the
// previous leader, the later ones arrive with a gap. OUT_OF_ORDER_SEQUENCE_NUMBER would be correct
// but harmful: some clients give up, and librdkafka bumps its epoch for all partitions and
// renumbers its unacknowledged batches, which writes duplicates (confluentinc/librdkafka issue
// 4953). The leader returns a retriable error instead, and the client resends in order.
//
// Suppose that A, B and C are in flight, and A is rejected because too few replicas are in sync. A
// follower catches up before B arrives, and by the sequence rule B is out of order. Gaps remembers
// that A is expected again, so B and C get retriable errors too. If A has not come after
// RetryTimeout, it counts as lost, and B gets the sequence error. A new leader cannot know what was
// sent to the old one, so for some minutes it gives each gap a GracePeriod.
//
// A failover can also make a batch arrive too late: the old leader has stored A, and the client
// retries it only after later batches have pushed it out of the window of five. PriorTermWindows
// keeps the windows as earlier leaders left them, so that this retry still gets its offset.
//
// None of this can be in package dedupe, whose decisions every replica must repeat from the log. It
// depends on time and on rejected batches, which the log does not record.
//
// # Invariants
//
//  1. It never causes a batch to be stored that package dedupe would reject, and never acknowledges
//     a batch unless the committed producer state has held it at that offset.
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
