// Package backupcmd implements `oncemq backup` and `oncemq restore`. Package backup does the
// copying; this one connects it to a cluster, and tells the operator what a backup has and lacks.
package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const backupExitHelp = `Exit codes: 0 success; 1 failure; 2 usage error; 3 another process uses a directory; 4 a newer
version of oncemq is needed; 5 the backup is corrupt or incomplete; 130 interrupted.`

// backupOptions is the command line of `backup`.
type backupOptions struct {
	brokers cmdutil.Brokers
	dir     string
	// timeout and skipUnavailable are those of backup.Options.
	timeout         time.Duration
	skipUnavailable bool
	json            bool
}

// Command returns `oncemq backup`.
func Command() *cobra.Command {
	var o backupOptions
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Copy a running cluster into a directory",
		Long: `Copy the topics, configs, records and committed offsets of a running cluster into a directory on
this machine. The backup has everything that was acknowledged before the command
started, and anything later may be missing. Static settings, from flags and config files, are not
included.

DIR must be empty, missing or a backup of the same cluster. A later run copies only what is new, and
drops the records that retention, trimming or compaction has removed; to keep an older state, copy DIR
between runs. A run that fails or is interrupted leaves the previous backup valid.

A deleted topic stays in the backup with its configs and committed offsets, and every run lists it.
"oncemq restore --undelete" brings it back, and "oncemq backup prune" removes it.

A transaction is in the backup with all its records and offsets, or not at all. For that, a run holds
back the cluster's commits of transactions for a moment, and never longer than 2 seconds at a time.

Each run verifies a part of the older files, so that all are read once a week, and copies a corrupt
one again. "oncemq restore DIR --dry-run" verifies all of them at once.

` + backupExitHelp,
		Example: `  oncemq backup /mnt/backup/payments -b broker1:9092
  oncemq backup /mnt/backup/payments --json | jq .as_of`,
		Args: cmdutil.ExactlyOne("backup directory"),
	}
	cmd.AddCommand(pruneCommand())
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().DurationVar(&o.timeout, "timeout", 30*time.Second, "how long a partition may be unavailable before the backup fails")
	cmd.Flags().BoolVar(&o.skipUnavailable, "skip-unavailable", false, "keep the previous copy of an unavailable partition and list it, instead of failing")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.timeout <= 0 {
			return fmt.Errorf("--timeout: invalid value %v: must be positive", o.timeout)
		}
		if o.brokers, err = client.Load(); err != nil {
			return err
		}
		if o.dir, err = cmdutil.AbsolutePath(args[0]); err != nil {
			return err
		}
		return cmdutil.Failed(backUp(cmd.Context(), cmdutil.EnvOf(cmd), o))
	}
	return cmd
}

// backedUp is the output of `backup`.
type backedUp struct {
	Directory   string `json:"directory"`    // the backup directory
	CopiedBytes int64  `json:"copied_bytes"` // what this run added
	backup.Summary
}

// backUp creates or updates a backup, and prints what it covers.
func backUp(ctx context.Context, env cmdutil.Env, o backupOptions) error {
	defer spareCPUs()()
	n := env.Reporter()
	c, err := cmdutil.Connect(ctx, o.brokers, n, adminclient.Options()...)
	if err != nil {
		return err
	}
	defer c.Close()
	var progress backup.Progress
	end := showCopy(n, &progress)
	s, err := backup.Run(ctx, backup.Options{
		FS: freeInSteps(ctx, vfs.OS(), env.Now), Dir: o.dir, Source: newBackupSource(c), Timeout: o.timeout, SkipUnavailable: o.skipUnavailable,
		Now: env.Now, After: time.After, DiskClock: env.Now, Progress: &progress,
	})
	end()
	if err != nil {
		return fmt.Errorf("back up to %s: %w", o.dir, explainBackupError(ctx, err))
	}
	if o.json {
		return cmdutil.PrintJSON(env.Out, backedUp{o.dir, progress.Bytes.Load(), s})
	}
	lines := []string{fmt.Sprintf("backed up cluster %s to %s: %s (%s copied now)", s.ClusterID, o.dir, describeBackup(s), cmdutil.FormatBytes(float64(progress.Bytes.Load())))}
	lines = appendList(lines, "The cluster has deleted these topics. The backup keeps them for `oncemq restore --undelete`, until `oncemq backup prune`:",
		describeDeleted(s.DeletedTopics))
	var corrupt []string
	for _, name := range s.CorruptFiles {
		corrupt = append(corrupt, "  "+name)
	}
	lines = appendList(lines, "These files of earlier runs were corrupt and have been replaced; check the backup's disk:", corrupt)
	return printLines(env.Out, append(lines, describeCoverage(s)...))
}

func explainBackupError(ctx context.Context, err error) error {
	const kept = "any previous backup in the directory is unchanged"
	deleted, inDeletedTopic := errors.AsType[*backup.DeletedTopicError](err)
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%w; %s", cmdutil.ErrInterrupted, kept)
	case errors.Is(err, backup.ErrDiverged):
		return fmt.Errorf("%w\nkeep this backup, which is unchanged, and back up to a new directory", err)
	case errors.Is(err, backup.ErrCorrupt) && inDeletedTopic:
		return fmt.Errorf("%w\nback up to a new directory, or give the topic up with `oncemq backup prune DIR %s`", err, deleted.Topic)
	case errors.Is(err, backup.ErrCorrupt):
		return fmt.Errorf("%w\nback up to a new directory", err)
	case errors.Is(err, backup.ErrUnavailable):
		return fmt.Errorf("%w\n%s; see `oncemq cluster status`, or leave out unavailable partitions with --skip-unavailable", err, kept)
	case vfs.IsDiskFull(err):
		return fmt.Errorf("%w\n%s; free some space and run the command again", err, kept)
	}
	return err
}

// backupSource implements backup.Source on a connection with adminclient.Options.
type backupSource struct {
	client *kgo.Client
	// nodes are the bootstrap brokers and then the cluster's nodes. failures selects the one that
	// stands for backup.AnyNode.
	nodes    []*kgo.Broker
	failures atomic.Int64
}

func newBackupSource(c *cmdutil.Connection) *backupSource {
	return &backupSource{client: c.Kafka, nodes: slices.Concat(c.Kafka.SeedBrokers(), c.Kafka.DiscoveredBrokers())}
}

// ReadMetadata implements backup.Source.
func (s *backupSource) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return callSource(ctx, s, backup.AnyNode, adminapi.ReadMetadata, a)
}

// DescribeLog implements backup.Source.
func (s *backupSource) DescribeLog(ctx context.Context, node int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return callSource(ctx, s, node, adminapi.DescribeLog, a)
}

// ReadLog implements backup.Source.
func (s *backupSource) ReadLog(ctx context.Context, node int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return callSource(ctx, s, node, adminapi.ReadLog, a)
}

// PauseCommits implements backup.Source.
func (s *backupSource) PauseCommits(ctx context.Context) (adminapi.Pause, error) {
	return callSource(ctx, s, backup.AnyNode, adminapi.PauseCommits, struct{}{})
}

// ResumeCommits implements backup.Source.
func (s *backupSource) ResumeCommits(ctx context.Context, p adminapi.Pause) error {
	_, err := callSource(ctx, s, backup.AnyNode, adminapi.ResumeCommits, p)
	return err
}

// DescribeEnds implements backup.Source.
func (s *backupSource) DescribeEnds(ctx context.Context, node int32, a adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	return callSource(ctx, s, node, adminapi.DescribeEnds, a)
}

func callSource[Arguments, Result any](ctx context.Context, s *backupSource, node int32, o adminapi.Operation[Arguments, Result], arguments Arguments) (Result, error) {
	failures := s.failures.Load()
	broker := s.nodes[failures%int64(len(s.nodes))]
	if node != backup.AnyNode {
		broker = s.client.Broker(int(node))
	}
	result, err := adminclient.Call(ctx, broker, o, arguments, cmdutil.RequestTimeout)
	switch {
	case err == nil:
		return result, nil
	case errors.Is(err, adminclient.ErrOldRelease):
		return result, fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	case errors.Is(err, adminclient.ErrNotOnceMQ):
		return result, fmt.Errorf("%w: the broker is not OnceMQ", errors.ErrUnsupported)
	case node == backup.AnyNode && clientsecurity.Denied(err):
		return result, fmt.Errorf("%w: %w", backup.ErrDenied, err)
	case node == backup.AnyNode:
		s.failures.CompareAndSwap(failures, failures+1)
		return result, adminclient.Simplify(err)
	case adminclient.IsUnreachable(err):
		s.client.ForceMetadataRefresh() // the node may have a new address
	}
	return result, fmt.Errorf("node %d: %w", node, adminclient.Simplify(err))
}
