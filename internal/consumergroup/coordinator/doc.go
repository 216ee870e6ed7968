// Package coordinator runs the consumer group coordinator. The leader of each partition of
// __consumer_offsets coordinates that partition's groups and stores them in its log.
//
// Packages classic and consumer implement the two protocols as pure state machines on a shared
// store. Here one goroutine per partition, the shard, owns that state. It replays the log, executes
// each request at once, appends the resulting records, and holds back responses until the records
// are committed.
//
// A request that writes nothing has no commit to prove that this node still leads. Suppose that
// node 1 is partitioned while a consumer group is at offset 100, and that node 2 takes over and
// commits offset 150. If node 1 responded to an OffsetFetch from its memory, the consumer would
// process 50 records again. So reads and rejections wait for a ReadIndex round, which node 1 cannot
// complete.
//
// Request path: connection goroutine (requests.go) → shard queue → consumer.Groups → records,
// batched with those of concurrent requests → Partition.Submit → commit → response.
//
// Failover path: partition becomes ready → Coordinator.startShards → shard.load replays up to the
// high watermark → shard.serve.
//
// Invariants:
//
//  1. A response is sent only after every record produced up to that point is committed. If an
//     append fails or leadership is lost, the state and all waiting responses are discarded, and
//     the state is reloaded from the log.
//  2. A shard writes only in the term in which it was loaded (Submission.Term), so no other
//     coordinator's records come between its replay and its own records.
//  3. Reads and rejections are sent only after a ReadIndex round that started after the state was
//     read. So a committed offset never regresses or appears to be missing, and a deposed
//     coordinator never rejects a member.
//  4. The log start offset advances only to a complete, committed copy of the state (rewriting). A
//     crash before then leaves both copies, which replay to the same state.
//  5. Queues are bounded. A full request queue blocks the connection, and no request is dequeued
//     while maxInFlight batches are in flight. A large request runs in steps, between which the
//     shard serves others (stepItems). Large assignments and regexes run beside it (runTask).
//  6. Timeouts use monotonic time and stored times use Node.ClusterTime. Offsets expire only by a
//     cutoff that the other nodes have just confirmed (expiring).
//  7. A commit for a deleted topic never replaces an offset of a newer topic with the same name
//     (orderByTopicID).
//  8. A shard assigns partitions only once it has confirmed its metadata after the load, so it never
//     uses older topics than its predecessor did (refreshInputs).
package coordinator
