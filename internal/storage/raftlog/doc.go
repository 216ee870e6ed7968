// Package raftlog turns a segment log into the Raft log of a partition or of the metadata group.
//
// It combines three things on disk: the segments (package seglog); the node's state file, which
// holds the terms, votes, recovery points and pending intents of all Raft groups; and snapshots,
// each of which holds the state just before a segment's first entry. Log implements raft.Storage on
// top of them. Flushers perform Raft's writes and then deliver its responses. In this package
// "group" always means a Raft group.
//
//	00000000000000000002.base  initial snapshot: the state after entry 1
//	00000000000000000002.log   entries 2 to 99
//	00000000000000000100.base  state after entry 99, written in the background once 99 is applied
//	00000000000000000100.log   entries from 100
//
// # Invariants
//
//  1. No response is delivered before the data it acknowledges is durable. A flush writes and syncs
//     the vote, writes the entries, syncs the segment or a copy in the WAL, and then delivers the
//     responses. The group's next flush starts after that.
//  2. A group's storage messages are executed in the order in which Raft produced them, for any
//     number of flushers.
//  3. A group's recovery point is a lower bound on what is durable: it is written only after the
//     segment's sync. Before entries are removed, a scheduled recovery point is canceled and the intent
//     lowers the stored one.
//  4. No payload is read between BeginReady and EndReady. Entries is served from a ring that holds
//     each batch header and each other entry in full, for all indexes in (applied, last].
//  5. The last term in the log does not exceed the term in the state file. Otherwise a vote was
//     lost, and the group is not opened.
//  6. A full disk (vfs.ErrDiskFull) breaks nothing. Pending data is kept and written at the same
//     position once there is space, before any other write to that group or to the state file. It
//     is not acknowledged until then.
//  7. A snapshot is durable before the segments that it replaces are removed. A corrupt or missing
//     snapshot costs time, not data: an older one and the entries after it give the same state.
//  8. Every multi-step change (truncation, snapshot install, DeleteGroups, SetAside,
//     DiscardCorrupt) syncs an intent to the state file before its first step, and is redone from
//     the start after a crash. Nothing else is written for the group until the intent is done.
//  9. Entries that are applied, recorded as committed or covered by a snapshot are never
//     overwritten.
//  10. A received snapshot is durable under a name that startup ignores before its install intent
//     is written, and the old log is untouched until then.
//  11. The first segment never starts above both the clean point and the log start offset that any
//     snapshot and the entries after it record. A log start offset that has no entry here is
//     therefore written into the snapshots before a segment is removed for it (reclaim.go).
//  12. When the commit index passes a membership entry, that is recorded after the entries and before
//     any response. At startup, all membership entries but the last count as committed (commit.go).
//  13. Replay of the WAL is idempotent, and precedes every other use of a group (wal_replay.go).
//  14. Replay never changes a byte that was written after the record. So before a log changes other
//     than by an append, and when its Writer closes, its segment is synced and a fence in the state
//     file voids its WAL records.
//  15. The start of the WAL passes a record only after its segment is synced and the recovery point
//     written. Nothing waits for space in the WAL: a flush then syncs its segment.
//  16. An acknowledged entry that is not in its segment file is in the WAL and has reserved disk
//     space. Every sync of the segment writes it first, and a failure keeps the WAL.
//  17. The compacted prefix (package prefix) belongs to the snapshots. One that is sent carries the
//     manifest if the prefix reaches it, and an install replaces snapshot, prefix and log under one
//     intent, after all files have arrived (prefix_download.go). The prefix may end above the log.
//  18. The key runs belong to the snapshots too. A snapshot is written, loaded, sent and installed only
//     with a manifest whose runs hold all keys below its KeysNeeded. The runs may end above the
//     snapshot and, after an install, above the log; but not above that of a leader that serves.
//  19. A partition gives up records by one procedure (loss.go), and does not open until that has ended.
//     It then has a snapshot at the start of its log, from which the later ones follow (rewind.go), and
//     no idempotency key of a lost record.
//
// # Data path
//
// The replica's loop takes a MsgStorageAppend from Ready and calls Log.Staged, which fills the
// ring, and Writer.Submit. A flusher writes and syncs, and passes the responses and newly started
// segments to the writer's Sink, which forwards them to the loop's mailbox. The loop applies
// committed entries from the ring and calls Log.Applied.
//
// A small flush does not sync its segment. Its bytes join the next frame of the node's write-ahead
// log (WAL), which has one sync for all groups (wal.go). The segments are synced later, by a
// checkpoint (wal_checkpoint.go). A busy group appends to a buffer in memory, which Submit does
// without a flusher (wal_buffer.go). A frame waits briefly for the groups that are about to append
// (wal_gather.go).
//
// A follower's entries may conflict with its log: Staged then truncates the ring, and the writer
// truncates the log first. A snapshot makes the writer reset the log, and the loop continues from
// it with Log.Restored.
//
// After applying the last entry before a new segment, the loop has a snapshot written in the
// background (Log.AddSnapshot). Segments below the log start offset are also removed in the
// background (Log.DropBefore).
//
// # Startup
//
// statefile.Open reads the state file, and ReplayWAL writes the WAL back to the segments. For each group,
// OpenGroup completes a pending intent, finds the newest valid snapshot, verifies the segments after
// it, and fills the ring with their entries.
// Inspect reports corruption, and DiscardCorrupt removes it. Patch repairs it from other replicas,
// and OpenReadOnly reads around it.
package raftlog
