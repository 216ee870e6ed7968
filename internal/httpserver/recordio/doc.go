// Package recordio reads and writes records for the HTTP API, as a Kafka client of the cluster.
//
// It uses neither franz-go's consumer nor its producer. The consumer allocates whatever a broker
// sends and hides offset gaps. The producer puts the records of different callers into one batch,
// which fails as a whole, and cannot tell a duplicate.
//
// Invariants:
//
//  1. Following the cursors of successive pages yields each record of the selected partitions once,
//     and in offset order within its partition.
//  2. Fetched and decompressed batches stay within the budgets of their Store, and no HTTP client
//     can keep them from being released.
//  3. Each call of Produce sends one batch with one identity, however often it retries, and
//     succeeds only on an acknowledgment with acks=all.
//  4. A record with an idempotency key is stored only by a partition that reads this key. The
//     partition checks that as it decides on the batch.
package recordio
