package node

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// ErrNeedsVersion2 is the error of Open for Config.NeedsVersion2 at cluster version 1.
var ErrNeedsVersion2 = fmt.Errorf("%w; start without it until then", metadata.ErrNotFinalized)

// checkStartVersion fails with ErrNeedsVersion2 if the node's configuration needs more than
// the cluster's version. It runs before the node registers, because a registration with listeners
// needs version 2.
func (n *Node) checkStartVersion(ctx context.Context) error {
	if n.cfg.NeedsVersion2 == "" || n.Topics().Version() >= metadata.Version2 {
		return nil
	}
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		return fmt.Errorf("confirm the cluster version: %w", err)
	}
	if n.Topics().Version() >= metadata.Version2 {
		return nil
	}
	return fmt.Errorf("%s: %w", n.cfg.NeedsVersion2, ErrNeedsVersion2)
}
