// Package cli implements the topic, produce, consume, group and producers commands. It is an
// ordinary Kafka client built on franz-go, so it also works with other brokers. Only the node and
// cluster commands and a change of the replication factor need OnceMQ's own API (clusterAdmin).
// Flags and help texts are in package command.
//
// Invariants:
//
//  1. Invalid input is rejected before anything is sent. A property, format or offset that is
//     unknown, or that the client cannot honor, is an error. Only a properties file, which other
//     clients share, may hold properties that are ignored. A regular input file is checked to its
//     end first; a stream can only be checked line by line.
//  2. Every complete input line ends up acknowledged, failed or unacknowledged, and the counts are
//     reported at the end. A record counts as acknowledged only after the broker's response.
//  3. Memory is limited even for endless input and output: two input buffers, one line up to the
//     maximum record size, and the producer's buffer (buffer.memory and a number of records).
//  4. Keys and values pass through unchanged, apart from the decoding of text input; see
//     ProduceOptions.Text and package recordfmt.
//  5. A group commits a record only after it was written to stdout and, if that is a pipe, read
//     from it.
//  6. Waits are limited. An unreachable broker is an error after requestTimeout, a missing
//     acknowledgment after delivery.timeout.ms, and stderr shows what the command is waiting for.
//     Only reading input, following a topic, --wait and waiting for the reader of stdout have no
//     limit.
//
// Produce: blockReader reads a block on its own goroutine, and recordfmt.Splitter finds the lines.
// produceRun.parse parses each line with recordfmt.Input. produceRun.send passes the record to
// package producer, which copies it and blocks while its buffer is full. produceRun.done counts the
// result.
//
// Consume: consumer.handleRecord drops records outside the requested range and formats the rest
// with recordfmt.Format into a buffer, which is flushed whenever no more records are waiting. In a
// group, the client calls consumer.resume for new partitions, and consumer.commit commits the
// offsets that progress has ready.
package cli
