// Package identityrules decides whether a data directory may act as a node. It is pure: its callers
// gather the evidence from the directory, the seeds and the peers, and carry out the decisions.
//
// Raft is safe only if a node never forgets a vote or an acknowledged entry, but a directory that
// was copied or restored looks intact from the inside. Suppose that nodes 1 and 2 have acknowledged
// a record, and that an operator puts yesterday's copy of node 2's directory back. Nodes 2 and 3
// could now elect a leader that lacks the record. A peer remembers how far node 2's state file had
// come, however, so node 2 asks its peers before it opens a replica, and is rejected with
// ErrRestored.
//
// A starting node passes these steps of a Machine in order. Each lets it go on, makes it wait, or
// refuses it. A refusal is final for the process, and can also come while the node runs.
//
//	Pinned      the directory belongs to the cluster that --cluster-id names
//	Configured  the flags suit the node that the directory has been so far
//	Probed      the seeds show no other cluster, and no other process with this directory
//	Listened    before an empty directory founds a cluster: no running cluster expects a node here
//	Found       before an empty directory joins a cluster: the seeds show only the wanted one
//	Polled      the peers that may remember a newer state of the directory have responded
//	Ordered     before an offline recovery takes effect: no other node has a better claim
//	Rejected    at any time: a peer or the metadata has found the directory outdated or in use
//
// Judge is the other side: what a node thinks of a process that claims to be its peer. A Fence
// adds which of two processes with the same directory counts.
//
// Invariants:
//
//  1. A verdict counts only from a process that has itself passed: this node has dialed it at an
//     address that it has for the peer, and the Fence has accepted it. So a copy of a cluster
//     cannot stop the original, except by taking the place of a paused node. Likewise, a process can
//     have its replacement fenced only if it was admitted itself, and has not been fenced or retired.
//  2. No replica opens before Polled has passed. A directory that was put back to an older state
//     thus never votes if a peer that remembers the newer state responds within PeerWait, unless
//     half of the nodes have accepted it first, or the state is recent and has that peer as Gone.
//
// Nothing tells such a directory from a restarted one while all peers that know better are down.
//
// The code that reads a directory's files reports those that are missing or contradict each other.
// Which disks a cluster is founded with or admits is agreed between nodes (package bootstrap).
package identityrules
