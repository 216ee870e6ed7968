package node

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// checkStartVersion fails with metadata.ErrNotFinalized if the node's configuration needs more than
// the cluster's version. It runs before the node registers, because a leader of release 0.1.0 could
// not read a registration with listeners.
func (n *Node) checkStartVersion(ctx context.Context) error {
	if n.cfg.NeedsVersion2 == "" || n.Topics().Version() >= metadata.Version2 {
		return nil
	}
	if err := n.refresh(ctx); err != nil {
		return fmt.Errorf("confirm the cluster version: %w", err)
	}
	if n.Topics().Version() >= metadata.Version2 {
		return nil
	}
	return fmt.Errorf("%s: %w; start without it until then", n.cfg.NeedsVersion2, metadata.ErrNotFinalized)
}
