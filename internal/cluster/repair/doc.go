// Package repair finds corruption in a node's replicas, and repairs it from the other replicas.
//
// A disk may corrupt data that nothing reads for weeks, so the Scrubber reads everything back.
// Whatever finds corruption tells Faults, which tells all nodes, so that the replica leads only if
// no other can. The Repairer then patches the replica in place, with entries that it borrows from
// the Lender of each other node. If that fails, the Rebuilder asks the metadata for a new replica.
//
// Three more parts look for other faults:
//
//   - The Comparer finds replicas whose files are intact but whose state is wrong.
//   - The Verifier reads one log back on request, before a move gives up another copy of it.
//   - The Probe notices a disk that no longer writes.
//
// The parts find the files through Logs, which also has the logs that are too corrupt to open.
// They do not read through a replica's loop, so reading wakes no Raft group.
package repair
