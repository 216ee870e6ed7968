package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Errors of Open when Config.ClusterID is set. The data directory was neither created nor changed.
var (
	// ErrNoCluster means that the data directory is missing or holds no cluster.
	ErrNoCluster = identityrules.ErrNoCluster
	// ErrWrongCluster means that the data directory belongs to another cluster.
	ErrWrongCluster = identityrules.ErrWrongCluster
)

// checkClusterID verifies that the data directory belongs to Config.ClusterID, if that is set. It
// only reads, so the mount point of an unmounted volume stays empty.
func (n *Node) checkClusterID() error {
	if n.cfg.ClusterID == "" {
		return nil
	}

	stored, err := n.dir.ReadClusterID()
	if err != nil {
		return fmt.Errorf("read the cluster id in %s: %w", n.cfg.Dir, err)
	}

	pinned := identityrules.Pinned{
		Want:   n.cfg.ClusterID,
		Path:   n.absoluteDir(),
		Joins:  len(n.cfg.Join) > 0,
		Founds: len(n.cfg.Founders) > 0,
	}
	if stored != [16]byte{} {
		pinned.Stored = bootstrap.FormatClusterID(stored)
	}
	return n.decide(pinned).Refusal
}

// logFirstStart logs a warning, because an unmounted volume looks exactly like a first start.
func (n *Node) logFirstStart() {
	if n.dir.Identity.Admitted() > metadata.FirstIncarnation {
		n.env.Logger.Warn("joined a cluster with an empty data directory",
			"cluster", n.ClusterID(), "data", n.absoluteDir(), "node", n.NodeID())
		return
	}
	n.env.Logger.Warn("created a new cluster in an empty data directory",
		"cluster", n.ClusterID(), "data", n.absoluteDir(), "node", n.NodeID(), "nodes", max(1, len(n.cfg.Founders)),
		"hint", "from now on, --cluster-id-file or --cluster-id rejects an empty or wrong data directory")
}

// absoluteDir returns the data directory for messages, where a relative path would hide a wrong
// working directory.
func (n *Node) absoluteDir() string {
	if dir, err := filepath.Abs(n.cfg.Dir); err == nil {
		return dir
	}
	return n.cfg.Dir
}

func (n *Node) openDirectory() error {
	// The check comes before anything is created, because the path may be an unmounted volume.
	if err := n.checkClusterID(); err != nil {
		return err
	}

	if err := n.env.FS.MkdirAll(n.cfg.Dir); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	if err := n.dir.Lock(); err != nil {
		return fmt.Errorf("lock data directory %s: %w", n.cfg.Dir, err)
	}

	// An interrupted recovery may have left the metadata log half changed.
	return n.dir.CheckResetFinished()
}

// openState opens the state file, or creates it at the first start.
func (n *Node) openState(ctx context.Context) error {
	// The identity comes first. It gives a new state file its node and cluster, and an existing one
	// is checked against it.
	if err := n.openIdentity(ctx); err != nil {
		return err
	}

	truncated, err := n.dir.OpenState()
	if err == nil {
		if truncated > 0 {
			n.env.Logger.Info("truncated torn tail of state file", "bytes", truncated)
		}
		return n.verifyIdentityOrClose()
	}
	if !errors.Is(err, statefile.ErrNotExist) {
		return err
	}

	// Raft groups without a state file mean that the file was lost, and their votes with it. This
	// node must not vote again as if it were new.
	groups, err := n.env.FS.List(n.dir.GroupsDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list Raft group directories: %w", err)
	}
	if len(groups) > 0 {
		return fmt.Errorf("%w: %s contains Raft groups, but %s has no state file",
			datadir.ErrCorrupt, n.dir.GroupsDir(), n.cfg.Dir)
	}
	return n.createState(ctx)
}

// createState bootstraps a new node and creates its state file.
func (n *Node) createState(ctx context.Context) error {
	// A power loss must not remove the directory of a node that its cluster has accepted.
	if err := n.env.FS.MkdirAll(n.dir.GroupsDir()); err != nil {
		return fmt.Errorf("create Raft groups directory: %w", err)
	}
	if err := vfs.SyncDirAndParents(n.env.FS, n.cfg.Dir); err != nil {
		return err
	}

	// This waits for the other founders, or for admission.
	identity, err := n.newIdentity(ctx)
	if err != nil {
		return err
	}

	if err := n.dir.CreateState(identity); err != nil {
		return err
	}
	n.logFirstStart()
	return n.verifyIdentityOrClose()
}

// openIdentity loads or creates this node's identity and starts serving bootstrap requests.
func (n *Node) openIdentity(ctx context.Context) error {
	if n.dir.Identity != nil {
		return nil // this is a retry after a full disk
	}

	cfg := bootstrap.IdentityConfig{
		FS:            n.env.FS,
		Dir:           n.cfg.Dir,
		Random:        n.env.Random,
		Founders:      n.cfg.Founders,
		Join:          n.cfg.Join,
		Node:          uint32(n.cfg.NodeID),
		ClusterID:     n.cfg.ClusterID,
		OldestVersion: n.cfg.OldestVersion,
		Admit:         n.admit,
		Logger:        n.env.Logger,
		OnWaiting:     n.reportWaiting,
	}

	// Empty founders may be nodes of an existing cluster whose volumes are not mounted. Before they
	// found a second one, they listen for a node of the first that dials them.
	listening := make(chan struct{})
	if began := monotonic.Now(); !n.cfg.NewAddresses {
		cfg.MayFound = func() identityrules.Decision {
			<-listening // a request can arrive before Listen has returned
			return n.decide(identityrules.Listened{
				For:      monotonic.Since(began),
				Dialers:  n.cluster.listener.Dialers(),
				Founders: n.cfg.Founders,
			})
		}
	}

	if n.cfg.PeerListener != nil {
		cfg.Self = n.cfg.PeerAddress
	} else if len(cfg.Founders)+len(cfg.Join) > 0 {
		return fmt.Errorf("%w: no peer listener", bootstrap.ErrFounders)
	}

	// OpenIdentity would take such a directory for that of a single node at version 1.
	if n.dir.HasLostIdentity() {
		return n.dir.ErrIdentityLost()
	}
	identity, err := bootstrap.OpenIdentity(cfg)
	if err != nil {
		return err
	}
	n.dir.Identity = identity
	if n.cfg.PeerListener == nil {
		return nil
	}

	// The founders poll each other before any has a state file, so the listener opens now. Until
	// joinPeers it passes on only bootstrap requests.
	n.cluster.listener = transport.Listen(n.cfg.PeerListener, n.cfg.PeerTLS, n.env.Logger, n.env.Panics,
		identity.HandleRequest)
	close(listening)

	// A directory with data must not start among the nodes of another cluster, or beside its own
	// copy.
	probe := func(time.Duration) (identityrules.Evidence, error) {
		return identity.ProbeSeeds(ctx, n.sendBootstrapQuery)
	}
	_, err = n.awaitIdentityStep(ctx, "waiting for the nodes to join", nil, probe)
	return err
}

func (n *Node) sendBootstrapQuery(ctx context.Context, address string, request []byte) ([]byte, error) {
	return transport.BootstrapQuery(ctx, n.cfg.PeerTLS.Dialer(n.env.Dial), address, request)
}

// newIdentity creates the cluster, alone or with the other founders, or gets this node admitted to
// an existing one.
func (n *Node) newIdentity(ctx context.Context) (statefile.NodeIdentity, error) {
	defer n.reportWaiting("")

	// An empty node cannot judge the directory of a starting peer, which need not wait for it.
	if l := n.cluster.listener; l != nil {
		l.SetBlank(true)
		defer l.SetBlank(false)
	}

	identity := n.dir.Identity
	err := identity.Bootstrap(ctx, n.sendBootstrapQuery)
	n.cluster.started = monotonic.Now() // the wait for the cluster is no slowStart

	return statefile.NodeIdentity{Cluster: identity.Origin(), Node: identity.Node()}, err
}

// verifyIdentityOrClose calls adoptIdentity, and closes the state file if that fails.
func (n *Node) verifyIdentityOrClose() error {
	err := n.adoptIdentity(n.dir.Identity)
	if err != nil {
		err = errors.Join(err, n.dir.State.Close())
		n.dir.State = nil
	}
	return err
}

// adoptIdentity checks that the state file matches the identity, takes the peers from the identity,
// and marks it as started.
func (n *Node) adoptIdentity(identity *bootstrap.Identity) error {
	stored := n.dir.State.Node()
	switch {
	case !identity.Bootstrapped() && stored.Node == firstNode:
		return nil // a single node at version 1
	case !identity.Bootstrapped():
		return n.dir.ErrIdentityLost()
	case stored.Cluster != identity.Origin() || stored.Node != identity.Node():
		return fmt.Errorf("%w: the state file in %s belongs to node %d of cluster %s, "+
			"but the identity file to node %d of cluster %s",
			datadir.ErrCorrupt, n.cfg.Dir, stored.Node, bootstrap.FormatClusterID(stored.Cluster),
			identity.Node(), bootstrap.FormatClusterID(identity.Origin()))
	}

	n.cluster.peers = nil
	for _, p := range identity.Peers() {
		n.cluster.peers = append(n.cluster.peers, transport.Peer{
			ID:       transport.NodeID(p.Node),
			Address:  p.Address,
			Disk:     p.Disk,
			Admitted: p.Admitted,
		})
	}

	// From now on this node may vote, so a missing state file is a loss and no first start.
	return identity.MarkStarted()
}

// seeds returns the configured addresses at which other nodes of the cluster may listen.
func (n *Node) seeds() []string {
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(n.cfg.Founders, n.cfg.Join))))
	return slices.DeleteFunc(all, func(address string) bool { return address == n.cfg.PeerAddress })
}

// walDiskDivisor limits the WAL to 5% of the disk.
const walDiskDivisor = 20

// replayWAL writes back what a crash has left only in the WAL. It does so whatever wal.bytes is
// now.
func (n *Node) replayWAL() error {
	report, err := raftlog.ReplayWAL(n.dir.State, n.dir.GroupDir, sections.Schema)
	if report.Groups > 0 {
		n.env.Logger.Info("replayed write-ahead log", "partitions", report.Groups, "bytes", report.Bytes)
	}
	if report.Missing > 0 {
		n.env.Logger.Warn("segments are missing or incomplete, so their records from the write-ahead log are kept; "+
			"if they were moved, put them back and restart",
			"partitions", report.Missing)
	}
	for _, fault := range report.Faults {
		n.env.Logger.Warn("failed to write back a partition's records from the write-ahead log; they are kept",
			"error", fault)
	}
	return err
}

// enableWAL gives the flushers a WAL, unless wal.bytes is 0.
func (n *Node) enableWAL() error {
	cfg := raftlog.WALConfig{
		Bytes:   n.cfg.Settings.WALBytes,
		MayGrow: n.space.Spare,
		Memory:  n.cfg.Memory,
		Now:     monotonic.Now,
		Warn: func(err error) {
			n.env.Logger.Warn("write-ahead log is degraded; partitions sync their own segments", "error", err)
		},
	}
	if cfg.Bytes == 0 {
		return nil
	}

	if _, size, err := n.Space(); err == nil {
		cfg.Bytes = min(cfg.Bytes, size/walDiskDivisor)
	}
	if _, err := io.ReadFull(n.env.Random, cfg.Salt[:]); err != nil {
		return fmt.Errorf("generate WAL salt: %w", err)
	}

	n.flushers.EnableWAL(cfg)
	return nil
}
