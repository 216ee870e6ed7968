// Package wal holds the files of a node's write-ahead log (WAL).
//
// Segments are the store. The WAL has copies of recent small appends to them, so that one sync makes
// the appends of all Raft groups durable. Package raftlog decides what is copied, when segments are
// synced and what is replayed. This package has the format (frame.go), the reuse of files (ring.go),
// their I/O (files.go), the end mark (end.go) and the reader (read.go).
//
//	wal/00000000   frame 41 | frame 42 | frame 43 | frame 4, obsolete
//	wal/00000001   frame 38 | frame 39 | frame 40
//	wal/end        43
//
// # Invariants
//
//  1. A frame starts on a new block, so writing it never touches a durable frame.
//  2. Frames have consecutive sequence numbers, and each is durable before the next is written. So
//     an invalid frame ends the WAL, unless a later frame or the end mark proves corruption.
//  3. A file is overwritten only when all its frames are below the recorded Layout.Start.
//  4. Every frame has the salt of its process. Clients never see it, so neither their data nor the
//     frames of an earlier process can pass as a frame.
//  5. A file has its full size and a durable name before Layout.Files counts it.
package wal
