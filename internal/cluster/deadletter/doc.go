// Package deadletter writes two kinds of dead letters, and reads the first.
//
// A conflict is a record that has a known idempotency key and another payload. Its dead letter goes
// to metadata.DeadLetterTopic (send.go). A failure is a record that a share group has rejected or
// exhausted. Its dead letter goes to the group's own topic (failures.go), which must qualify for
// that (target.go).
//
// The leader of the record's partition builds the dead letter and passes it to the leader of the
// dead-letter partition (upload.go), which commits it (receive.go). Calls between nodes share a
// connection with heartbeats, so a large batch of dead letters travels in chunks.
//
// Invariants:
//
//  1. A write succeeds only after all its dead letters are committed as with acks=all.
//  2. A repeated write stores no second dead letter while the topic holds its idempotency key. For a
//     conflict that is a day, or half of the retention time if that is shorter. A share group's topic
//     needs dedup.by=header, and a record that is deleted in between may get a second one.
//  3. No header of a producer has the name of an added header.
//  4. A dead-letter partition that stalls takes neither all memory nor all calls from the others.
//  5. A failure's dead letter lacks the record that it should copy only if no later attempt could
//     copy it, and then says why.
package deadletter
