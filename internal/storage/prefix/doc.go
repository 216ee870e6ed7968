// Package prefix stores the compacted prefix of a partition: the batches below its clean point that
// survived compaction. It also stores the partition's key runs, whose content is opaque here.
//
// Compaction removes records from the middle of a partition, but a Raft log must have no gaps, and
// its entries must be the same on all replicas. So the segments are never compacted. The cleaner
// copies the surviving records here, and the segments below the clean point can then be dropped
// whole. Suppose that the offsets 0 to 3 have the keys a, b, a and b, and that the clean point is
// 3. The prefix then holds the offsets 1 and 2. A consumer reads these, and goes on with offset 3
// in the Raft log.
//
// The batches are in immutable files, each named after its first offset and its SHA-256. A manifest
// lists the files. They share the directory of the partition's Raft log, and have no Raft indexes.
// A partition that was never compacted and never had idempotency keys has no manifest.
//
//	00000000000000000000-8f0c...e1.prefix   header | block | block | ... | index | trailer
//	00000000000000052114-1b77...09.prefix
//	00...00-00...65536-c2d4...7a.keys       a key run, named after its offsets and its SHA-256
//	prefix.manifest                         the list of these files; see Manifest
//
// A change writes new files and then replaces the manifest, so a crash leaves either the old prefix
// or the new one. Gaps in the offsets are normal here, so a lost file would look like compaction.
// The manifest prevents that for the files, and its generation in the state file does so for the
// manifest itself. Without the manifest, a replaced file could pass for a current one (replaced.go).
//
// # Errors
//
// Corruption is a *seglog.CorruptionError, and a file of a newer version a *seglog.FormatError.
// After a failed fsync, every change fails with vfs.ErrSync. After any other error, such as a
// full disk (vfs.IsDiskFull), readers see no change and the operation may be retried.
//
// # Use
//
// At startup the owner finishes a pending install with PromoteReceived, and calls Open and
// Store.Recover. The cleaner changes files through a Pass, and retention calls Store.Trim. The key
// index changes its runs through Keys. A snapshot's sender reads files through a Pin, and its
// recipient writes them through a Receiver. A Salvage inspects, reads and repairs a prefix that is
// not open.
//
// # Invariants
//
//  1. A manifest's files are in offset order, do not overlap, and end above its start and at or
//     below its clean point. The same holds for its key runs and KeysEnd. Prefix and key runs
//     change independently, and only Manifest.Compacted tells whether there is a prefix.
//  2. A change makes its new files durable, replaces the manifest, and records the manifest's
//     generation elsewhere. Only then do readers see it, and are replaced files removed.
//  3. A missing file, a bad block, and a manifest that is missing or older than the recorded
//     generation are corruption. They never appear as a gap in the offsets.
//  4. A read of batches verifies all that it returns. The manifest has the CRC of each file's
//     index, and the index has the CRC of each block, which also covers the base offsets and terms.
//     The reader of a key run verifies it, and reports corruption with Run.Corruptf.
//  5. A file is removed only when no manifest that may be on disk lists it, and no Pin, Pass, Run
//     or Receiver holds it.
//  6. Readers never wait for a write or a sync. They keep no file open and cache nothing, so an
//     idle prefix costs only its manifest in memory.
//  7. A Pass or Keys cannot publish after an install or a cut that began after it did.
package prefix
