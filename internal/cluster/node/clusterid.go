package node

import (
	"fmt"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/standing"
)

// Errors of Open when Config.ClusterID is set. The data directory was neither created nor changed.
var (
	// ErrNoCluster means that the data directory is missing or holds no cluster.
	ErrNoCluster = standing.ErrNoCluster
	// ErrWrongCluster means that the data directory belongs to another cluster.
	ErrWrongCluster = standing.ErrWrongCluster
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
	pinned := standing.Pinned{Want: n.cfg.ClusterID, Path: n.absoluteDir(), Joins: len(n.cfg.Join) > 0, Founds: len(n.cfg.Founders) > 0}
	if stored != [16]byte{} {
		pinned.Stored = bootstrap.FormatClusterID(stored)
	}
	return n.decide(pinned).Refusal
}

// logFirstStart logs a warning, because an unmounted volume looks exactly like a first start.
func (n *Node) logFirstStart() {
	if n.dir.Identity.Admitted() > metadata.FirstIncarnation {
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
