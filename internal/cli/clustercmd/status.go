package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
)

// statusOptions is the command line of `cluster status`.
type statusOptions struct {
	limit int  // of the listed partitions
	wait  bool // first wait until no partition is leaderless, under-replicated or moving
	json  bool
}

func statusCommand() *cobra.Command {
	var o statusOptions
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the nodes, the metadata quorum and the partitions that need attention",
		Long: `Show the cluster version, the metadata quorum and the nodes (see "oncemq node list --help"), and
the largest and fastest growing topics on the disk that fills first. Then list the partitions that
are leaderless, under-replicated or moving, in that order.

  REPLICAS          Nodes that store the partition, including those being added or removed.
  IN SYNC           Replicas that are up and have caught up within replica.lag.time.max.ms. They
                    may lack the newest acknowledged records.
  ADDING, REMOVING  Replicas of a move that is in progress.
  WAITS FOR         What must happen next.

After a restore or "oncemq cluster recover", a partition is under-replicated until it has grown back
to its replication factor. To stay on fewer nodes, use "oncemq topic alter --replication-factor".

The command also responds when nodes are down or frozen. Without a majority it warns that the result
may be outdated. The exit code is 0 even if the cluster is unhealthy.

` + cmdutil.ClientHelp,
		Example: `  oncemq cluster status
  # before stopping the next node
  oncemq cluster status --wait
  oncemq cluster status --json | jq .under_replicated`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().IntVar(&o.limit, "limit", 50, "list at most `N` partitions")
	cmd.Flags().BoolVar(&o.wait, "wait", false, "first wait until all metadata voters are up and no partition is leaderless, under-replicated or moving")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.limit < 0 || o.limit > adminapi.ListedMax {
			return fmt.Errorf("--limit: invalid value %d: must be from 0 to %d", o.limit, adminapi.ListedMax)
		}
		return client.RunAdmin(o.run)
	}
	return cmd
}

// run prints the state of a cluster. An unhealthy cluster is a result, not an error.
func (o statusOptions) run(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) error {
	arguments := adminapi.StatusArguments{Listed: o.limit}
	s, err := a.Status(ctx, arguments, false)
	if err == nil && o.wait {
		s, err = a.Wait(ctx, arguments, untilHealthy)
	}
	if err != nil {
		return fmt.Errorf("get cluster status: %w", err)
	}
	warnIfOutdated(env, s)
	if o.json {
		return cmdutil.PrintJSON(env.Out, s)
	}
	return printStatus(env.Out, s)
}

func printStatus(w io.Writer, s adminapi.Status) error {
	err := errors.Join(
		escape.Linef(w, "Cluster ID:       %s", s.ClusterID),
		escape.Linef(w, "Cluster version:  %s", describeVersion(s)),
		escape.Linef(w, "Metadata quorum:  %s", describeQuorum(s.Quorum)),
		escape.Linef(w, "Partitions:       %s", describePartitionCounts(s)),
		escape.Linef(w, ""),
		nodeTable(s, false).Print(w))
	for _, n := range s.Nodes {
		switch {
		case n.OutOfInodes:
			err = errors.Join(err, escape.Linef(w, "Node %d is out of inodes: %s", n.ID, diskspace.InodeAdvice))
		case n.DiskFull:
			err = errors.Join(err, escape.Linef(w, "Node %d is out of disk space, and stores no new records", n.ID))
		case n.DiskUsage != nil && n.DiskUsage.Filling:
			err = errors.Join(err, escape.Linef(w,
				"Node %d will be out of disk space in %s: enlarge its disk, or limit the retention of a topic", n.ID, describeFullIn(n)))
		}
		if n.WaitsFor != "" {
			err = errors.Join(err, escape.Linef(w, "The decommission of node %d waits for %s", n.ID, n.WaitsFor))
		}
	}
	return errors.Join(err, printDiskUsage(w, s), printPartitions(w, s))
}

func printPartitions(w io.Writer, s adminapi.Status) error {
	if len(s.Partitions) == 0 {
		return nil
	}
	t := cmdutil.NewTable("TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN SYNC", "ADDING", "REMOVING", "WAITS FOR")
	for _, p := range s.Partitions {
		t.Add(p.Topic, p.Partition, cmdutil.NumberOr(p.Leader, "none"), humanize.IDs(p.Replicas), cmp.Or(humanize.IDs(p.InSync), "?"),
			cmp.Or(humanize.IDs(p.Adding), "-"), cmp.Or(humanize.IDs(p.Removing), "-"), p.WaitsFor)
	}
	err := errors.Join(escape.Linef(w, ""), t.Print(w))
	if more := s.Affected - len(s.Partitions); more > 0 && err == nil {
		return escape.Linef(w, "and %s more; --limit N lists up to N", humanize.Int(int64(more)))
	}
	return err
}

func describeVersion(s adminapi.Status) string {
	newest := newestVersion(s)
	switch outdated := nodeIDs(s, func(n adminapi.Node) bool { return n.VersionMax != nil && *n.VersionMax < newest }); {
	case newest <= s.Version:
		return fmt.Sprint(s.Version)
	case len(outdated) > 0:
		return fmt.Sprintf("%d (for version %d, upgrade %s, then run `oncemq cluster finalize`)", s.Version, newest, humanize.Nodes(outdated))
	}
	return fmt.Sprintf("%d (`oncemq cluster finalize` raises it to %d)", s.Version, newest)
}

func describeQuorum(q adminapi.Quorum) string {
	var voters, observers []int32
	for _, m := range q.Members {
		if m.Voter {
			voters = append(voters, m.Node)
		} else {
			observers = append(observers, m.Node)
		}
	}
	parts := []string{"leader " + cmdutil.NumberOr(q.Leader, "none"), fmt.Sprint("term ", q.Term), "voters " + humanize.IDs(voters)}
	if len(observers) > 0 {
		parts = append(parts, "observers "+humanize.IDs(observers))
	}
	if q.Moving {
		parts = append(parts, "members are changing")
	}
	return strings.Join(parts, "; ")
}

func describePartitionCounts(s adminapi.Status) string {
	text := fmt.Sprintf("%s; %s leaderless, %s under-replicated, %s moving", humanize.Int(int64(s.PartitionCount)),
		humanize.Int(int64(s.Leaderless)), humanize.Int(int64(s.UnderReplicated)), humanize.Int(int64(s.Moving)))
	if s.BytesLeft > 0 {
		text += " with " + cmdutil.FormatBytes(float64(s.BytesLeft)) + " left to copy"
	}
	if s.WaitingForSpace > 0 {
		text += "; " + humanize.Int(int64(s.WaitingForSpace)) + " waiting for disk space"
	}
	return text
}

func untilHealthy(s adminapi.Status) (cmdutil.WorkLeft, error) {
	down := nodeIDs(s, func(n adminapi.Node) bool { return !n.Up && metadataRole(s.Quorum, n.ID) == "voter" })
	switch {
	case s.Affected > 0:
		return cmdutil.WorkLeft{Steps: s.Affected, Bytes: s.BytesLeft, Text: humanize.Count(int64(s.Affected), "partition") + " left"}, nil
	case len(down) > 0:
		return cmdutil.WorkLeft{Steps: 1, Text: "the metadata quorum waits for " + humanize.Nodes(down)}, nil
	case s.Quorum.Moving:
		return cmdutil.WorkLeft{Steps: 1, Text: "the metadata quorum is changing"}, nil
	}
	return cmdutil.WorkLeft{}, nil
}
