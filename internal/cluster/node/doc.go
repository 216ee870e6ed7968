// Package node runs one OnceMQ node: it keeps the replicas on its disk in step with the metadata,
// and connects them to the other nodes.
//
// A replica knows only its own Raft group, and the metadata only says what should exist. The node
// stands between them. It does not create or delete a replica because a request asks for that. The
// request commits a metadata command, and every node then follows the metadata. A node that was
// down, or crashed halfway, follows the same metadata at its next start and reaches the same
// result.
//
// # The life of a topic
//
// A client asks node 1 for a topic with three replicas. CreateTopic chooses the nodes and sends a
// command to the metadata leader through package metaclient. Each node applies the command and
// queues the new partitions in its localreplicas.Manager, whose workers create and open the local
// replicas. The replicas elect a leader, with messages that raftInbox takes from the transport. The
// winner calls back into its node, and that node tells the others, which direct clients by their
// leadertable.Table. CreateTopic returns once the table of node 1 has a ready leader for every
// partition. From then on the server gets a replica from Partition and hands batches to it
// directly.
//
// A move changes the partition's placement in the metadata. The Manager on the new node creates an
// empty replica, and the moves.Driver on the leader's node changes the Raft members and reports
// them. Only then does the old replica get a tombstone, which lets its node delete the files.
// DeleteTopic likewise only commits a command. Each Manager closes its replicas, and their files
// are removed in the background.
//
// # What a node does not trust
//
// Its data directory may be an old copy that has forgotten votes, so the peers can reject it before
// a replica opens. Its metadata may be stale, so writes need a lease. Its clock and settings may be
// wrong, so data expires only after a poll of the other nodes. Its disk may corrupt data, so a
// scrubber reads everything back, and the repairer patches or rebuilds what it finds.
//
// # Where to look
//
// The parts of a node are packages that do not know it. Each gets the few things that it needs
// from this package, which creates the parts and passes the events of the transport and of the
// metadata group to them. start.go has the steps of Open with the reasons for their order, and
// node.go has Close. Most other files begin with their subject:
//
//   - start: the data directory, and whether the cluster accepts it (datadir, bootstrap,
//     identityrules)
//   - metadata: the local replica of the metadata group, and the wait for leases (controller,
//     metaclient)
//   - peer, admission: connections, calls and the other nodes (transport, peers, relay, admission)
//   - topic, settings: the requests that change topics and configs
//   - replica: opening and hosting the local replicas (localreplicas, producerlimit)
//   - leader: announcing, transferring and balancing leadership (leadertable, leadership)
//   - move, repair, expiry, cleaning, space, backup: background work on the replicas (moves, repair,
//     expiry, cleaning, reclaim, backupsource)
//
// Package admin plans moves and recoveries, and package offline works on a stopped node. A new
// feature belongs in a package like these, not in a new field of Node.
//
// # Invariants
//
//  1. One process at a time uses a data directory (LOCK), and nothing is modified before the lock
//     is held.
//  2. Components open in this order and close in reverse: lock, identity and peer listener, state
//     file, flushers, peer connections, metadata group, partitions. The job queue, the Raft
//     ticker and the connections run until the last replica is closed.
//  3. A Raft group's files are durable before the state file records its replica. Until the state
//     file records the removal, a recorded replica without files is corrupt.
//  4. Producer IDs come only from a block that this process got from the metadata group. No block
//     is allocated twice.
//  5. A node is ready once it has applied its own registration and every local replica is open, or
//     offline with the reason logged. A partition whose only replica is local then has a ready
//     leader. A corrupt partition or a full disk never stops the node; a corrupt state file fails
//     the start, as does a metadata group that the peers cannot patch.
//  6. A Raft group's files are removed only on the replica's tombstone in the metadata, or after
//     the topic's deletion is applied and the metadata commit index is recorded. A group or replica
//     that the metadata does not know is logged and kept. The files of a replica that the metadata
//     records as lost can go earlier, to make room for its successor (moves.Retirer).
//  7. An accepted batch is eventually written, however long the disk is full. Batches that would
//     not fit are rejected beforehand.
//  8. A node is a member only with the data directory that was last admitted for it (package
//     bootstrap, peer_roster.go). It opens no replica until the rules of package identityrules accept
//     that directory, and stops if a peer rejects it later (start_identity.go).
//  9. A Raft message reaches a replica only from the node that hosts its sender, and only if it is
//     addressed to that replica's ID.
//  10. Whatever all nodes must agree on is decided when a metadata command is applied,
//     independently of node-local state. The leader table is node-local and decides nothing.
//  11. A partition accepts writes only while the node holds its metadata lease (package
//     metaclient). A topic deletion completes only when no lease predates it (metadata_barrier.go).
//  12. Records, producers and committed offsets expire only under confirmed metadata, and only by a
//     majority's clocks and every node's settings (package expiry).
//  13. A forwarded command takes effect at most once (package metaclient).
//  14. A disk never opens a replica ID from before its admission, or below the one in its state
//     file.
package node
