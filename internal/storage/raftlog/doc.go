// Package raftlog is the disk of Raft: it stores the log of a partition or of the metadata group,
// and tells Raft when a write is durable. In this package "group" always means a Raft group.
//
// A Log implements raft.Storage with the group's entries (package seglog), its snapshots (package
// snapshot), its compacted records (package prefix), and its term and vote, which are in a file
// that all groups of the node share (package statefile). Each of those packages keeps its own files
// intact. This package orders the writes between them, so that they agree after any crash.
//
// # Writing
//
// A group's loop must not wait for the disk, so a fixed pool of Flushers writes for all groups.
// Suppose that Raft asks a follower to store entry 90 and then to acknowledge it:
//
//   - The loop calls Log.Staged. That keeps what is needed to apply the entry in memory, in the
//     ring. The loop then passes Raft's message to Writer.Submit, and goes on.
//   - A flusher takes all messages that the Writer has by then. It records a new vote, appends the
//     entries and makes them durable. This is one flush.
//   - The flusher hands Raft's responses to the Writer's Sink. Only now can the leader learn that
//     the follower has entry 90.
//   - Once the entry is committed, the loop applies it from the ring and calls Log.Applied.
//
// A large flush syncs its segment. For a thousand groups with one small batch each, that would take
// a thousand syncs. So a small flush puts a copy of its bytes into the next frame of the node's
// write-ahead log (WAL), which has one sync for all groups (wal_frame.go). The group's next small
// flush need not wait for that frame (wal_flush.go). A checkpoint syncs the segments later
// (wal_checkpoint.go). A busy group even appends to a buffer in memory, which Submit does without a
// flusher (wal_buffer.go).
//
// # Removing
//
// After applying the last entry before a new segment, the loop has a snapshot written in the
// background (Log.AddSnapshot). Retention can then remove the earlier segments (Log.DropBefore).
// Log.Trim removes a part of a segment, and Flushers.EraseWAL the copies in the WAL.
//
// A follower truncates entries that conflict with its leader's, and replaces its whole log when it
// receives a snapshot (Log.Restored). Such a change takes several file operations, so it is
// announced by a statefile.Intent, and finished after a crash.
//
// # Starting and repairing
//
// After statefile.Open, ReplayWAL writes the WAL back to the segments. For each group, OpenGroup
// then completes a pending intent, finds the newest valid snapshot, verifies the segments after it,
// and fills the ring with their entries.
//
// Patch repairs corruption from other replicas. Package offlinelog inspects a group that is not
// open, and gives up the records that corruption has destroyed. It works through Closed.
//
// # Invariants
//
//  1. No response is delivered before the data it acknowledges is durable. A flush writes and syncs
//     the vote, writes the entries, syncs the segment or a copy in the WAL, and then delivers the
//     responses, after those of the group's earlier flushes. Only flushes through the WAL overlap.
//     Each flush first checks that it has written all of its messages (flush_messages.go).
//  2. A group's storage messages are executed in the order in which Raft produced them, for any
//     number of flushers.
//  3. A group's recovery point is a lower bound on what is durable: it is written only after the
//     segment's sync. Before entries are removed, a scheduled recovery point is canceled and the
//     intent lowers the stored one.
//  4. No payload is read between BeginReady and EndReady. Entries is served from a ring that holds
//     the header of each batch, and all of each marker and other entry, for all indexes in
//     (applied, last].
//  5. The last term in the log does not exceed the term in the state file. Otherwise a vote was
//     lost, and the group is not opened.
//  6. A full disk (vfs.ErrDiskFull) breaks nothing. Pending data is kept and written at the same
//     position once there is space, before any other write to that group or to the state file. It
//     is not acknowledged until then.
//  7. A snapshot is durable before the segments that it replaces are removed. A corrupt or missing
//     snapshot costs time, not data: an older one and the entries after it give the same state.
//  8. Every multi-step change (truncation, snapshot install, DeleteGroups, SetAside,
//     ForceSoleVoter, Closed.BeginDiscard) syncs an intent to the state file before its first step,
//     and is redone from the start after a crash. Nothing else is written for the group until the
//     intent is done.
//  9. Entries that are applied, recorded as committed or covered by a snapshot are never
//     overwritten.
//  10. A received snapshot is durable under a name that startup ignores before its install intent
//     is written, and the old log is untouched until then.
//  11. The first segment starts at or below the clean point or the log start offset, whichever
//     snapshot a start recovers that offset from. A log start offset that has no entry here is
//     therefore written into the snapshots before a segment is removed for it (reclaim.go).
//  12. When the commit index passes a membership entry, that is recorded after the entries and
//     before any response. At startup, all membership entries but the last count as committed
//     (commit.go).
//  13. Replay of the WAL is idempotent, and precedes every other use of a group (wal_replay.go).
//  14. Replay never changes a byte that was written after the record. So before a log changes other
//     than by an append, and when its Writer closes, its segment is synced and the state
//     file voids its WAL records.
//  15. The start of the WAL passes a record only after its segment is synced and the recovery point
//     written. Nothing waits for space in the WAL: a flush then syncs its segment.
//  16. An acknowledged entry that is not in its segment file is in the WAL and has reserved disk
//     space. Every sync of the segment writes it first, and a failure keeps the WAL.
//  17. The compacted prefix (package prefix) belongs to the snapshots. One that is sent carries the
//     manifest if the prefix reaches it, and an install replaces snapshot, prefix and log under one
//     intent, after all files have arrived (prefix_download.go). The prefix may end above the log.
//  18. The key runs belong to the snapshots too. A snapshot is written, loaded, sent and installed
//     only with a manifest whose runs hold all keys below its KeysNeeded. The runs may end above
//     the snapshot and, after an install, above the log. On a leader that serves clients, they
//     never end above the log.
//  19. A partition does not open while it gives up records (lossfile.go).
package raftlog
