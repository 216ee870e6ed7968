package group

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// resetOptions is the command line of `group reset`.
type resetOptions struct {
	group   string
	topics  []topicPartitions // empty: all topics with a committed offset
	to      offsetspec.Range
	shift   int64 // unless 0, move the committed offset by this much and ignore To
	share   bool  // the group is a share group, or is to become one
	execute bool  // commit the offsets; otherwise only print them
	json    bool
}

const resetHelp = `Reset the committed offsets of a consumer group, or the start offsets of a share group. The command
prints the old and new offsets, and changes nothing without --execute. The old offsets are not saved
anywhere else.

New offset (--to)
  beginning   The oldest record.
  end         New records only.
  N           Offset N.
  -N          The last N records of each partition.
  s@TIME      The first record at or after TIME; see "oncemq consume --help".

--shift N moves the committed offset forward by N records, and --shift -N moves it back. An offset
outside a partition's log is clamped to the nearest valid one, with a warning. Transaction markers
and aborted records count as records, and "end" lies past any open transaction, with a warning.

Stop the group's members first, because they would ignore the reset. The group need not exist:
consumers that join it later start at the new offsets. It becomes a consumer group, or with --share a
share group. If a selected partition is unavailable, nothing is changed.

A share group gets all records from the new offset again, even those that it has accepted, and even if
the offset stays the same. Delivery counts start over, and waiting dead letters are not written.

` + cmdutil.ClientHelp

func resetCommand() *cobra.Command {
	var o resetOptions
	var topics []string
	var allTopics bool
	var to string
	cmd := &cobra.Command{
		Use:   "reset GROUP (--topic TOPIC | --all-topics) (--to OFFSET | --shift N)",
		Short: "Reset the offsets of a consumer group or share group",
		Long:  resetHelp,
		Example: `  # preview the change
  oncemq group reset billing --topic payments --to beginning
  # read the last hour again
  oncemq group reset billing --all-topics --to s@-1h --execute
  # skip one record of payments/0
  oncemq group reset billing --topic payments:0 --shift 1 --execute
  # a new share group that starts with the oldest record
  oncemq group reset workers --share --topic payments --to beginning --execute`,
		Args:              cmdutil.ExactlyOne("group"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteGroups),
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	topicFlag(cmd, &topics, "reset `TOPIC[:PARTITION,...]`; may be repeated")
	flags.BoolVar(&allTopics, "all-topics", false, "reset all topics in which the group has committed offsets")
	flags.StringVar(&to, "to", "", "new `OFFSET`: beginning, end, N, -N or s@TIME")
	flags.Int64Var(&o.shift, "shift", 0, "move the committed offset forward by `N` records, or back by -N")
	flags.BoolVar(&o.share, "share", false, "create a share group if the group does not exist")
	flags.BoolVar(&o.execute, "execute", false, "commit the new offsets instead of only printing them")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.group = args[0]
		if err := errors.Join(cmdutil.ExclusiveFlags(cmd, "topic", "all-topics"), cmdutil.ExclusiveFlags(cmd, "to", "shift")); err != nil {
			return err
		}
		if len(topics) == 0 && !allTopics {
			return errors.New("either --topic or --all-topics is required")
		}
		if o.topics, err = cmdutil.ParseFlag("--topic", topics, parseTopicPartitions); err != nil {
			return err
		}
		switch {
		case flags.Changed("to"):
			if o.to, err = offsetspec.ParseStart(to, cmdutil.EnvOf(cmd).Now()); err != nil {
				return fmt.Errorf("--to: %w", err)
			}
		case o.shift == 0:
			return errors.New("either --to or a non-zero --shift is required")
		}
		return client.Run(o.run)
	}
	return cmd
}

// run commits new offsets for a group without members and prints them next to the old ones. The
// group need not exist. Nothing is committed unless the new offset of every partition is known.
// Rejected commits are returned as an error at the end.
func (o resetOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	n, name := env.Reporter(), escape.Name(o.group)
	if err := o.checkGroup(ctx, n, c); err != nil {
		return err
	}
	committed, err := fetchCommitted(ctx, c, o.group, o.share)
	if err != nil {
		return err
	}
	var missing adminclient.Failures
	list := planReset(ctx, c, env, o, committed, &missing)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	if err := missing.Err(); err != nil {
		if !o.execute && len(list) > 0 {
			err = errors.Join(o.print(env, list), err)
		}
		return fmt.Errorf("%w\nnothing was changed", err)
	}
	if len(list) == 0 {
		return fmt.Errorf("group %s has no committed offsets in the selected topics; use --topic and --to", name)
	}
	if o.share {
		partitions := make([]adminclient.TopicPartition, len(list))
		for i, p := range list {
			partitions[i] = adminclient.TopicPartition{Topic: p.Topic, Partition: p.Partition}
		}
		warnOfLostDeadLetters(ctx, env, c, o.group, partitions)
	}
	if o.execute {
		err = c.CommitReset(ctx, o.group, o.share, list)
	}
	err = errors.Join(o.print(env, list), err)
	if !o.execute && err == nil {
		n.Printf("dry run: nothing was changed; use --execute to apply")
	}
	return err
}

// checkGroup fails unless the group can be reset, and sets o.share for a share group.
func (o *resetOptions) checkGroup(ctx context.Context, n *cmdutil.Reporter, c *cmdutil.Connection) error {
	g, name := c.GroupMembers(ctx, adminclient.OneGroup(o.group))[o.group], escape.Name(o.group)
	creates := errors.Is(g.Err, adminclient.ErrNoGroup) && len(o.topics) > 0 && o.shift == 0
	switch {
	case creates && o.share:
		n.Printf("share group %s does not exist yet; members that join it will start at these offsets", name)
	case creates:
		n.Printf("group %s does not exist yet; consumers that join it will start at these offsets (for a share group, add --share)", name)
	case g.Err != nil:
		return fmt.Errorf("reset group %s: %w", name, adminclient.Simplify(g.Err))
	case o.share && !g.Value.IsShare():
		return fmt.Errorf("--share: group %s is a consumer group; delete it first, or use another name", name)
	case len(g.Value.Members) > 0:
		return fmt.Errorf("group %s has active members, which would ignore the reset; stop them first: %s", name, formatMembers(g.Value.Members))
	case g.Value.IsShare():
		o.share = true
		n.Printf("after a reset, share group %s gets all records from the new offsets, even those that it has accepted", name)
		o.warnOfHolds(ctx, n, c)
	}
	return nil
}

// warnOfHolds warns of the held keys, because the records behind those have no dead letter.
func (o *resetOptions) warnOfHolds(ctx context.Context, n *cmdutil.Reporter, c *cmdutil.Connection) {
	var held, blocked int64
	for _, p := range c.SharePartitions(ctx, adminclient.OneGroup(o.group))[o.group].Value {
		held += p.Held
		blocked += p.Blocked
	}

	if held > 0 {
		n.Printf("warning: the group has %s, and %s behind them; a reset ends the holds of its partitions, and never delivers "+
			"those records that are below the new offsets", humanize.Count(held, "held key"), humanize.Count(blocked, "record"))
	}
}

// namesMax limits the members listed in an error.
const namesMax = 5

// formatMembers lists up to namesMax members.
func formatMembers(members []adminclient.Member) string {
	var all []string
	for i, m := range members {
		if i == namesMax {
			all = append(all, fmt.Sprintf("%d more", len(members)-i))
			break
		}
		all = append(all, fmt.Sprintf("%s at %s (%s)", escape.Name(m.Client), escape.Name(strings.TrimPrefix(m.Host, "/")), escape.Name(m.ID)))
	}
	return strings.Join(all, ", ")
}

// planReset computes the new offset of each partition, and adds those that it cannot to missing.
func planReset(ctx context.Context, c *cmdutil.Connection, env cmdutil.Env, o resetOptions, committed kadm.OffsetResponses, missing *adminclient.Failures) []adminclient.ResetPartition {
	if len(o.topics) == 0 {
		for _, topic := range committed.Partitions().Sorted().Topics() {
			o.topics = append(o.topics, topicPartitions{Topic: topic})
		}
	}
	l, chosen := selectTopics(ctx, c, env, o.topics, missing)
	return l.PlanReset(ctx, adminclient.Reset{
		Group: o.group, Partitions: chosen, Committed: committed, To: o.to, Shift: o.shift, DryRun: !o.execute, Notef: env.Reporter().Printf,
	}, missing)
}

// selectTopics returns the selected partitions, sorted within each topic, and their leaders. It
// adds those that do not exist to missing.
func selectTopics(ctx context.Context, c *cmdutil.Connection, env cmdutil.Env, selected []topicPartitions, missing *adminclient.Failures) (*adminclient.Leaders, []adminclient.TopicPartition) {
	names := make([]string, len(selected))
	for i, t := range selected {
		names[i] = t.Topic
	}
	l := c.Leaders(env.Now, cmdutil.ExistingTopics(names, c.LookupTopics(ctx, names), missing)...)
	var chosen []adminclient.TopicPartition
	for _, t := range selected {
		detail, exists := l.Topics[t.Topic]
		if !exists {
			continue
		}
		if len(t.Partitions) == 0 {
			t.Partitions = []int32{cmdutil.AnyPartition}
		}
		for _, partition := range slices.Compact(slices.Sorted(slices.Values(t.Partitions))) {
			partitions, err := cmdutil.SelectPartitions(detail, partition)
			missing.AddError(err)
			chosen = append(chosen, adminclient.PartitionsOf(t.Topic, partitions)...)
		}
	}
	return l, chosen
}

func (o resetOptions) print(env cmdutil.Env, list []adminclient.ResetPartition) error {
	if o.json {
		return cmdutil.PrintJSON(env.Out, list...)
	}

	old := "COMMITTED"
	if o.share {
		old = "START"
	}
	t := cmdutil.NewTable("TOPIC", "PARTITION", old, "NEW")
	for _, p := range list {
		if p.Error == "" {
			t.Add(p.Topic, p.Partition, cmdutil.NumberOr(p.Committed, "-"), p.New)
		}
	}
	return t.Print(env.Out)
}
