// Package raftid has the types that identify a Raft group, one of its replicas and an entry of its
// log. Every layer from the files to the commands uses them.
package raftid

// Group identifies a Raft group. The metadata group, which has ID 0, assigns IDs and never reuses
// them.
type Group uint64

// Replica identifies a replica of a Raft group: the node ID in the upper 32 bits and the replica's
// incarnation in the lower 32. It is never reused.
type Replica uint64

// Node returns the ID of the node that hosts the replica.
func (r Replica) Node() int32 { return int32(r >> 32) }

// Index is a position in a Raft log. A new Raft group's initial snapshot takes index 1, so its
// first entry is 2. 0 means none.
type Index uint64
