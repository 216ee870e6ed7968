// Package verify checks that a Kafka-compatible cluster stores each record once, in order and at
// the acknowledged offset. Run is the engine of `oncemq verify`. The chaos tests, which inject
// faults of their own, use its parts: NewClient, Producer and AppendRecords.
//
//  1. A run touches only the topic that it has created, and deletes it at the end.
//  2. A record counts as lost only if it was acknowledged and its partition was read to the end.
//     The end is a marker record that is written after the load, because the high watermark of a
//     new leader can be stale.
//  3. A record that was not acknowledged may or may not be in the log.
//  4. A run that proves nothing is inconclusive. It never passes.
//  5. A run sends about MaxRecords at most, which limits its memory and the size of the topic.
//  6. Every wait for the cluster has a time limit, which only progress renews.
//
// With Options.Keys the producers race through the same idempotency keys, repeat them and are
// restarted (keys.go), and each key must be stored once.
//
// Data flow: Producer -> faultproxy, watched by wiretap -> brokers -> logReader -> history ->
// Report.
package verify
