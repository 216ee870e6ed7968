package command

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/offsetspec"
)

func groupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "group",
		Short: "List, describe, reset and delete consumer groups",
		Long: `Consumers that name the same group share the partitions of a topic: each partition is read by one
of them. The group commits how far it is in each, and when a consumer stops, whoever gets its
partitions goes on from there. "oncemq consume TOPIC --group GROUP" is such a consumer.

One that was killed counts as a member until its session timeout is over: 45 s with most clients.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(groupListCommand(), groupDescribeCommand(), groupResetCommand(), groupDeleteCommand())
	return cmd
}

func groupListCommand() *cobra.Command {
	var o cli.ListGroupsOptions
	var states []string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the groups",
		Long: `List the groups in alphabetical order, with
  STATE      Stable: its members read; Empty: it has none; PreparingRebalance and
             CompletingRebalance: partitions are being shared out
  PROTOCOL   consumer; or what else the members use groups for, such as connect
  MEMBERS    how many there are

` + clientHelp,
		Example: `  oncemq group list
  # groups that nobody reads for
  oncemq group list --state Empty --json | jq -r .group`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().StringSliceVar(&states, "state", nil, "only groups in `STATE[,...]`")
	cmd.Flag("state").DefValue = "" // it would be printed as []
	completeWord(cmd, "state", cli.GroupStates...)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.States, err = parseFlag("--state", states, cli.ParseGroupStates); err != nil {
			return err
		}
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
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
		Short: "Show how far groups are, and who reads",
		Long: `Show groups, or all of them, as they are now: the broker that coordinates them, how far they are
behind, and of each partition
  COMMITTED   the offset at which the group would go on; a hyphen: it has committed none
  END         the offset that the next record will get
  LAG         END minus COMMITTED: the records that the group has before it
  CLIENT, HOST, MEMBER
              who reads it; hyphens: nobody does
Members without a partition come last. What no broker tells at the moment is a question mark, and
null in JSON.

` + clientHelp,
		Example: `  oncemq group describe billing
  # how far each group is behind
  oncemq group describe --json | jq -r '"\(.group) \(.lag)"'`,
		Args: func(_ *cobra.Command, args []string) error { return rejectDuplicates("group", args) },

		ValidArgsFunction: completeGroups,
	}
	brokers := brokersFlag(cmd)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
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
		Short: "Have a group go on from other offsets",
		Long: `Have a group go on from other offsets. The command prints the committed offsets and the new ones,
and changes nothing unless --execute is given. The old ones are not kept anywhere else.

Where to go on, --to
  beginning    the first record that is there
  end          records that come from now on
  N            offset N
  -N           the last N records of each partition
  s@TIME       the first record that is not older than TIME, which is written as for
               "oncemq consume"
--shift N skips N records from the committed offset, and --shift -N goes back by N. What lies
outside of a partition becomes its nearest offset, which is said.

The group must have no members, since they would go on from where they are. It need not exist:
consumers that join it later begin there.

` + clientHelp,
		Example: `  # what would change?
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
	flags.StringVar(&to, "to", "", "`OFFSET` to go on from: beginning, end, N, -N or s@TIME")
	flags.Int64Var(&o.Shift, "shift", 0, "skip `N` records from the committed offset, or go back by -N")
	flags.BoolVar(&o.Execute, "execute", false, "do it")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Group = args[0]
		if err := errors.Join(exclusiveFlags(cmd, "topic", "all-topics"), exclusiveFlags(cmd, "to", "shift")); err != nil {
			return err
		}
		if len(topics) == 0 && !allTopics {
			return errors.New("say with --topic TOPIC what to reset, or --all-topics")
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
			return errors.New("say with --to OFFSET where to go on, or with --shift N how far from there")
		}
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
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
		Short: "Delete groups, or some of their offsets",
		Long: `Delete groups with all offsets that they have committed. There is no way back: if stdin is a
terminal, the command asks first, unless --yes is given. Consumers that join such a group later
begin as in a new one.

A group with members cannot be deleted: stop them first. One that cannot be deleted does not
hinder the others.

With --topic the group stays, and only its offsets in those topics are deleted.

` + clientHelp,
		Example: `  # it does not read the topic any more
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
	flags.BoolVar(&o.IfExists, "if-exists", false, "a group that does not exist is no error")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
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
