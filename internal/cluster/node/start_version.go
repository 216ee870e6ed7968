package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// A node opens no partition and serves no client below metadata.VersionMin, so the code above the
// metadata needs no gate for the versions up to that one. A start that finds an older cluster
// finalizes it, by the steps of FinalizeTo:
//
//  1. It confirms the metadata. A majority of the voters has then connected, and so supports the
//     version. A node that an operator has put among peers that are too old waits here, and its
//     identity is unchanged.
//  2. It raises its own identity and those of all nodes that respond. The others are skipped, and
//     raise theirs when they connect.
//  3. It commits the version.
//
// Each step can be repeated, and several nodes can take them at once, so a crash needs no repair. The
// metadata barrier is left out, because no operator waits to rely on the version.

// versionRetryDelay is the time between two attempts to finalize the peers.
const versionRetryDelay = 200 * time.Millisecond

// peersNotReady is an obstacle to finalizing that other nodes or an operator can remove.
type peersNotReady struct{ error }

// settleVersion returns once the View has at least metadata.VersionMin. In a new cluster it commits
// the first commands.
func (n *Node) settleVersion(ctx context.Context) error {
	if err := n.dir.CheckIdentity(n.Topics()); err != nil {
		return err
	}

	var obstacle atomic.Pointer[peersNotReady]
	stopLogging := n.logWhileWaiting(&obstacle)
	defer stopLogging()

	for n.Topics().Version() < metadata.VersionMin {
		err := n.raiseVersion(ctx)
		if errors.Is(err, metadata.ErrNoCluster) { // a new cluster accepts only its first command
			err = n.createCluster(ctx)
		}

		if notReady, ok := errors.AsType[*peersNotReady](err); ok && delay.Sleep(ctx, versionRetryDelay) {
			obstacle.Store(notReady)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// raiseVersion makes one attempt to bring the View to a higher version.
func (n *Node) raiseVersion(ctx context.Context) error {
	// The founders of a new cluster have agreed on its version, and have it in their identities.
	identity := n.dir.Identity
	created := identity.Version() // read first: Finalize may raise it, and then ends CreatedFinalized
	if n.Topics().Version() < created && identity.CreatedFinalized() && identity.Admitted() == metadata.FirstIncarnation {
		return n.commitVersion(ctx, created)
	}

	// The View may only be behind, as on a node that has joined or was down during the step.
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		return err
	}
	previous := n.Topics().Version()
	if previous >= metadata.VersionMin {
		return nil
	}

	var ready []transport.NodeID
	for _, p := range n.peersWithDisks() {
		if _, err := n.Call(ctx, int32(p.ID), peercall.CanFinalize, nil); err == nil {
			ready = append(ready, p.ID)
		}
	}
	if err := n.checkSkippedNodes(ctx, ready); err != nil {
		return &peersNotReady{err}
	}

	if err := n.retryWithSpace(ctx, func() error { return n.finalizeIdentity(metadata.VersionMin) }); err != nil {
		return err
	}
	if err := n.finalizePeers(ctx, metadata.VersionMin, ready); err != nil {
		return &peersNotReady{fmt.Errorf("%w; free space on that node, or stop it until the others run", err)}
	}

	if err := n.commitVersion(ctx, metadata.VersionMin); err != nil {
		return err
	}
	n.env.Logger.Info("finalized the cluster to the oldest version that this release runs",
		"cluster_version", metadata.VersionMin, "previous", previous)
	return nil
}
