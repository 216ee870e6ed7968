// Package outbox relays the rows of a PostgreSQL table to topics with idempotency keys. It is a
// client of both, and docs/design/outbox.md has the reasons for its design.
//
// A [Supervisor] runs a [Relay] for each table. A Relay polls for topics with pending rows, and runs
// two goroutines for each topic. The keeper checks the topic against the database, follows a
// promotion, holds the lease and deletes old rows. While all is well, it stores a confirmation and
// gives the worker a permit. The worker sends the rows in rounds: it reads them, commits their
// first_sent_at, sends them, and marks them.
//
// # Invariants
//
//  1. A row is sent only after its first_sent_at is durable, and only while the topic must still
//     remember a key from that time.
//  2. A row is sent only after the rows with its record key and a lower ID, as far as the same
//     snapshot has them, were acknowledged or got an outcome.
//  3. A row is written only to the cluster and the topic whose IDs are stored, and is marked only
//     while they still are.
//  4. The stored IDs change only in the transaction that makes the missing rows pending again.
//  5. A row is started only in a database that has the permit's confirmation, and is sent only if the
//     table's sequence was ahead of its rows after the row was read.
//  6. A partition's last record is replaced in the database only while the topic still has it, or by
//     a resend.
//
// None of them depends on the lease.
package outbox
