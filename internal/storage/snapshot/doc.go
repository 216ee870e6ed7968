// Package snapshot encodes, reads and writes the snapshots of Raft groups.
//
// A replica builds its state, such as a partition's producer state, by applying its log. But
// retention removes old entries, and applying all others would make a start slow. So each segment
// gets a snapshot of the state just before its first entry, under the same name:
//
//	00000000000000000100.base  the state after entry 99
//	00000000000000000100.log   the entries from 100 on
//
// A snapshot holds no records. It has the index and term of its entry, the membership, the offsets
// of the log, and a body and sections that only the state machine understands. A leader sends the
// same encoding to a replica that is behind the start of its log. Package raftlog decides which
// snapshots are kept, loaded and installed.
//
// # Invariants
//
//  1. A checksum covers the whole snapshot, and AppendTo encodes nothing that Decode would reject,
//     provided that the sections fit the Schema.
//  2. Write is atomic: a crash leaves the previous file, if any, or the whole new one.
//  3. A snapshot without sections has format 1. An unknown format or
//     section is a *seglog.NewerFormatError, and never counts as corruption.
package snapshot
