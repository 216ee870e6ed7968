package node

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// Errors of Open when Config.ClusterID is set. The data directory was neither created nor changed.
var (
	// ErrNoCluster means that the data directory is missing or holds no cluster.
	ErrNoCluster = standing.ErrNoCluster
	// ErrWrongCluster means that the data directory belongs to another cluster.
	ErrWrongCluster = standing.ErrWrongCluster
)

// clusterID returns the ID by which peers, clients and backups know the cluster. In a fork it differs
// from the one in the state file, which the stored data carries.
func (n *Node) clusterID() [16]byte {
	if identity := n.cluster.identity; identity != nil {
		if id, ok := identity.Forked(); ok {
			return id
		}
	}
	return n.state.Node().Cluster
}

// checkClusterID verifies that the data directory belongs to Config.ClusterID, if that is set. It
// only reads, so the mount point of an unmounted volume stays empty.
func (n *Node) checkClusterID() error {
	if n.cfg.ClusterID == "" {
		return nil
	}
	stored, err := n.readClusterID()
	if err != nil {
		return fmt.Errorf("read the cluster id in %s: %w", n.cfg.Dir, err)
	}
	pinned := standing.Pinned{Want: n.cfg.ClusterID, Path: n.absoluteDir(), Joins: len(n.cfg.Join) > 0, Founds: len(n.cfg.Founders) > 0}
	if stored != [16]byte{} {
		pinned.Stored = bootstrap.FormatClusterID(stored)
	}
	return n.decide(pinned).Refusal
}

// readClusterID returns the cluster id in the data directory, or zero if there is none.
func (n *Node) readClusterID() (id [16]byte, err error) {
	// Without the lock, a running broker's writes to the state file could look like corruption.
	err = n.lockExisting()
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, raftlog.ErrNoState) {
		// A founder stores the cluster id before it creates its state file.
		return bootstrap.ReadClusterID(n.env.FS, n.cfg.Dir)
	}
	if err != nil {
		return id, err
	}
	state, _, err := raftlog.ReadState(n.env.FS, n.cfg.Dir, n.env.Boot)
	if err == nil {
		id, err = bootstrap.ReadClusterID(n.env.FS, n.cfg.Dir)
		id = cmp.Or(id, state.Node().Cluster) // a single node at version 1 has no identity file
	}
	if n.lock != nil {
		err = errors.Join(err, n.lock.Close())
		n.lock = nil
	}
	return id, err
}

// logFirstStart logs a warning, because an unmounted volume looks exactly like a first start.
func (n *Node) logFirstStart() {
	if n.admitted() > metadata.FirstIncarnation {
		n.env.Logger.Warn("joined a cluster with an empty data directory", "cluster", n.ClusterID(), "data", n.absoluteDir(), "node", n.NodeID())
		return
	}
	n.env.Logger.Warn("created a new cluster in an empty data directory",
		"cluster", n.ClusterID(), "data", n.absoluteDir(), "node", n.NodeID(), "nodes", max(1, len(n.cfg.Founders)),
		"hint", "restart with --cluster-id="+n.ClusterID()+" to reject an empty or wrong data directory")
}

// absoluteDir returns the data directory for messages, where a relative path would hide a wrong
// working directory.
func (n *Node) absoluteDir() string {
	if dir, err := filepath.Abs(n.cfg.Dir); err == nil {
		return dir
	}
	return n.cfg.Dir
}
