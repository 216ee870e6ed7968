package topic

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// describeOptions is the command line of `topic describe`.
type describeOptions struct {
	names []string // empty: all topics
	// underReplicated selects partitions with a replica outside the ISR, and Unavailable those
	// without a leader. If both are set, either condition selects a partition.
	underReplicated, unavailable bool
	json                         bool
}

func describeCommand() *cobra.Command {
	var o describeOptions
	cmd := &cobra.Command{
		Use:   "describe [NAME...]",
		Short: "Show the settings and partitions of topics",
		Long: `Show the non-default settings and the partitions of the given topics, or of all topics.

  LEADER     Broker that accepts and serves the partition's records.
  REPLICAS   Brokers that store the partition, preferred leader first.
  IN SYNC    Replicas that are up and have caught up within replica.lag.time.max.ms (the ISR). They
             may lack the newest acknowledged records. Unknown without a leader.
  BEGIN      Log start offset: the oldest record that is still stored.
  END        Offset of the next record. END minus BEGIN is the number of records, unless
             compaction, idempotency keys or transactions have left offset gaps.
  SIZE       Size of the leader's log on disk, including its idempotency keys.

If a partition has an open transaction, a line gives its last stable offset, at which read_committed
consumers wait. For a mirror, a line gives its source and its last checkpoint; see "oncemq mirror". A
promoted topic remembers both, and when it was promoted and whether by force.

For a topic with dedup.by, a line says where its keys hold (dedup.scope). With topic scope, another
line appears while the leaders are on several nodes. A warning names a header that a leader has
ignored in the last 24 hours only because of its case. A line names the partitions that are still
learning the keys of their earlier records. There is a second table:

  KEYS HELD         Idempotency keys that the partition knows.
  EFFECTIVE WINDOW  dedup.window.ms, or less if dedup.keys.max has evicted keys early, or
                    the settings have changed.
  DROPPED           Records that were acknowledged and not stored: both duplicates and conflicts.
                    In JSON, this is "duplicates".
  CONFLICTS         Records with a known key and another payload, whether dropped or rejected.

The leader's node counts the last two in memory, so they fall at a restart or a leader change. A
third table has totals that survive both. It counts each acknowledged record
once, so a DROPPED record is either in TOTAL DUPLICATE or in TOTAL CONFLICTING:

  TOTAL STORED       Records with a new key.
  TOTAL DUPLICATE    Records with a known key and the same payload, which were dropped.
  TOTAL CONFLICTING  Records with a known key and another payload, which were dropped or kept in
                     __dedup_conflicts.
  TOTAL UNCHECKED    Records without an idempotency key, which were stored.

Unavailable values are "?", or null in JSON. For a partition without a leader that is a result: the
command warns and exits with 0. If any other value is unavailable, the exit code is 1.

` + cmdutil.ClientHelp,
		Example: `  oncemq topic describe payments
  # prints nothing if all partitions are healthy
  oncemq topic describe --under-replicated --unavailable
  # count the records of a topic without compaction, idempotency keys or transactions
  oncemq topic describe payments --json | jq '[.partitions[] | .end_offset - .begin_offset] | add'`,
		Args: func(_ *cobra.Command, args []string) error { return cmdutil.RejectDuplicates("topic", args) },

		ValidArgsFunction: cmdutil.CompleteTopics,
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	flags.BoolVar(&o.underReplicated, "under-replicated", false, "show only partitions with a replica that is missing or not in sync")
	flags.BoolVar(&o.unavailable, "unavailable", false, "show only partitions without a leader")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.names = args
		return client.Run(o.run)
	}
	return cmd
}

// run prints the current state of topics and their partitions. A partition without a leader is a
// result that the output shows, so it causes only a warning, as do the missing settings of a topic
// without any leader. Any other missing value is returned as an error at the end.
func (o describeOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	details, missing := topicsAfterLeaderWait(ctx, c, o.underReplicated || o.unavailable, o.names)
	moves, movesErr := c.MovesOf(ctx, details...)
	missing.Add(movesErr, "check for missing replicas")
	var selected []adminclient.TopicPartition
	for _, detail := range details {
		for _, p := range detail.Partitions.Sorted() {
			if at := (adminclient.TopicPartition{Topic: detail.Topic, Partition: p.Partition}); o.selects(p, moves[at]) {
				selected = append(selected, at)
			}
		}
	}
	list, warnings := c.Leaders(env.Now, details...).Describe(ctx, moves, selected, missing)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	err := printDescribedTopics(env.Out, list, o.json)
	env.Reporter().Warn(append(warnings, growthWarnings(list)...))
	return errors.Join(err, missing.Err())
}

// growthWarnings returns a warning for each topic whose partitions lack replicas, since the table
// shows only the replicas that exist.
func growthWarnings(list []adminclient.Topic) (warnings []string) {
	for _, t := range list {
		growing := 0
		for _, p := range t.Partitions {
			if p.GrowsTo > 0 {
				growing++
			}
		}

		if growing > 0 {
			warnings = append(warnings, "topic "+t.Topic+" is under-replicated: "+cmdutil.FormatPartitions(growing)+
				" must still grow to the replication factor; see `oncemq cluster status`")
		}
	}
	return warnings
}

// selects reports whether a partition is to be printed.
func (o describeOptions) selects(p kadm.PartitionDetail, m adminclient.Move) bool {
	return !o.unavailable && !o.underReplicated || o.unavailable && p.Leader < 0 || o.underReplicated && m.UnderReplicated(p)
}

// leaderWait is how long to wait before reporting a partition as leaderless. It covers an election
// and the propagation of its result, as for a topic just created through another broker.
const leaderWait = time.Second

// topicsAfterLeaderWait calls fetchTopics until all partitions have a leader or leaderWait has
// passed.
func topicsAfterLeaderWait(ctx context.Context, c *cmdutil.Connection, internal bool, names []string) ([]kadm.TopicDetail, *adminclient.Failures) {
	over := time.NewTimer(leaderWait)
	defer over.Stop()
	for {
		missing := new(adminclient.Failures)
		details := fetchTopics(ctx, c, internal, names, missing)
		if !slices.ContainsFunc(details, hasLeaderless) {
			return details, missing
		}
		select {
		case <-over.C:
		case <-ctx.Done():
		case <-time.After(adminclient.RetryInterval):
			continue
		}
		return details, missing
	}
}

func hasLeaderless(topic kadm.TopicDetail) bool {
	for _, p := range topic.Partitions {
		if p.Leader < 0 {
			return true
		}
	}
	return false
}

func printDescribedTopics(w io.Writer, list []adminclient.Topic, asJSON bool) error {
	if asJSON {
		return cmdutil.PrintJSON(w, list...)
	}
	out := bufio.NewWriter(w) // keeps the first error for Flush
	for i, t := range list {
		if i > 0 {
			_ = out.WriteByte('\n')
		}
		_ = escape.Linef(out, "%s: %s, replication factor %d", escape.Name(t.Topic), cmdutil.FormatPartitions(t.PartitionCount), t.ReplicationFactor)
		printMirror(out, t.Mirror)
		printPromotion(out, t.Promotion)
		if h := t.Handover; h != nil {
			_ = escape.Linef(out, "read-only: handed over to cluster %s at %s", escape.Name(h.ClusterID), h.Time.Format(time.RFC3339))
		}
		for _, name := range slices.Sorted(maps.Keys(t.Configs)) {
			_ = escape.Linef(out, "%s=%s", name, escape.Name(t.Configs[name]))
		}
		rows := cmdutil.NewTable("PARTITION", "LEADER", "REPLICAS", "IN SYNC", "BEGIN", "END", "SIZE")
		for _, p := range t.Partitions {
			size := "?"
			if p.Bytes != nil {
				size = cmdutil.FormatBytes(float64(*p.Bytes))
			}
			rows.Add(p.Partition, cmdutil.NumberOr(p.Leader, "none"), humanize.IDs(p.Replicas), cmp.Or(humanize.IDs(p.InSync), "?"), cmdutil.NumberOr(p.Begin, "?"), cmdutil.NumberOr(p.End, "?"), size)
		}
		_ = rows.Print(out)
		printKeyScope(out, t)
		printSplitLeaders(out, t)
		printLearning(out, t.Partitions)
		printKeys(out, t.Partitions)
		printKeyTotals(out, t.Partitions)
		for _, p := range t.Partitions {
			if p.LastStable != nil {
				_ = escape.Linef(out, "%s", adminclient.DescribeHold(adminclient.TopicPartition{Topic: t.Topic, Partition: p.Partition}, *p.LastStable))
			}
			printCorruptReplicas(out, p)
		}
	}
	return out.Flush()
}

// printMirror prints the source and the last checkpoint of a topic that is a mirror.
func printMirror(out *bufio.Writer, m *adminclient.MirrorStatus) {
	if m == nil {
		return
	}
	checkpoint := "none yet"
	switch {
	case m.Checkpoint != nil:
		checkpoint = m.Checkpoint.Format(time.RFC3339)
	case m.CheckpointError != "":
		checkpoint = "? (" + m.CheckpointError + ")"
	}
	_ = escape.Linef(out, "read-only mirror of cluster %s, %s; last checkpoint: %s", escape.Name(m.SourceClusterID), m.State, checkpoint)

	if m.Fault != "" {
		_ = escape.Linef(out, "mirror fault: %s", escape.Name(m.Fault))
	}
	if m.Warning != "" {
		_ = escape.Linef(out, "mirror warning: %s", escape.Name(m.Warning))
	}

	for _, d := range m.Differences {
		_ = escape.Linef(out, "mirror difference: %s", escape.Name(d.String()))
	}
	if m.OmittedDifferences > 0 {
		_ = escape.Linef(out, "further mirror differences: %d", m.OmittedDifferences)
	}
}

// printPromotion prints what a topic remembers of the mirror that it was.
func printPromotion(out *bufio.Writer, p *adminclient.Promotion) {
	if p == nil {
		return
	}
	_ = escape.Linef(out, "former mirror of cluster %s, topic ID %s", escape.Name(p.SourceClusterID), p.SourceTopicID)
	_ = escape.Linef(out, "%s", p)

	switch {
	case p.KeysComplete == nil:
	case *p.KeysComplete:
		_ = escape.Linef(out, "idempotency keys at the promotion: complete")
	default:
		_ = escape.Linef(out, "idempotency keys at the promotion: incomplete, so a resend may store records twice")
	}
}

// printCorruptReplicas prints a line for each corrupt replica of a partition.
func printCorruptReplicas(out *bufio.Writer, p adminclient.Partition) {
	for _, node := range p.Corrupt {
		effect := "; it leads only if no other replica can"
		switch {
		case slices.Contains(p.Offline, node):
			effect = " and offline"
		case len(p.Replicas) == 1:
			effect = "; its intact records are served"
		}
		_ = escape.Linef(out, "partition %d: the replica on node %d is corrupt%s", p.Partition, node, effect)
	}
}

// printKeyScope prints where a topic's idempotency keys hold, if it has any, and their earlier
// defaults.
func printKeyScope(out io.Writer, t adminclient.Topic) {
	keys := settings.TopicKeys(t.Configs)
	where := "per partition"
	switch {
	case keys.By == settings.KeyByNone:
		return
	case t.KeyScope == settings.TopicScope:
		where = "in the whole topic"
	case keys.By != settings.KeyByContent && t.Topic != adminclient.ConflictsTopic:
		where += "; with dedup.scope=topic they hold in all partitions"
	}
	_ = escape.Linef(out, "idempotency keys hold %s", where) // the caller's buffer keeps the error

	inEffect := maps.Clone(t.EarlierDefaults)
	maps.DeleteFunc(inEffect, func(name, _ string) bool { return t.Configs[name] != "" })
	if len(inEffect) > 0 {
		_ = escape.Linef(out, "defaults from before cluster version 6: %s", strings.Join(settings.Assignments(inEffect), ", "))
	}
}

// printSplitLeaders prints a line if the leaders of a topic with topic scope are on several nodes.
func printSplitLeaders(out io.Writer, t adminclient.Topic) {
	leaders := map[int32]bool{}
	for _, p := range t.Partitions {
		if p.Leader != nil {
			leaders[*p.Leader] = true
		}
	}

	if len(leaders) > 1 && t.KeyScope == settings.TopicScope {
		_ = escape.Linef(out, "the leaders are on several nodes, so new keys are checked over the network; see dedup.placement") // the caller's buffer keeps the error
	}
}

// printKeys prints a table of the partitions' idempotency keys, if any has some.
func printKeys(out io.Writer, partitions []adminclient.Partition) {
	if !slices.ContainsFunc(partitions, func(p adminclient.Partition) bool { return p.Keys != nil }) {
		return
	}
	rows := cmdutil.NewTable("PARTITION", "KEYS HELD", "EFFECTIVE WINDOW", "DROPPED", "CONFLICTS")
	for _, p := range partitions {
		if k := p.Keys; k == nil {
			rows.Add(p.Partition, "?", "?", "?", "?")
		} else {
			rows.Add(p.Partition, k.Held, humanize.Duration(time.Duration(k.Window)*time.Millisecond), k.Duplicates, k.Conflicts)
		}
	}
	_ = rows.Print(out) // the caller's buffer keeps the error
}

// printKeyTotals prints a table of the partitions' totals, if any has some. It ends with their sum
// only if all are known.
func printKeyTotals(out io.Writer, partitions []adminclient.Partition) {
	rows := cmdutil.NewTable("PARTITION", "TOTAL STORED", "TOTAL DUPLICATE", "TOTAL CONFLICTING", "TOTAL UNCHECKED")
	var sum adminclient.KeyTotals
	known := 0
	for _, p := range partitions {
		if p.Keys == nil || p.Keys.Totals == nil {
			rows.Add(p.Partition, "?", "?", "?", "?")
			continue
		}
		t := p.Keys.Totals
		rows.Add(p.Partition, t.Stored, t.Duplicate, t.Conflicting, t.Unchecked)
		sum.Stored += t.Stored
		sum.Duplicate += t.Duplicate
		sum.Conflicting += t.Conflicting
		sum.Unchecked += t.Unchecked
		known++
	}
	if known > 1 && known == len(partitions) {
		rows.Add("sum", sum.Stored, sum.Duplicate, sum.Conflicting, sum.Unchecked)
	}
	if known > 0 {
		_ = rows.Print(out) // the caller's buffer keeps the error
	}
}
