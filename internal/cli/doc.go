// Package cli is what the commands topic, produce, consume, group and producers do. It is a Kafka client like any other, on
// franz-go: it knows nothing of the broker but the protocol, and works with other brokers too. Flags and help texts are in
// cmd/oncemq.
//
// Invariants:
//
//  1. What cannot be done as asked is refused before anything is sent: a property, a format or an offset that is not
//     understood, or that the client cannot honour, is an error and never ignored.
//  2. Every line that was read as a whole ends as acknowledged, as failed or as not acknowledged, and the counts of
//     these are told at the end. Nothing is counted as acknowledged before the broker said so.
//  3. Memory is bounded for endless input and output: two buffers of input, one line of at most the largest record,
//     and what the client may buffer (buffer.memory, and bufferedRecordsMax records).
//  4. Bytes are kept: see recordtext.
//  5. A group commits a record only after it was written to stdout and, if that is a pipe, read from it.
//  6. Waiting ends: a broker that cannot be reached is an error after patience, an acknowledgement that does not come
//     one after delivery.timeout.ms, and whatever waits says on stderr for what. Only reading input, following a
//     topic and waiting for the reader of stdout have no end of their own.
//
// A line of produce takes this path: source reads a block (its own goroutine) -> recordtext.Splitter finds the lines ->
// production.send copies one, has recordtext.Input make a record of it and hands that to franz-go, which blocks when its
// buffers are full -> production.done counts the answer. A record of consume: franz-go -> consumption.take drops what was
// not asked for -> recordtext.Format -> a buffer before stdout that is flushed whenever nothing more is at hand. In a group
// the client calls consumption.resume when it was given partitions, and consumption.commit commits what progress has ready.
package cli
