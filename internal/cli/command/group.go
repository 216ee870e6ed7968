package command

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/cli"
)

func groupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "group",
		Short: "List, describe, reset and delete consumer groups",
		Long: `Manage consumer groups. The members of a group share a topic's partitions: each partition is read by
one member. The group commits its offset in each partition, so when a member stops, another resumes
from there. "oncemq consume TOPIC --group GROUP" joins a group.

A killed consumer remains a member until its session times out, after 45 s with most clients.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(groupListCommand(), withGroupFlag(groupDescribeCommand()), withGroupFlag(groupResetCommand()), withGroupFlag(groupDeleteCommand()))
	return cmd
}

func groupListCommand() *cobra.Command {
	var o cli.ListGroupsOptions
	var states []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List consumer groups",
		Long: `List consumer groups in alphabetical order.

  STATE      Stable (members are consuming), Empty (no members), or PreparingRebalance,
             CompletingRebalance, Assigning and Reconciling (partitions are being reassigned).
  PROTOCOL   Protocol type: consumer, or another use of groups such as connect.
  MEMBERS    Number of members.
  TYPE       The members' group.protocol: classic, or consumer if the broker assigns partitions.

` + clientHelp,
		Example: `  oncemq group list
  # groups without members
  oncemq group list --state Empty --json | jq -r .group`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().StringSliceVar(&states, "state", nil, "list only groups in `STATE[,...]`")
	completeWord(cmd, "state", cli.GroupStates...)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.States, err = parseFlag("--state", states, cli.ParseGroupStates); err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.ListGroups(cmd.Context(), environment(), o))
	}
	return cmd
}

func groupDescribeCommand() *cobra.Command {
	var o cli.DescribeGroupsOptions
	cmd := &cobra.Command{
		Use:   "describe [GROUP...]",
		Short: "Show the offsets, lag and members of consumer groups",
		Long: `Show the coordinator, total lag and partitions of the given consumer groups, or of all groups.

  COMMITTED              Offset at which the group resumes; "-" if it has none.
  END                    Offset of the next record.
  LAG                    END minus COMMITTED.
  CLIENT, HOST, MEMBER   Assigned member; "-" if there is none.

Members without partitions are listed last. Unavailable values are "?", or null in JSON, and cause
exit code 1 unless the partition does not exist.

` + clientHelp,
		Example: `  oncemq group describe billing
  # total lag of each group
  oncemq group describe --json | jq -r '"\(.group) \(.lag)"'`,
		Args: func(_ *cobra.Command, args []string) error { return rejectDuplicates("group", args) },

		ValidArgsFunction: completeGroups,
	}
	brokers := brokersFlag(cmd)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.DescribeGroups(cmd.Context(), environment(), o))
	}
	return cmd
}

func groupResetCommand() *cobra.Command {
	var o cli.ResetGroupOptions
	var topics []string
	var allTopics bool
	var to string
	cmd := &cobra.Command{
		Use:   "reset GROUP (--topic TOPIC | --all-topics) (--to OFFSET | --shift N)",
		Short: "Reset the committed offsets of a consumer group",
		Long: `Reset the committed offsets of a consumer group. The command prints the old and new offsets, and
changes nothing without --execute. The old offsets are not saved anywhere else.

New offset (--to)
  beginning   The oldest record.
  end         New records only.
  N           Offset N.
  -N          The last N records of each partition.
  s@TIME      The first record at or after TIME; see "oncemq consume --help".

--shift N moves the committed offset forward by N records, and --shift -N moves it back. An offset
outside a partition's log is clamped to the nearest valid one, with a warning.

Stop the group's members first, because they would ignore the reset. The group need not exist:
consumers that join it later start at the new offsets. If a selected partition is unavailable,
nothing is changed.

` + clientHelp,
		Example: `  # preview the change
  oncemq group reset billing --topic payments --to beginning
  # read the last hour again
  oncemq group reset billing --all-topics --to s@-1h --execute
  # skip one record of payments/0
  oncemq group reset billing --topic payments:0 --shift 1 --execute`,
		Args:              exactlyOne("group"),
		ValidArgsFunction: completeGroup,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	groupTopicFlag(cmd, &topics, "reset `TOPIC[:PARTITION,...]`; may be repeated")
	flags.BoolVar(&allTopics, "all-topics", false, "reset all topics in which the group has committed offsets")
	flags.StringVar(&to, "to", "", "new `OFFSET`: beginning, end, N, -N or s@TIME")
	flags.Int64Var(&o.Shift, "shift", 0, "move the committed offset forward by `N` records, or back by -N")
	flags.BoolVar(&o.Execute, "execute", false, "commit the new offsets instead of only printing them")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Group = args[0]
		if err := errors.Join(exclusiveFlags(cmd, "topic", "all-topics"), exclusiveFlags(cmd, "to", "shift")); err != nil {
			return err
		}
		if len(topics) == 0 && !allTopics {
			return errors.New("either --topic or --all-topics is required")
		}
		if o.Topics, err = parseFlag("--topic", topics, cli.ParseTopicPartitions); err != nil {
			return err
		}
		switch {
		case flags.Changed("to"):
			if o.To, err = offsetspec.ParseStart(to, time.Now()); err != nil {
				return fmt.Errorf("--to: %w", err)
			}
		case o.Shift == 0:
			return errors.New("either --to or a non-zero --shift is required")
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.ResetGroup(cmd.Context(), environment(), o))
	}
	return cmd
}

func groupDeleteCommand() *cobra.Command {
	var o cli.DeleteGroupsOptions
	var topics []string
	cmd := &cobra.Command{
		Use:   "delete GROUP...",
		Short: "Delete consumer groups or some of their offsets",
		Long: `Delete consumer groups with all their committed offsets. This cannot be undone: if stdin is a
terminal, the command asks for confirmation unless --yes is given. Consumers that join later start
as a new group.

A group with members cannot be deleted; stop them first. A failure does not affect the other groups.

With --topic, only the group's offsets in those topics are deleted.

` + clientHelp,
		Example: `  # the group no longer reads this topic
  oncemq group delete billing --topic payments
  # in a script that may run again
  oncemq group delete billing --if-exists`,
		Args:              atLeastOne("group"),
		ValidArgsFunction: completeGroups,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	yesFlag(cmd, &o.Yes)
	groupTopicFlag(cmd, &topics, "delete only offsets in `TOPIC[:PARTITION,...]`; may be repeated")
	flags.BoolVar(&o.IfExists, "if-exists", false, "succeed if a group does not exist")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		if len(topics) == 0 {
			return failed(cli.DeleteGroups(cmd.Context(), environment(), o))
		}
		if err := errors.Join(exclusiveFlags(cmd, "topic", "if-exists"), exactlyOne("group")(cmd, args)); err != nil {
			return err
		}
		offsets := cli.DeleteOffsetsOptions{Brokers: o.Brokers, Group: args[0], Yes: o.Yes, JSON: o.JSON}
		if offsets.Topics, err = parseFlag("--topic", topics, cli.ParseTopicPartitions); err != nil {
			return err
		}
		return failed(cli.DeleteOffsets(cmd.Context(), environment(), offsets))
	}
	return cmd
}

// groupTopicFlag adds --topic.
func groupTopicFlag(cmd *cobra.Command, to *[]string, usage string) {
	cmd.Flags().StringArrayVarP(to, "topic", "t", nil, usage)
	_ = cmd.RegisterFlagCompletionFunc("topic", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return completeTopics(cmd, *to, typed)
	})
}
