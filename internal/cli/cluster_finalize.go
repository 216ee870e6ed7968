package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// FinalizeOptions configures Finalize.
type FinalizeOptions struct {
	Brokers Brokers
	Without []int32 // nodes that are down
	Yes     bool    // skip the confirmation prompt
	JSON    bool
}

// finalized is the output of Finalize.
type finalized struct {
	Version int16 `json:"cluster_version"`
	Changed bool  `json:"changed"`
}

// Finalize raises the cluster version. A cluster that already has the newest one is no error.
func Finalize(ctx context.Context, env Env, o FinalizeOptions) error {
	return administerCluster(ctx, env, o.Brokers, func(ctx context.Context, env Env, a *clusterAdmin) error {
		f, err := o.finalize(ctx, env, a)
		switch {
		case err != nil:
			return fmt.Errorf("finalize the cluster version: %w", err)
		case o.JSON:
			return PrintJSON(env.Out, f)
		case f.Changed:
			return escape.Linef(env.Out, "finalized cluster version %d", f.Version)
		}
		return escape.Linef(env.Out, "the cluster is already at version %d", f.Version)
	})
}

func (o FinalizeOptions) finalize(ctx context.Context, env Env, a *clusterAdmin) (finalized, error) {
	s, err := a.currentStatus(ctx, adminapi.StatusArguments{})
	if err != nil {
		return finalized{}, err
	}
	for _, id := range o.Without {
		if _, ok := findNode(s, id); !ok {
			return finalized{}, unknownNodeError(s, id)
		}
	}
	f := finalized{Version: max(newestVersion(s), s.Version)}
	f.Changed = f.Version > s.Version
	if !f.Changed {
		return f, nil
	}
	if !o.Yes {
		// The node checks this too. Checking here avoids a question that cannot lead anywhere.
		if err := o.checkNodes(s, f.Version); err != nil {
			return f, err
		}
		consequences := fmt.Sprintf("this raises the cluster version from %d to %d and cannot be undone: "+
			"older releases can then no longer open the data directories or join the cluster", s.Version, f.Version)
		if len(o.Without) > 0 {
			consequences += "; " + nameNodes(o.Without) + " can return only after an upgrade"
		}
		if err := env.confirmAlways(ctx, consequences, fmt.Sprintf("Finalize cluster version %d?", f.Version)); err != nil {
			return f, err
		}
	}
	defer env.Watch(waiting("finalizing"))()
	_, err = change(ctx, a, adminapi.Finalize, adminapi.FinalizeArguments{Without: o.Without})
	return f, err
}

// checkNodes returns an error if a node that is not left out cannot agree to a version.
func (o FinalizeOptions) checkNodes(s adminapi.Status, version int16) error {
	if old := nodeIDs(s, func(n adminapi.Node) bool { return n.VersionMax != nil && *n.VersionMax < version }); len(old) > 0 {
		return fmt.Errorf("version %d is not supported by %s: upgrade first", version, nameNodes(old))
	}
	if down := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up && !slices.Contains(o.Without, n.ID) }); len(down) > 0 {
		return fmt.Errorf("no response from %s: start every node, or leave out a dead one with --without %s", nameNodes(down), formatNodes(down))
	}
	return nil
}
