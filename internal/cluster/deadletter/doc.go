// Package deadletter sets two kinds of records aside in other topics: conflicts and dead letters.
//
// A conflict is a record that has a known idempotency key and another payload. Unless its topic has
// dedup.conflict=drop, it is stored in metadata.ConflictsTopic, with a mark if it is rejected. The
// files conflicts_*.go write and read that topic.
//
// A dead letter is what is kept of a failure, a record that a share group has rejected or
// exhausted. It goes to the group's own topic (failures.go), which must qualify for that
// (failures_target.go). A large dead letter is compressed before it is sent (failures_large.go).
//
// Both travel the same way. The leader of the record's partition builds a batch and passes it to
// the leader of the destination partition (upload.go, receive.go), which commits it (commit.go).
// Calls between nodes share a connection with heartbeats, so a large batch travels in chunks.
//
// Invariants:
//
//  1. A write succeeds only after all its records are committed as with acks=all.
//  2. A repeated write stores no second record while the topic holds its idempotency key. For a
//     conflict that is a day, or half of the retention time if that is shorter. A share group's
//     topic needs dedup.by=header, and a record that is deleted in between may get a second dead
//     letter.
//  3. No header of a producer has the name of an added header.
//  4. A destination that stalls takes neither all memory nor all calls from the others.
//  5. A dead letter without its record says why. If the group wants a copy, the reason is one that
//     neither a later attempt nor a setting could change.
package deadletter
