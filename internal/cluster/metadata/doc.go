// Package metadata is the state machine of the cluster metadata: brokers, topics, the Raft group of
// each partition, producer ID blocks, dynamic settings and deletions.
//
// Its commands are the entries of the metadata group (raft0). Every node applies the same commands
// in the same order and so has the same State. The package uses no clock, randomness, file or lock;
// the proposer puts times and random values into the command.
//
// Invariants:
//
//  1. The same commands in the same order produce the same results and byte-identical states
//     (AppendTo).
//  2. A rejected command is rejected on all nodes, and changes nothing.
//  3. Producer ID blocks increase, and each is allocated once, to one nonce of one node. With
//     ProducerIDs, no producer ID is issued twice.
//  4. Raft group IDs increase from 1, and each is allocated once. An allocated group is either a
//     partition of one topic or permanently deleted, so a node removes files only by an explicit
//     tombstone, never because a group is missing.
//  5. A View is immutable. Later commands are visible only in later Views.
//  6. Topic names and IDs are unique, and no two names differ only in '.' and '_'. No topic has the
//     ID of one of the last DeletedNamesMax deleted topics.
//  7. On request, a new topic treats producers from all earlier ID blocks as possibly expired,
//     since they may have survived a deleted topic of the same name.
//
// A node encodes a Command and proposes it. When the entry commits, each node's metadata loop calls
// Apply, publishes State.View to the request handlers, and returns the Result to the proposer. A
// node opens the Raft groups of the topics in the View and removes those for which
// View.GroupDeleted is true. AppendTo writes the metadata group's snapshot, and Parse reads it at
// startup.
package metadata
