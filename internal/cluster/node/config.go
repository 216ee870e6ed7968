package node

import (
	"context"
	"io"
	"log/slog"
	"net"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Env holds a node's external dependencies.
type Env struct {
	FS     vfs.FS
	Clock  raftgroup.Clock
	Random io.Reader // cryptographically secure
	Logger *slog.Logger
	// Dial connects to another node. nil means TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Boot is the machine's boot ID.
	Boot [16]byte
	// Fatal is called after a failed write or fsync, which leaves the disk contents unknown, or
	// with ErrSuperseded or ErrRejected. The process must then exit. Fatal may be called repeatedly
	// and concurrently.
	Fatal func(error)
	// Panics contains the panics of handshakes and requests. With nil, each ends the process.
	Panics *panics.Guard
}

// Config is a node's static configuration. Fields without a stated default are required.
type Config struct {
	// Dir is the data directory.
	Dir string
	// ClusterID, if set, is the cluster that Dir must already belong to, formatted like
	// Node.ClusterID. Open fails with ErrNoCluster or ErrWrongCluster otherwise. With Join, Dir may
	// be empty, and the node joins only this cluster.
	ClusterID string
	// Host and Port are the address advertised to clients.
	Host string
	Port int32
	// Listeners is metadata.Broker.Listeners, and may be empty.
	Listeners []metadata.Listener

	// Founders are the peer addresses of the founding voters, the same on all of them. Join are
	// peer addresses of an existing cluster. With neither, an empty Dir becomes a single-node
	// cluster. See bootstrap.IdentityConfig.
	Founders, Join []string
	// NodeID, unless 0, is the ID that this node must have, take or replace.
	NodeID int32
	// OldestVersion makes a new cluster start at metadata.VersionMin. It is for tests of the upgrade.
	OldestVersion bool
	// HoldRebuilds keeps the node from asking for the rebuild of a replica. It is for tests of the time
	// in which a faulty replica waits for one.
	HoldRebuilds bool
	// NewAddresses promises that no other cluster has a node at the founders' addresses, so they
	// need not listen for one before they create theirs.
	NewAddresses bool
	// PeerAddress is the address at which peers reach PeerListener.
	PeerAddress string
	// PeerListener accepts connections from peers, and the node closes it. Only a single node runs
	// without one.
	PeerListener net.Listener
	// PeerTLS secures the connections to and from peers. nil means plaintext.
	PeerTLS *transport.TLS
	// OnWaiting, if set, is called about once a second while Open waits for other nodes, with a
	// line that names them, and with "" when the wait ends. It must not block.
	OnWaiting func(reason string)
	// Rack is broker.rack, and may be empty. A partition's replicas are spread over racks.
	Rack string

	// PartitionsMax is the number of local replicas beyond which this node creates no topics. 0
	// means partition.max.per.node. A limit below the existing replicas does not prevent a start.
	PartitionsMax int
	// OpenFiles limits the open files of the data directory, not counting those currently in use;
	// see vfs.LimitOpenFiles. 0 means no limit.
	OpenFiles int
	// FreeUnitBytes is pacing.FreerConfig.UnitBytes. It is for simulations, whose files are small.
	FreeUnitBytes int64
	// Memory sizes the memory budgets that have no setting. By default there is no memory limit.
	Memory memlimit.Plan
	// DecompressLarge, if set, decompresses large batches for the log cleaner and for deduplication.
	DecompressLarge record.SharedDecompressor

	// Calls has the receivers of the features above the node that call partitions' leaders. It may
	// be nil if there are none, and serves for only one Open.
	Calls *leadercall.Hub
	// Transactions connects the partitions to the transaction coordinators. It may be nil if no
	// transactional batch is ever submitted.
	Transactions Transactions
	// ShareGroups serves the partitions that have share groups. It may be nil if none ever does.
	ShareGroups ShareGroups
	// FindCommits reads committed offsets for the report of a recovery.
	FindCommits survey.CommitFinder
	// Settings are the static broker settings, which dynamic settings override.
	Settings settings.Values
}
