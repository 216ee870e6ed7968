// Package coordination is the runtime of the consumer group coordinator and the transaction
// coordinator. The leader of each partition of an internal topic coordinates the keys that hash to
// that partition, and stores their state in its log.
//
// One goroutine per partition, the Shard, owns that state, which is a Machine. It replays the log,
// executes each request at once, appends the resulting records, and holds back responses until the
// records are committed.
//
// A request that writes nothing has no commit to prove that this node still leads. Suppose that
// node 1 is partitioned while a consumer group is at offset 100, and that node 2 takes over and
// commits offset 150. If node 1 responded to an OffsetFetch from its memory, the consumer would
// process 50 records again. So reads and rejections wait for a ReadIndex round, which node 1 cannot
// complete.
//
// Request path: Runtime.Find → Execute → shard queue → Machine → records, batched with those of
// concurrent requests → Partition.Submit → commit → response.
//
// Failover path: partition becomes ready → Runtime.startShards → Shard.load replays up to the high
// watermark → Shard.serve.
//
// Invariants:
//
//  1. A response is sent only after every record produced up to that point is committed. If an
//     append fails or leadership is lost, the state and all waiting responses are discarded, and
//     the state is reloaded from the log.
//  2. A shard writes only in the term in which it was loaded (Submission.Term), so no other
//     coordinator's records come between its replay and its own records.
//  3. A response that needs a ReadIndex round is sent only after one that started after the state
//     was read. So a deposed coordinator returns no stale state, and rejects no client.
//  4. The log start offset advances only to a complete, committed copy of the state (rewriting). A
//     crash before then leaves both copies, which replay to the same state.
//  5. A full request queue blocks the caller, and no request is dequeued while maxInFlight batches
//     are in flight.
//  6. The log holds a prefix of a shard's records: no batch is stored after one that was rejected
//     (Submission.End). So a machine may rely on the order of its records after a reload.
package coordination
