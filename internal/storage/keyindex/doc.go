// Package keyindex stores the idempotency keys of a partition, and finds out whether a key was seen
// before.
//
// A leader asks that for each record with such a key. There may be too many keys for memory, and
// nearly all that it asks for are new, so the index is built to answer "no" without reading the
// disk. It stores a Row for each key, with the key's fingerprint and the offset of its record.
//
// Applied rows enter a memtable, which is a hash table in memory. A flush writes memtables as a
// run: an immutable file, sorted by fingerprint, with the rows of a range of offsets. Merges
// combine neighbors of similar size, so that there are few runs to search, and drop the rows below
// the key floor. The manifest of package prefix lists the runs. After a crash, the Raft log
// supplies the rows that no run has.
//
// The tags of a run are 16 bits of each fingerprint and a directory of buckets, about 2.25 bytes a
// row. A lookup reads a row only if its tag matches. Lookups keep tags in memory while the node's
// Budget has room, and otherwise read them from the file.
//
// For example, a run has the rows of the offsets 0 to 999,999, and a memtable has the later ones. A
// new key is not in the memtable and almost never matches a tag, so 2.25 MB of tags spare it a
// read. A resend of the record at offset 500 matches a tag, and the row in the file confirms the
// whole fingerprint. Once the key floor has passed 500, the same key counts as new, even before a
// merge has dropped its row.
//
// # Errors
//
// The errors are those of package prefix. After any error the index still has all rows, and the job
// may be repeated.
//
// # Invariants
//
//  1. Each added row at or above the key floor is in a run or a memtable, unless a newer row has
//     its fingerprint. A lookup returns the newest row, and none below the key floor. Prepend lowers
//     that floor, and no row that it has replaced counts again.
//  2. A memtable stays until a run has its rows and every open Lookup began after that, so a flush
//     never hides a row from a Lookup.
//  3. A read verifies all that it uses. Corruption is an error, never a miss or a match.
//  4. The methods for the loop never touch the disk. Lookups, flushes and merges share only the
//     writing of the manifest, which lookups do not wait for.
//  5. An index keeps no file open between jobs, and no tags in memory before its first lookup.
package keyindex
