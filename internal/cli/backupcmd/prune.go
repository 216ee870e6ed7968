package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// pruneOptions is the command line of `backup prune`.
type pruneOptions struct {
	dir               string
	topics            []string
	olderThan         time.Duration
	dryRun, yes, json bool
}

func pruneCommand() *cobra.Command {
	var o pruneOptions
	cmd := &cobra.Command{
		Use:   "prune DIR [TOPIC...]",
		Short: "Remove deleted topics from a backup",
		Long: `Remove topics that the cluster has deleted from the backup in DIR, for good. The command lists them
and asks for confirmation. It needs no cluster, and never removes a topic that the last backup run
still found there, so run "oncemq backup" after the deletion.

A TOPIC selects all deleted topics of that name, and NAME@ID selects one. --older-than selects by the
time since a backup run found the topic deleted. With both, a topic must match both.

` + backupExitHelp,
		Example: `  oncemq backup prune /mnt/backup/payments orders
  oncemq backup prune /mnt/backup/payments --older-than 30d --yes`,
		Args: cmdutil.AtLeastOne("backup directory"),
	}
	olderThan := cmd.Flags().String("older-than", "", "select the topics that the backup has kept for `DURATION`, such as 30d; 0s selects all")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "only list the topics")
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.topics = args[1:]
		if cmd.Flags().Changed("older-than") {
			if o.olderThan, err = cmdutil.ParseFlag("--older-than", *olderThan, parseAge); err != nil {
				return err
			}
		} else if len(o.topics) == 0 {
			return errors.New("either a topic or --older-than is required")
		}
		if o.dir, err = cmdutil.AbsolutePath(args[0]); err != nil {
			return err
		}
		return cmdutil.Failed(prune(cmd.Context(), cmdutil.EnvOf(cmd), o))
	}
	return cmd
}

// parseAge requires a unit, because a number that was meant as days would select all topics.
func parseAge(text string) (time.Duration, error) {
	nanoseconds, err := settings.ParseDuration(text, time.Nanosecond)
	if _, notNumber := strconv.Atoi(text); err != nil || notNumber == nil || nanoseconds < 0 {
		return 0, fmt.Errorf("invalid value %q: must be a duration with a unit, such as 12h or 30d", text)
	}
	return time.Duration(nanoseconds), nil
}

// pruned is the output of `backup prune`.
type pruned struct {
	Directory string                `json:"directory"`      // the backup directory
	Topics    []backup.DeletedTopic `json:"pruned_topics"`  // the topics that were removed
	DryRun    bool                  `json:"dry_run"`        // whether they were only listed
	Kept      []backup.DeletedTopic `json:"deleted_topics"` // the deleted topics that the backup still keeps
}

// prune removes deleted topics from a backup, and prints those that are left.
func prune(ctx context.Context, env cmdutil.Env, o pruneOptions) error {
	options := backup.PruneOptions{FS: freeInSteps(ctx, vfs.OS(), env.Now), Dir: o.dir, Topics: o.topics, DryRun: o.dryRun}
	if o.olderThan > 0 {
		options.NoticedBefore = env.Now().Add(-o.olderThan)
	}
	options.Confirm = func(topics []backup.DeletedTopic) error {
		if o.yes {
			return nil
		}

		for _, t := range topics {
			env.Reporter().Printf("to be removed: %s: %s", t, describeContent(t))
		}
		return env.ConfirmAlways(ctx, "the backup may have the only copy of these records", "Remove the listed topics for good?")
	}

	topics, s, err := backup.Prune(options)
	switch {
	case errors.Is(err, backup.ErrNoSuchTopic):
		return fmt.Errorf("prune %s: %w\nif it was deleted after the last backup run, run `oncemq backup` first; --older-than 0s --dry-run lists the deleted topics", o.dir, err)
	case err != nil:
		return fmt.Errorf("prune %s: %w", o.dir, err)
	case o.json:
		return cmdutil.PrintJSON(env.Out, pruned{Directory: o.dir, Topics: topics, DryRun: o.dryRun, Kept: s.DeletedTopics})
	}

	verb := "removed"
	if o.dryRun {
		verb = "would remove"
	}
	lines := []string{fmt.Sprintf("%s %s from the backup in %s", verb, humanize.Count(int64(len(topics)), "deleted topic"), o.dir)}
	lines = append(lines, describeDeleted(topics)...)
	return printLines(env.Out, appendList(lines, "The backup keeps these deleted topics:", describeDeleted(s.DeletedTopics)))
}
