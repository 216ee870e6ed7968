// Package bench is the engine of `oncemq bench`. It measures produce, consume and end-to-end
// performance of any Kafka-compatible cluster through franz-go, with acks=all.
//
// Run makes one measurement. A program that needs several on the same topic and connections calls
// Open, Session.Measure and Session.Close.
//
// Invariants:
//
//  1. At a fixed rate, the schedule alone says when a record is due, and its latency counts from
//     then. A stalled broker therefore shows in every record that was due during the stall, also in
//     those that could not be sent yet (no coordinated omission).
//  2. Every record that is due is acknowledged or counted in Result.Failures.
//  3. Throughput and CPU time cover the same window, which follows the warm-up. Latencies cover the
//     records that were due in that window, however late they are acknowledged.
//  4. Only a topic that the session named and created itself is deleted.
package bench
