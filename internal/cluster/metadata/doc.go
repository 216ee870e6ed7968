// Package metadata is the state machine of the cluster metadata: nodes and their disks, topics, the
// Raft group and replicas of each partition, producer ID blocks, dynamic settings and deletions.
//
// Its commands are the entries of the metadata group (raft0). Every node applies the same commands
// in the same order and so has the same State. The package uses no clock, randomness, file or lock;
// the proposer puts times and random values into the command.
//
// A node encodes a Command and proposes it. When the entry commits, each node's controller calls
// Apply, publishes State.View to the request handlers, and returns the Result to the proposer. A
// node opens the Raft groups of the topics in the View and removes those for which
// View.GroupDeleted is true. AppendTo writes the metadata group's snapshot, and Parse reads it at
// startup. The table in command.go lists all commands and says how to add one.
//
// # Moving replicas
//
// The metadata cannot change the members of another Raft group, because that group must agree on
// them in its own log. Joins, disk replacements, repairs and reassignments therefore change only
// the wanted replicas of a Placement. The group's leader changes its members to match, and reports
// them. For example, a partition moves from nodes 1, 2 and 3 to nodes 1, 2 and 4 like this:
//
//   - Reassign puts a new replica on node 4 into Wanted and raises the Revision. All four replicas
//     are now live. Node 3 keeps its files, since its vote may still be needed.
//   - The partition's leader adds the new replica, waits until it has caught up, and makes it a
//     voter in place of the one on node 3.
//   - ReportMembers records the new voters. The replica on node 3 is neither wanted nor a member,
//     so it gets its tombstone, and node 3 may delete its files.
//
// A report of an older revision is ignored, because a later revision may have made the leader add a
// member that the report does not show.
//
// Invariants:
//
//  1. The same commands in the same order produce the same results and byte-identical states
//     (AppendTo).
//  2. A rejected command is rejected on all nodes, and changes nothing.
//  3. Producer ID blocks increase, and each is allocated once, to one nonce of one node or to
//     one owner (owners.go). With ProducerIDs, no producer ID is issued twice.
//  4. Raft group IDs increase from 1, and each is allocated once. An allocated group is either a
//     partition of one topic or permanently deleted, so a node removes files only by an explicit
//     tombstone, never because a group is missing.
//  5. A View is immutable. Later commands are visible only in later Views.
//  6. Topic names and IDs are unique, and no two names differ only in '.' and '_'. No topic has the
//     ID of one of the last DeletedNamesMax deleted topics.
//  7. On request, a new topic treats producers from all earlier ID blocks as possibly expired,
//     since they may have survived a deleted topic of the same name.
//  8. At Version1, commands and snapshots have nothing that a later version adds.
//  9. A replica ID is issued once for a Raft group, and never below the admission of its node's
//     disk. It gets its tombstone only from a report of the current revision that shows it is no
//     member (moves.go).
//  10. A disk or replica is given up only if each of its Raft groups keeps a majority.
package metadata
