// Package backup downloads a running cluster into a directory, and restores that directory as a new
// cluster of one node.
//
// A backup has the metadata and, for each partition, the committed entries of its Raft log with the
// snapshots at which its segments start. Of a compacted partition it has the files of one replica's
// prefix, and the log from there on. With idempotency keys it has one replica's key runs. The
// manifest lists the files with their sizes and checksums. docs/design/formats.md describes them.
//
// The cluster keeps running, so each partition is downloaded at another moment, and the order
// matters. Suppose that a topic were downloaded up to offset 100, and __consumer_offsets later,
// when a consumer group had reached 120. The backup would have a commit for 20 records that it
// lacks, and Restore would have to lower it to keep the group from skipping 20 new ones. In the
// opposite order the group only reads some records again. For a similar reason the metadata comes
// last: a restored cluster must not issue a producer ID that the downloaded logs already contain.
//
// Invariants:
//
//  1. A run changes no byte that the manifest lists. It appends to files and creates new ones,
//     makes them durable, and then replaces the manifest atomically. Only then does it remove
//     files. The exception is a corrupt file, which it replaces atomically with the listed content.
//  2. __consumer_offsets is downloaded before the other partitions, so that a consumer group's
//     offset is not ahead of the records. __dedup_conflicts follows them, so that it has every
//     conflict that they have dropped. The metadata is downloaded last, so that it covers every
//     producer ID.
//  3. A run drops records from the backup only if the cluster has moved the log start offset past
//     them or compacted them away. It keeps a deleted topic until Prune removes it (deleted.go), and
//     fails if the cluster has lost records in any other way. Without a manifest it removes only
//     the files of an interrupted first run.
//  4. A restored directory gets its state file last, atomically, after all data was verified and is
//     durable. No broker starts on Raft groups without a state file.
//  5. A prefix is replaced as a whole, and the downloaded log continues it without an offset gap up
//     to the last entry that its cleaner had applied. So no tombstone is missed for a value that
//     stays.
//  6. The key runs are replaced as a whole. They were pinned after every downloaded snapshot that
//     needs them, and reach as far as it needs. A restore removes the keys of all records that it
//     leaves out, so that their resends are stored.
//  7. Every transaction is committed in all of its downloaded partitions or in none, unless the
//     manifest says otherwise (cut.go).
//  8. A restore replaces the state IDs of all share groups, so that they resume from positions that
//     are older than all downloaded records, and not from the later state of their partitions
//     (shares.go).
//  9. A restore brings a deleted topic back only on request, and lists those that it leaves out.
package backup
