// Package node runs one OnceMQ node: its lifecycle, the placement of its replicas, and topic
// operations.
//
// Invariants:
//
//  1. One process at a time uses a data directory (LOCK), and nothing is modified before the lock
//     is held.
//  2. Components open in this order and close in reverse: lock, identity and peer listener, state
//     file, flushers, peer connections, metadata group, partitions. The worker pool, the Raft
//     ticker and the connections run until the last replica is closed.
//  3. A Raft group's files are durable before the state file records its replica. Until the state
//     file records the removal, a recorded replica without files is corrupt.
//  4. Producer IDs come only from a block that this process got from the metadata group. No block
//     is allocated twice.
//  5. A node is ready once it has applied its own registration and every local replica is open, or
//     offline with the reason logged. A partition whose only replica is local then has a ready
//     leader. A corrupt partition or a full disk never stops the node; a corrupt state file fails
//     the start, as does a metadata group that the peers cannot patch.
//  6. A Raft group's files are removed only on the replica's tombstone in the metadata, or after the
//     topic's deletion is applied and the metadata commit index is recorded. A group or replica that
//     the metadata does not know is logged and kept.
//  7. An accepted batch is eventually written, however long the disk is full. Batches that would
//     not fit are rejected beforehand.
//  8. A node is a member only with the data directory that was last admitted for it (package
//     bootstrap, peer_roster.go). It opens no replica until package standing lets that directory act,
//     and stops if it is refused later (start_standing.go).
//  9. A Raft message reaches a replica only from the node that hosts its sender, and only if it is
//     addressed to that replica's ID.
//  10. Whatever all nodes must agree on is decided when a metadata command is applied, independently
//     of node-local state. The leader table is node-local and decides nothing.
//  11. A partition accepts writes only while the node holds its metadata lease (lease.go). A topic
//     deletion completes only when no lease predates it (metadata_barrier.go).
//  12. Records, producers and committed offsets expire only under confirmed metadata, and only by a
//     majority's clocks and every node's settings (expiry_poll.go, expiry_retention.go).
//  13. A forwarded command takes effect at most once (forward.go).
//  14. A disk never opens a replica ID from before its admission, or below the one in its state file.
//
// Topics. CreateTopic, on any node, assigns the replicas and forwards a command to the metadata
// leader (forward.go). Applying it allocates the Raft group IDs and queues the topic in every
// node's placer, which creates and opens the local replicas. CreateTopic returns when each
// partition has a ready leader. A creation interrupted by a crash resumes when the next start
// replays the metadata log. DeleteTopic also proposes a command, and returns when the placer has
// closed the local replicas. The worker pool then removes their files in batches (replica_removal.go),
// resuming after a restart.
//
// Moves. The placer also gives each partition the replica that its placement has for this node, and
// deletes or sets aside the previous one (replica_retire.go). The leader of each unsettled Raft group changes
// the members and reports them (move.go). A corrupt replica asks for a new ID (repair_rebuild.go).
//
// Leadership. Replicas report leader changes to the node (replica_host.go), which keeps them in a
// leaders.Table and sends its own to the peers (leader_gossip.go). Clients are directed by that table.
// Leadership is transferred to the preferred replica when it returns, and to other replicas before
// a shutdown (leader_balancer.go, leader_transfer.go).
//
// Raft messages. The transport passes them to peerHandler.Message (peer.go), which looks the
// replica up in the memberSet (replica_members.go). That set holds the replicas of replicated Raft groups,
// and the raftgroup.Scheduler that ticks the partitions and lets the idle ones sleep.
//
// Corruption. repair_faults.go tracks and reports corrupt replicas, and repair_scrub.go looks for more. repair.go
// patches them with what the peers lend (repair_lend.go), and has them rebuilt if that fails or if their
// producer state is wrong (repair_rebuild.go). repair_offline.go serves what is left of an only replica.
//
// Operator log. leaderlog.go logs leader, ISR and quorum changes, and metadatalog.go topic and
// config changes. They, the replicas and the transport log through a loglimit.Summarizer
// (eventlog.go).
//
// Background work. A diskspace.Monitor rejects batches below the low-water mark and retries writers
// after a full disk. maintenance.go retries failed snapshots and keeps the node's producer state
// below its limit.
//
// Replicas hold a handle for each segment and index, possibly hundreds; vfs.LimitOpenFiles keeps
// only those in use open, and a file that is unused for 10 to 20 s is closed. Inspect and
// DiscardCorrupt work on a directory that no node is using.
package node
