// Package reorder tells a batch that has overtaken another one from a batch whose predecessor is lost.
//
// A producer has up to five batches on their way. When one is refused for a reason that passes, or lies with another node, those
// behind it are out of order. That is true, and dangerous to say: some clients give up, and librdkafka raises its epoch for all
// partitions and numbers anew what is unanswered there, which is then stored twice (confluentinc/librdkafka issue 4953). All that
// they have to do is to send the batches again in order, and after a retriable answer they do. And a batch that was
// stored by an earlier leader may be overtaken by so many that its retry is older than the window: it is recognised all the same.
//
// Invariants:
//
//  1. What is noted here never has a batch stored that package dedupe would refuse, nor answered as stored unless an applied
//     table has held it, with that offset.
//  2. It is the memory of one replica and no part of the state: a note that is lost makes the partition as it was without.
//  3. Notes are bounded in number and in time: a producer that has lost a batch, and asks again, hears of it.
//
// The path of a batch: package replica has it decided, asks here before it acts on the decision, and tells what it has refused
// for now and what it has stored. Each type is ready as its zero value, and belongs to the goroutine of its partition.
package reorder
