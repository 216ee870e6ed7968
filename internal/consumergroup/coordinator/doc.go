// Package coordinator runs the consumer group coordinator. The leader of each partition of
// __consumer_offsets coordinates that partition's groups and stores them in its log.
//
// Packages classic, consumer and sharegroup implement the protocols as pure state machines on a
// shared store. Package coordination runs that state, one shard per partition, and its invariants
// apply.
//
// Request path: connection goroutine (requests.go) → shard queue → consumer.Groups → records →
// commit → response.
//
// Invariants:
//
//  1. Reads and rejections wait for a ReadIndex round. So a committed offset never regresses or
//     appears to be missing, and a deposed coordinator never rejects a member.
//  2. A large request or a list of all groups runs in steps, between which the shard serves others
//     (stepItems). Large assignments and regexes run beside it (runTask).
//  3. Timeouts use monotonic time and stored times use Node.ClusterTime. Offsets expire only by a
//     cutoff that the other nodes have just confirmed (askCutoff).
//  4. A commit for a deleted topic never replaces an offset of a newer topic with the same name
//     (orderByTopicID).
//  5. A shard assigns partitions only once it has confirmed its metadata after the load, so it
//     never uses older topics than its predecessor did (BeforeRequest).
//  6. A transaction stores offsets only while it is open here, or in the turn of a join's reply
//     that no marker has made void. So none follow its marker (inTransaction).
package coordinator
