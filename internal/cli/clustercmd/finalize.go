package clustercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// finalizeOptions is the command line of `cluster finalize`.
type finalizeOptions struct {
	without []int32 // nodes that are down
	yes     bool    // skip the confirmation prompt
	json    bool
}

func finalizeCommand() *cobra.Command {
	var o finalizeOptions
	var without []string
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Raise the cluster version after an upgrade",
		Long: `Raise the cluster version, once all nodes run the new release. Until then the nodes write only the
old formats, so each can be rolled back, and features that need the new formats are unavailable. New
clusters start at the newest version. A version can also change defaults, which the command lists
before it asks.

This cannot be undone: an older release can then neither open a data directory nor join the cluster.
If the command fails halfway, run it again.

` + cmdutil.ConfirmHelp + "\n\n" + cmdutil.ClientHelp,
		Example: `  oncemq cluster finalize
  # node 3 is dead, and will be replaced afterward
  oncemq cluster finalize --without 3`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().StringSliceVar(&without, "without", nil, "do not wait for `NODE`, which is down; may be repeated")
	_ = cmd.RegisterFlagCompletionFunc("without", cmdutil.CompleteNodes)
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.without, err = cmdutil.ParseFlag("--without", without, cmdutil.ParseNodeIDs); err != nil {
			return err
		}
		return client.RunAdmin(o.run)
	}
	return cmd
}

// finalized is the output of `cluster finalize`.
type finalized struct {
	Version int16 `json:"cluster_version"` // the version after the command
	Changed bool  `json:"changed"`         // false if the cluster already had that version
}

// run raises the cluster version. A cluster that already has the newest one is no error.
func (o finalizeOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	f, err := o.finalize(ctx, env, a)
	switch {
	case err != nil:
		return fmt.Errorf("finalize the cluster version: %w", err)
	case o.json:
		return cmdutil.PrintJSON(env.Out, f)
	case f.Changed:
		return escape.Linef(env.Out, "finalized cluster version %d", f.Version)
	}
	return escape.Linef(env.Out, "the cluster is already at version %d", f.Version)
}

func (o finalizeOptions) finalize(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) (finalized, error) {
	s, err := a.CurrentStatus(ctx, adminapi.StatusArguments{})
	if err != nil {
		return finalized{}, err
	}
	for _, id := range o.without {
		if _, ok := findNode(s, id); !ok {
			return finalized{}, unknownNodeError(s, id)
		}
	}
	f := finalized{Version: newestVersion(s)}
	f.Changed = f.Version > s.Version
	if !f.Changed {
		return f, nil
	}
	// A node of an older release would report success for the version that it knows.
	if old := nodeIDs(s, func(n adminapi.Node) bool { return n.VersionMax != nil && *n.VersionMax < f.Version }); len(old) > 0 {
		return f, fmt.Errorf("version %d is not supported by %s: upgrade first", f.Version, humanize.Nodes(old))
	}

	// The node checks this too. Checking here avoids a question that cannot lead anywhere.
	if err := o.checkNodes(s); err != nil && !o.yes {
		return f, err
	}
	if s.Version < checklist.SafeDefaultsVersion && f.Version >= checklist.SafeDefaultsVersion {
		listNewDefaults(env.Reporter())
	}

	if !o.yes {
		consequences := fmt.Sprintf("this raises the cluster version from %d to %d and cannot be undone: "+
			"older releases can then no longer open the data directories or join the cluster", s.Version, f.Version)
		if len(o.without) > 0 {
			consequences += "; " + humanize.Nodes(o.without) + " can return only after an upgrade"
		}
		if err := env.ConfirmAlways(ctx, consequences, fmt.Sprintf("Finalize cluster version %d?", f.Version)); err != nil {
			return f, err
		}
	}
	defer env.Reporter().Watch(cmdutil.Waiting("finalizing"))()
	_, err = cmdutil.Change(ctx, a, adminapi.Finalize, adminapi.FinalizeArguments{Without: o.without})
	return f, err
}

// reach says where a new default applies, by what keeps the earlier one.
var reach = map[settings.Keeper]string{
	settings.KeptByNothing:        "everywhere",
	settings.KeptByTopics:         "in new topics",
	settings.KeptByTopicsWithKeys: "in topics that get idempotency keys later",
	settings.KeptByShareGroups:    "in new share groups",
}

// otherChanges begin at checklist.SafeDefaultsVersion too, but are not the default of a setting.
var otherChanges = []string{
	"conflicts are kept beyond 30 days",
	"a topic grows to three replicas with the cluster unless its factor is chosen; on one or two nodes, all existing topics will",
	"a topic learns the keys of its stored records when idempotency keys are turned on",
	"a consumer group starts at offset 0 in a partition that is empty, or is created after the group has subscribed",
	"a deleted topic that had idempotency keys is not created automatically",
}

// listNewDefaults says what each new default does, and to what it applies.
func listNewDefaults(r *cmdutil.Reporter) {
	r.Printf("cluster version %d has new defaults, which apply unless a setting overrides them:", checklist.SafeDefaultsVersion)
	for _, d := range settings.EarlierDefaults() {
		r.Printf("  %s (%s): %s", d.Name, reach[d.KeptBy], d.Change)
	}
	for _, change := range otherChanges {
		r.Printf("  %s", change)
	}
	r.Printf("`oncemq cluster check` names what keeps an earlier default, and the changelog says how to restore each one")
}

// checkNodes returns an error if a node that is not left out is down.
func (o finalizeOptions) checkNodes(s adminapi.Status) error {
	if down := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up && !slices.Contains(o.without, n.ID) }); len(down) > 0 {
		return fmt.Errorf("no response from %s: start every node, or leave out a dead one with --without %s", humanize.Nodes(down), humanize.IDs(down))
	}
	return nil
}
