// Package keyindex stores the idempotency keys of a partition.
//
// Applied rows enter a memtable. A flush writes memtables as a run: an immutable file, sorted by
// fingerprint, with the rows of a range of offsets. Merges combine neighbors of similar size and drop
// the rows below the key floor. The manifest of package prefix lists the runs.
//
// The tags of a run are 16 bits of each fingerprint and a directory of buckets, about 2.25 bytes a
// row. A lookup reads a row only if its tag matches. Lookups keep tags in memory while the node's
// Budget has room, and otherwise read them from the file.
//
// # Invariants
//
//  1. Each added row at or above the floor is in a run or a memtable, unless a newer row has its
//     fingerprint. A lookup returns the newest row, and none below the floor.
//  2. A memtable stays until a run has its rows and every open Lookup began after that, so a flush
//     never hides a row from a Lookup.
//  3. A read verifies all that it uses. Corruption is an error, never a miss or a match.
//  4. The methods for the loop never touch the disk. Lookups, flushes and merges share only the
//     writing of the manifest, which lookups do not wait for.
//  5. An index keeps no file open between jobs, and no tags in memory before its first lookup.
//
// # Errors
//
// The errors are those of package prefix. After any error the index still has all rows, and the job
// may be repeated.
package keyindex
