package group

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// describeOptions is the command line of `group describe`.
type describeOptions struct {
	names []string // empty: all groups
	held  int      // the most held keys to list for each group
	json  bool
}

const describeHelp = `Show the coordinator, total lag and partitions of the given groups, or of all groups. After a
minute without a member or a commit, a consumer group also shows how long it has been idle.

  COMMITTED              Offset at which the group resumes; "-" if it has none. It is 0 in a
                         partition that was added after the group began to read the topic.
  END                    Offset of the next record.
  LAG                    Records from COMMITTED to END that are not deleted.
  CLIENT, HOST, MEMBER   Assigned member; "-" if there is none.

A "missed" line names the offsets that retention or a trim deleted before a consumer group committed
them. It is shown until the group commits a later offset.

Transaction markers, aborted records and dropped duplicates are neither lag nor missed. A partition
remembers its last 128 such offset gaps. Older ones count as records, and so
do offsets that compaction has removed. If a partition has an open transaction, a line gives its
last stable offset, at which read_committed consumers wait.

Members without partitions are listed last.

A share group has these columns instead, and a table of its members:

  START                  All records before this offset are finished; "-" if the group has none yet.
  LAG                    Records from START to END that are not finished.
  LOCKED                 Unfinished records that members are working on.
  WAITING DEAD LETTERS   Failed records whose dead letters are not written yet. "oncemq group retry
                         GROUP --all --dry-run" lists those that are written.
  DELAYED                Records that wait for their next attempt; shown only if there are any.
  HELD                   Keys of an ordered queue whose oldest record has failed, and which wait for
                         "oncemq group retry" or "oncemq group skip"; shown only if there are any.
  BLOCKED                Records that wait behind those failed ones.

The first line also counts the open dead letters, which are neither retried nor skipped, and are no
part of the lag.

Only OnceMQ reports the columns after LAG. In JSON, START is committed_offset. A line that begins with
"delivery has stopped" says why the group, or some partitions, get no new records.

A further table lists the first held keys:

  HELD KEY   The record key; "?" if you may not read the topic, or the record is deleted or unreadable.
  RECORD     The failed record, as TOPIC:PARTITION:OFFSET.
  ATTEMPTS   Its deliveries since an operator last retried it.
  BLOCKED    The key's later records, as far as the workers' fetches have read the partition.

A share group has no "missed" line, because the partition's leader finishes deleted records. The
leader logs "records were deleted before a share group finished them", and counts them in
oncemq_share_group_records_total{outcome="deleted"}.

Unavailable values are "?", or null in JSON, and cause exit code 1 unless the partition does not
exist.

` + cmdutil.ClientHelp

func describeCommand() *cobra.Command {
	var o describeOptions
	cmd := &cobra.Command{
		Use:   "describe [GROUP...]",
		Short: "Show the offsets, lag and members of groups",
		Long:  describeHelp,
		Example: `  oncemq group describe billing
  # total lag of each group
  oncemq group describe --json | jq -r '"\(.group) \(.lag)"'`,
		Args: func(_ *cobra.Command, args []string) error { return cmdutil.RejectDuplicates("group", args) },

		ValidArgsFunction: cmdutil.CompleteGroups,
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().IntVar(&o.held, "held", heldDefault, "list up to `N` held keys of each ordered queue")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.names = args
		if o.held < 0 || o.held > heldMax {
			return fmt.Errorf("--held must be from 0 to %d", heldMax)
		}
		return client.Run(o.run)
	}
	return cmd
}

// run prints groups with their members, offsets and lag. A failure does not stop the other
// groups and is returned at the end.
func (o describeOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	var missing adminclient.Failures
	set := adminclient.GroupSet{adminclient.AnyCoordinator: o.names}
	if len(o.names) == 0 {
		listed := c.Leaders(env.Now).ListGroups(ctx, nil, &missing)
		set = adminclient.ByCoordinator(listed)
		for _, g := range listed {
			o.names = append(o.names, g.Group)
		}
	}
	if len(o.names) > 1 {
		c.LearnTopicIDs(ctx)
	}
	groups := c.DescribeGroups(ctx, set)
	var list []adminclient.Group
	for _, name := range o.names {
		if g := groups[name]; g.Err != nil {
			missing.Add(explainMissingGroup(ctx, c, name, g.Err), "describe group %s", escape.Name(name))
		} else {
			list = append(list, g.Value)
		}
	}
	c.Leaders(env.Now).AddLag(ctx, list, metadata.CheckTopicName, &missing)
	c.AddIdle(ctx, list, &missing)
	addHeldKeys(ctx, c, list, o.held, &missing)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	return errors.Join(printDescribedGroups(env, list, o.json), missing.Err())
}

// explainMissingGroup returns err, or a better error for a name that has only settings.
func explainMissingGroup(ctx context.Context, c *cmdutil.Connection, name string, err error) error {
	if !errors.Is(err, adminclient.ErrNoGroup) {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()
	configs, _ := c.GroupConfigs(ctx, name)
	if slices.ContainsFunc(configs, func(config adminclient.GroupConfig) bool { return config.Source == "group" }) {
		return errors.New("it does not exist until a member joins, but has settings; see `oncemq group config`")
	}
	return err
}

// idleShownMin is the shortest idle time in the summary of a group. A consumer that assigns partitions
// itself is no member, so its group is idle between any two commits.
const idleShownMin = time.Minute

func printDescribedGroups(env cmdutil.Env, list []adminclient.Group, asJSON bool) error {
	if asJSON {
		return cmdutil.PrintJSON(env.Out, list...)
	}
	out := bufio.NewWriter(env.Out) // keeps the first error for Flush
	for i, g := range list {
		if i > 0 {
			_ = out.WriteByte('\n')
		}
		if g.IsShare() {
			printShareGroup(out, &g)
			continue
		}

		about := []string{g.State, humanize.Count(int64(len(g.Members)), "member")}
		if g.Idle != nil && *g.Idle >= idleShownMin.Milliseconds() {
			about = append(about, "idle "+formatIdle(g.Idle))
		}
		if g.ProtocolType != "" {
			about = append(about, "protocol "+escape.Name(strings.TrimSuffix(g.ProtocolType+"/"+g.Protocol, "/")))
		}
		if g.Epoch != nil {
			about = append(about, fmt.Sprintf("type %s, epoch %d", g.Type, *g.Epoch))
		}
		lagText := "nothing committed"
		if g.HasCommitted() {
			lagText = "lag " + cmdutil.NumberOr(g.Lag, "?")
		}
		if g.Missed != nil && *g.Missed > 0 {
			lagText += fmt.Sprintf(", missed %d", *g.Missed)
		}
		_ = escape.Linef(out, "%s: %s, coordinator %d, %s", escape.Name(g.Group), strings.Join(about, ", "), g.Coordinator, lagText+hiddenNote(&g))
		if len(g.Partitions)+len(g.Members) > 0 {
			_ = groupTable(&g).Print(out)
		}
		for _, p := range g.Partitions {
			if p.LastStable != nil {
				_ = escape.Linef(out, "%s", adminclient.DescribeHold(adminclient.TopicPartition{Topic: p.Topic, Partition: p.Partition}, *p.LastStable))
			}
			if p.Missed != nil && *p.Missed > 0 {
				_ = escape.Linef(out, "missed: offsets %d to %d of %s/%d were deleted before the group committed them",
					*p.Committed, p.Start-1, escape.Name(p.Topic), p.Partition)
			}
		}
	}
	return out.Flush()
}

// hiddenNote returns what must follow a group's totals.
func hiddenNote(g *adminclient.Group) string {
	if g.HiddenTopics {
		return " (without the topics that you may not describe)"
	}
	return ""
}

// printShareGroup leaves its write errors in out.
func printShareGroup(out *bufio.Writer, g *adminclient.Group) {
	lagText := "no start offsets"
	if g.HasCommitted() {
		lagText = "lag " + cmdutil.NumberOr(g.Lag, "?")
	}
	members := humanize.Count(int64(len(g.Members)), "member")
	_ = escape.Linef(out, "%s: %s, %s, %s, coordinator %d, %s",
		escape.Name(g.Group), shareKind(g), g.State, members, g.Coordinator, lagText+openLettersNote(g)+heldNote(g)+hiddenNote(g))
	printStops(out, g)

	if len(g.Partitions) > 0 {
		_ = shareTable(g).Print(out)
	}
	for _, p := range g.Partitions {
		if p.LastStable != nil {
			_ = escape.Linef(out, "%s", adminclient.DescribeHold(adminclient.TopicPartition{Topic: p.Topic, Partition: p.Partition}, *p.LastStable))
		}
	}
	if g.DeadLetters != nil && *g.DeadLetters > 0 {
		_ = escape.Linef(out, "if dead letters keep waiting, the log of the partition's leader says why: search it for %q",
			"failed to write a share group's dead letters")
	}
	printHeldKeys(out, g)

	if len(g.Members) > 0 {
		t := cmdutil.NewTable("CLIENT", "HOST", "MEMBER", "TOPICS")
		for _, m := range g.Members {
			t.Add(m.Client, m.Host, m.ID, strings.Join(m.Topics, ","))
		}
		_ = t.Print(out)
	}
}

// shareTable returns a row for each partition of a share group.
func shareTable(g *adminclient.Group) *cmdutil.Table {
	columns := []any{"TOPIC", "PARTITION", "START", "END", "LAG", "LOCKED", "WAITING DEAD LETTERS"}
	if g.Delayed > 0 {
		columns = append(columns, "DELAYED")
	}
	if g.Held > 0 {
		columns = append(columns, "HELD", "BLOCKED")
	}

	t := cmdutil.NewTable(columns...)
	for _, p := range g.Partitions {
		absent, absentLag := "-", "-"
		if p.Err != nil {
			absent = "?"
		}
		if p.HasOffset() {
			absentLag = "?"
		}

		reported := func(n int64) any {
			if p.Locked == nil {
				return absent
			}
			return n
		}

		cells := []any{
			p.Topic, p.Partition, cmdutil.NumberOr(p.Committed, absent), cmdutil.NumberOr(p.End, "?"), cmdutil.NumberOr(p.Lag, absentLag),
			cmdutil.NumberOr(p.Locked, absent), cmdutil.NumberOr(p.DeadLetters, absent),
		}
		if g.Delayed > 0 {
			cells = append(cells, reported(p.Delayed))
		}
		if g.Held > 0 {
			cells = append(cells, reported(p.Held), reported(p.Blocked))
		}
		t.Add(cells...)
	}
	return t
}

// groupTable returns a row for each partition, then one for each member without partitions.
func groupTable(g *adminclient.Group) *cmdutil.Table {
	t := cmdutil.NewTable("TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "CLIENT", "HOST", "MEMBER")
	shown := make(map[*adminclient.Member]bool)
	for _, p := range g.Partitions {
		lagText, m := "-", cmp.Or(p.Reader, &adminclient.Member{ID: "-", Client: "-", Host: "-"})
		if p.Committed != nil {
			lagText = cmdutil.NumberOr(p.Lag, "?")
		}
		shown[p.Reader] = true
		t.Add(p.Topic, p.Partition, cmdutil.NumberOr(p.Committed, "-"), cmdutil.NumberOr(p.End, "?"), lagText, m.Client, m.Host, m.ID)
	}
	for i := range g.Members {
		if m := &g.Members[i]; !shown[m] {
			t.Add("-", "-", "-", "-", "-", m.Client, m.Host, m.ID)
		}
	}
	return t
}
