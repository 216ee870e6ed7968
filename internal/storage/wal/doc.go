// Package wal holds the files of a node's write-ahead log (WAL), which lets many Raft groups share
// one sync.
//
// A batch is acknowledged only when it is durable, and each partition has its own segment files. A
// request with small batches for 50 partitions would thus need 50 syncs. Instead, each append is
// copied into a Record, which names its segment and its position there. The 50 records form one
// frame, which takes one write and one sync. Consumers and followers never read the WAL. After a
// crash, its records are written back to their segments.
//
// The files are filled in advance and used again, because a sync that allocates no blocks is
// faster:
//
//	wal/00000000   frame 41 | frame 42 | frame 43 | frame 4, obsolete
//	wal/00000001   frame 38 | frame 39 | frame 40
//	wal/end        43
//
// If the Layout in the state file has the start 39, a restart replays frames 39 to 43, and the
// second file is free once the start has passed 40.
//
// On a slow disk several frames are in flight, and a power loss may keep frame 45 but tear frame
// 44. Frames are acknowledged in order, so neither was, and both are ignored. To tell that from
// corruption, each frame counts those that were in flight when it began. An invalid frame 42 is
// corruption if frame 43 began alone, and the end mark proves the same for frame 43.
//
// A Ring assigns frames to files, a Window limits those in flight, a Writer writes them, and Scan
// finds them again. Package raftlog decides what is copied, when segments are synced and what is
// replayed.
//
// # Invariants
//
//  1. A frame starts on a new block, so writing it never touches a durable frame.
//  2. Frames have consecutive sequence numbers, and one is acknowledged only after all before it
//     are durable. So an invalid frame ends the WAL, unless a later frame or the end mark proves
//     that it was durable.
//  3. A file is overwritten only when all its frames are below the recorded Layout.Start.
//  4. Every frame has a salt, a random value that each process chooses. Clients never see it, so
//     neither their data nor the frames of an earlier process can pass as a frame.
//  5. A file has its full size and a durable name before Layout.Files counts it.
package wal
