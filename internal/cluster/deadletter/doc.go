// Package deadletter writes and reads the records of metadata.DeadLetterTopic.
//
// A dead letter is a copy of a record that has a known idempotency key and another payload. The
// leader of the record's partition builds it (send.go) and passes it to the leader of the topic's
// dead-letter partition, which commits it (receive.go). Calls between nodes share a connection with
// heartbeats, so a large batch of dead letters travels in chunks.
//
// Invariants:
//
//  1. A write succeeds only after all its dead letters are committed as with acks=all.
//  2. A repeated write stores no second dead letter within a day, or half of the retention time if
//     that is shorter: the topic has idempotency keys.
//  3. No header of a producer has the name of an added header.
//  4. A dead-letter partition that stalls takes neither all memory nor all calls from the others.
package deadletter
