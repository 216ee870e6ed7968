// Package transport carries Raft messages, notifications and calls between the nodes of a cluster.
// Unlike most packages at its level it uses the network, timers and a random process ID directly;
// tests can replace the sockets through Listen and Config.Dial, and run in virtual time.
//
// Each node dials each peer twice: a control connection for small, urgent messages, and a data
// connection for entries and snapshots. A node sends on the connections it dialed and receives on
// those it accepted; only pongs and call replies flow back. A pair of nodes therefore has four
// connections, and the two directions are independent.
//
//	dialer                                  acceptor
//	magic, hello {versions, cluster, from, disk, to, channel, process, introduction}
//	                                        accept {version, cluster, node, disk, process,
//	                                                introduction}
//	                                        or reject {text}
//	begin or reject {text}
//	                                        begin or reject {text}
//	control: ping, heartbeats, message,     pong, reply
//	         notify, call, cancel
//	data:    message, snapshot, chunk
//
// Nodes that are connected may open further connections, streams, for other protocols (stream.go).
//
// With a cluster secret, all of this runs inside mutual TLS 1.3 (tls.go). The acceptor tells TLS from
// plaintext by the first byte, and confirms the dialer's certificate by sending the magic.
//
// The set of peers changes (peerset.go), and this node may hear of a change from the peer itself
// before its metadata shows it. Moved peers are found through seeds (see probeSeed), and those
// with an outdated DNS record through their own connections (stalename.go).
//
// A frame is a 20-byte prefix, a head and a payload (frame.go). One CRC-32C covers the prefix and
// head, and another the payload. The payload (entry data, a snapshot chunk or a call body) is
// written without copying. Heads have fixed big-endian layouts (message.go, handshake.go).
//
// Invariants:
//
//  1. A peer is admitted only if it belongs to this cluster, meant to dial this node, was not
//     removed, and has the newest known disk of its node or a newer one (introduction.go). That disk
//     must not have gone back to an older state (see Sequence). A rejected process is sent the
//     reason, and both sides log it once a minute. Only an acceptor that has passed the dialer's
//     check can stop the dialer, and no dialer can stop an acceptor.
//  2. Messages on one connection are delivered in order, and so are a Raft group's MsgApps, except
//     that bulk traffic can be overtaken (see SendBulk and NotifyBulk), and that small MsgApps and
//     those of the metadata group overtake the MsgApps of other Raft groups.
//  3. All connections attached to a peer belong to one of its processes. Down is called once per
//     process, when its last connection has closed and its last message was delivered; only then is
//     a later process attached. A second concurrent process is fenced (identityrules.Fence).
//  4. Nothing is resent, and nothing is queued for a disconnected node. Messages that do not fit,
//     or are queued when a connection closes, are dropped and reported through Unreachable. A full
//     queue does not close the connection.
//  5. SnapshotSent is called exactly once for each MsgSnap passed to Send before Close.
//  6. A length from the network allocates at most about 1 MiB, or as much as has arrived, ahead of
//     the data. No input causes a panic; a malformed frame closes the connection.
//  7. A snapshot delays other Raft groups' messages by at most one 256 KiB chunk, and a partial
//     snapshot is never delivered.
//  8. Only Call, Close and streams wait for the network, the Handler or another goroutine's write.
//  9. If TLS is required, no hello or query of a plaintext connection is acted on. A connection
//     ends within 3 s after its secret is removed.
//
// Message path: Send queues a message on the control or data connection of the node in its To field
// (queue.go). The connection's writer takes up to 1 MiB, encodes the heads into one buffer,
// coalesces heartbeats into one frame, adds one chunk of any snapshot in flight, and issues one
// writev (outbox.go). The peer's reader verifies and decodes each frame and calls Handler.Message
// with entries that alias the frame's buffer (inbox.go). A small message for an idle connection
// skips the queue and the writer (see writeDirectly).
//
// Failure detection: a killed process's connections close within milliseconds. A frozen or
// partitioned one is detected by pings every 200 ms: after 3 s of silence on a control connection,
// all its connections are closed. Time is counted in 100 ms ticks that this process has observed,
// so that its own stall is not mistaken for a peer's failure. A data connection can stall
// alone, as when a path loses large packets. Its acceptor therefore reports every second how many
// bytes have arrived, and the dialer replaces it after 5 s without progress (receipt.go). The Raft
// messages of a peer whose pings are more than 3 s late are discarded on arrival (see checkLag).
package transport
