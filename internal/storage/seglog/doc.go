// Package seglog stores the log of one Raft group in segment files: it appends, indexes, reads and
// recovers entries.
//
// A partition's log is its Raft log. An entry is either a record batch, stored byte for byte, or a
// frame, which takes a Raft index but no offset. A segment file holds a header frame and then
// entries in index order, and is named after its first index in 20 digits. Its index file has 32
// bytes per entry, is derived from the segment, and is rebuilt if the two disagree. Other files in
// the directory are ignored.
//
//	00000000000000000002.log   header frame | entry 2 | entry 3 | ... | entry 99
//	00000000000000000002.idx   record of 2  | record of 3  | ...
//	00000000000000000100.log   header frame | entry 100 | ...
//
// Storing batches as consumers receive them lets a fetch send a range of the file, and lets
// retention remove whole files. For example, if entry 2 is a new leader's empty frame and entries 3
// and 4 are batches of ten records, the batches have the offsets 0 to 9 and 10 to 19. Raft asks for
// entry 4, a consumer asks for offset 15, and the index leads both to the same bytes.
//
// # Torn or corrupt
//
// After a crash, invalid bytes may be a write that was interrupted and never acknowledged, or
// acknowledged data that has become corrupt. The first must be truncated, but truncating the
// second would lose records silently. Open therefore looks for proof that the bytes were once
// durable: a later segment, the caller's recovery point or, if the machine has not restarted, an
// index record. Suppose that the recovery point is after entry 120. An invalid entry 118 is then
// corruption, and Open fails without changing anything. Half an entry 123 at the end of the file,
// without an index record, is a torn tail, and Open truncates it.
//
// # Data path
//
// Append checks the entries, writes them from the caller's buffers with one pwritev, and publishes
// them to readers. Sync makes them durable and writes their index records. End then returns the
// recovery point, which the caller stores elsewhere and passes to Open.
//
// The large appends of a log that nobody reads go past the page cache (AllowDirect).
//
// A caller may instead make a copy of an append durable elsewhere (Stored), and sync later. After a
// crash it writes the copies back before Open (Restore), or reads through them (Overlay).
//
// Locate finds the batches in an offset range, FindTime finds a batch by timestamp, and Read copies
// and verifies batches. Sealed segments (all but the last) keep no index in memory.
//
// In normal operation only four calls remove data: DropBefore removes whole segments from the
// start, Trim.Commit a part of one, TruncateSuffix the entries that conflict with a new leader's,
// and Reset everything for a snapshot. If Open finds corruption, Inspect reports its extent, and
// BeginSegment, DiscardCorruptBefore and DiscardCorrupt reduce the log to one Run of valid entries.
//
// # Errors
//
// vfs.ErrSync means that an fsync failed (L8) or that TruncateSuffix did not complete. Any other
// error leaves the log consistent, and the call may be retried.
//
// # Repair
//
// Scrub finds corruption before a read does. Patch replaces corrupt entries with those that other
// replicas Lend. Salvage reads and lends the intact entries of a log that Open rejects.
//
// # Invariants
//
//	(L1)  Indexes from FirstIndex to LastIndex and offsets from FirstOffset to NextOffset have
//	      no gaps.
//	(L2)  Terms never decrease, and increase only at an entry of KindEmpty.
//	(L3)  A segment's header and directory entry are durable before its first entry is written.
//	(L4)  A segment is durable before the next one is started, so only the last segment can
//	      have a torn tail.
//	(L5)  Index record k describes entry first+k. It is written after that entry is synced and
//	      truncated before it. So an indexed entry was durable, and a failed fsync needs no
//	      record: what it may have lost is not indexed. The last segment's index may lag.
//	(L6)  Readers see only complete entries, which never change. A read of data removed by
//	      DropBefore, TruncateSuffix or Reset gets ErrOutOfRange; other reads are unaffected.
//	(L7)  Open never truncates valid data, and changes nothing until it has validated all that
//	      it reads.
//	(L8)  After a failed fsync nothing is written or reported durable: the unwritten pages count
//	      as clean, so another fsync would succeed without them.
//	(L9)  Segments are removed one at a time from either end, each durably before the next, so
//	      a crash leaves no gap. Only Reset removes all; its caller records that it has started.
//	(L10) Corrupt data is never deleted. Open rejects it. DiscardCorrupt, and truncation after a
//	      machine crash, make a quarantine file durable before they shorten the log. Only a
//	      single partial entry is truncated without one if the disk has no space for it. An
//	      unreadable page is corrupt data, and cannot be copied, so its whole file is kept.
//	(L11) A read that finds corruption, or cannot read, marks its segment as corrupt. The
//	      corruption mark ends only when the segment leaves the log or all of it is verified, by
//	      Open or VerifyCorrupt. SaveCorrupt carries these marks across a restart. They never
//	      keep a read from being tried, but only reads that verify checksums may serve the segment.
//	(L12) Patch writes only bytes that the log once had in the same place, and only after an
//	      intact entry or segment header has proved it (patch.go).
//	(L13) Appends stay in memory only within disk space that is reserved for them, and are written
//	      before anything else changes the file. A failure to write them counts as a failed fsync
//	      (buffer.go).
//	(L14) No roll begins a segment directly behind a keys frame, so no snapshot separates the frame
//	      from its batch. The segment may exceed its limits by that batch. Such a batch may have
//	      gaps: fewer records than offsets. Reads accept gaps anywhere, since they may start behind
//	      the frame, and the checksum covers the record count.
//	(L15) A direct write stays within reserved space. Around its entries it writes only the bytes
//	      that its first block had, and zeros. It replaces the sync only if nothing else has changed
//	      since the last one. Its failure counts as a failed fsync (direct_file.go).
//
// The appender assumes (L1) and (L2) for stored data and checks them for new entries. Open verifies
// (L1) to (L4) for everything from OpenOptions.From on. Every read verifies what it returns,
// including checksums, so corrupt data is never served, however old it is. A read that hits
// corruption in a sealed segment first rescans that segment once, since only the index may be
// wrong; the index is then rebuilt and the read retried. Only Range.Send and Range.ReadChunk
// verify no checksum: they are for recently appended batches (see Freshness and Range.MaySend).
package seglog
