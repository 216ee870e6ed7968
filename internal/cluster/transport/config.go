package transport

import (
	"context"
	"errors"
	"log/slog"
	"net"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
)

// NodeID identifies a node. It is the upper half of the node's replica IDs. 0 means none.
type NodeID uint32

// Peer is another node of the cluster.
type Peer struct {
	ID      NodeID
	Address string // peer listener, host:port
	// data directory ID; a node with a different one has lost its votes and is rejected
	Disk [16]byte
	// Admitted orders the disks of a node: a higher one replaces a lower one. 0 counts as 1.
	Admitted uint32
	// Removed means that the node has left the cluster. It is rejected, and not dialed.
	Removed bool
	// Durable is the highest state sequence that the disk has reported, and Process the process
	// that reported it. Both are only for carrying the result of Transport.Peer over a restart.
	Durable Sequence
	Process uint64
}

// Config describes this node and its peers. It must not change while the Transport is open.
type Config struct {
	Cluster [16]byte
	Self    NodeID
	Disk    [16]byte // of this node
	// Address and Admitted are this node's as in Peer. Address has at most AddressMax bytes.
	Address  string
	Admitted uint32
	// Sequence is the sequence of this node's state file at its start. It must be durable.
	Sequence Sequence
	Peers    []Peer // until SetPeers
	// Seeds are addresses at which any node of the cluster may listen.
	Seeds []string
	// RequireProtocol is the version to require from the start; see Transport.RequireProtocol.
	RequireProtocol uint16
	// Expelled, if not nil, is called once if a peer rejects this process for good. The error wraps a
	// verdict of package identityrules. The transport then sends and receives nothing, and calls no
	// Down.
	Expelled func(error)
	// Memory sizes the send queues.
	Memory memlimit.Plan
	// Dial opens a connection; nil means TCP. The context carries the timeout.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Logger gets a line for each connection and disconnection of a peer, which the caller should
	// bound (loglimit.Summarizer). All other lines are rate-limited.
	Logger *slog.Logger
	// GroupAttrs, if not nil, returns log attributes that name a Raft group's partition.
	GroupAttrs func(raftid.Group) []any
	Handler    Handler
	// Streams, if not nil, gets the streams that peers open. It is called concurrently.
	Streams StreamHandler
}

// Handler receives messages from peers and reports about sent ones. Its methods are called
// concurrently. Only Call may block, and none may close the Transport. No method is called after
// Transport.Close returns.
type Handler interface {
	// Message delivers a Raft message. Its entries' data alias a buffer that the transport does not
	// reuse.
	Message(from NodeID, group raftid.Group, m *pb.Message)
	// Unreachable reports that messages to the node were dropped. It is called within 100 ms of a
	// drop, and at most once per 100 ms for each node.
	Unreachable(node NodeID)
	// SnapshotSent is called once for each MsgSnap passed to Send. ok reports whether its last byte
	// was written to the socket.
	SnapshotSent(group raftid.Group, to raftid.Replica, ok bool)
	// Up reports that both dialed connections to the node are established. Messages from the node
	// may arrive earlier. Up is called again after either connection is reestablished.
	// process changes when the node restarts.
	Up(node NodeID, process uint64)
	// Down reports that no connection to or from the node's process remains. It is called once for
	// each process that was connected, even if it was never Up. No message from that process
	// follows.
	Down(node NodeID)
	// Notified delivers a peer's Transport.Notify or NotifyBulk, and may retain body. Notifications
	// from one node arrive in order, except that bulk ones can be overtaken.
	Notified(from NodeID, kind uint8, body []byte)
	// Call serves a peer's Transport.Call on its own goroutine, at most 64 at a time per node. The
	// context is canceled when the caller stops waiting. The reply must not exceed 4 MiB.
	Call(ctx context.Context, from NodeID, method uint8, body []byte) ([]byte, error)
}

// Errors returned by Transport.Call.
var (
	// ErrNotConnected means that there is no connection to the node, or that it was lost before the
	// reply. In the second case the call may have been executed.
	ErrNotConnected = errors.New("peer not connected")
	// ErrBusy means that the call was not sent because the node's queue or call limit is full.
	ErrBusy = errors.New("too many pending requests to peer")
	// ErrTooLarge means that a body, query or response was not sent because it exceeds its limit.
	ErrTooLarge = errors.New("peer message too large")
)

// RemoteError is an error returned by a peer's Handler.Call.
type RemoteError struct{ Text string }

func (e *RemoteError) Error() string { return e.Text }
