package command

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli"
)

func topicCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "topic",
		Short: "Create, list, describe, alter, trim and delete topics",
		Long: `A topic is a named log in one or more partitions. Each partition is a log of its own, with
offsets from 0 on: what must stay in order goes into one partition, which records with the
same key do. Choose the number of partitions for the consumers that shall share the work.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(topicCreateCommand(), topicListCommand(), topicDescribeCommand(), topicAlterCommand(), topicTrimCommand(), topicDeleteCommand())
	return cmd
}

func topicCreateCommand() *cobra.Command {
	var o cli.CreateTopicOptions
	var partitions, replication int32
	var configs []string
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a topic",
		Long: `Create a topic. When the command ends with 0, every partition has a leader and can be used.

A name has 1 to 249 letters, digits, dots, underscores and hyphens. Partitions can be added
later, but then keys move between them. Each partition has as many replicas as
--replication-factor says, on different brokers: with three, one broker may be away and nothing
is lost or stops.

--config min.insync.replicas=N has a producer with acks=all answered when its records are on N
disks, and on those of a majority in any case.

--like TOPIC takes the partition count, the replication factor and the settings that are set on
an existing topic, but no records. The other flags override them.

` + clientHelp,
		Example: `  oncemq topic create payments --partitions 6
  # in a script that may run again
  oncemq topic create payments --if-not-exists
  # the same partition count and settings, but no time limit for records
  oncemq topic create archive --like payments --config retention.ms=-1
  # would it work?
  oncemq topic create orders --replication-factor 1 --config min.insync.replicas=1 --dry-run`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.Int32VarP(&partitions, "partitions", "p", 0, "make `N` partitions (default: num.partitions of the broker, 1)")
	flags.Int32Var(&replication, "replication-factor", 0, "keep `N` replicas of each partition (default: default.replication.factor of the broker, 3 or one on each)")
	flags.StringArrayVar(&configs, "config", nil, "a topic setting, `NAME=VALUE`; may be repeated")
	completeSetting(cmd, "config", settings.Topics(), "=")
	flags.StringVar(&o.Like, "like", "", "take the partition count, replication factor and settings of `TOPIC`")
	_ = cmd.RegisterFlagCompletionFunc("like", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return completeTopic(cmd, nil, typed)
	})
	flags.BoolVar(&o.IfNotExists, "if-not-exists", false, "a topic of that name that exists already is no error")
	flags.BoolVar(&o.DryRun, "dry-run", false, "let the broker check, and change nothing")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Name = args[0]
		if flags.Changed("like") && o.Like == "" {
			return errors.New("--like: a topic name is required")
		}
		if o.Partitions, err = partitionFlag(cmd, "partitions", partitions, 1, cli.BrokerDefault); err != nil {
			return err
		}
		if o.Replication, err = replicationFlag(cmd, replication); err != nil {
			return err
		}
		if o.Configs, err = parseFlag("--config", configs, topicConfigs); err != nil {
			return err
		}
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
			return err
		}
		return failed(cli.CreateTopic(cmd.Context(), environment(), o))
	}
	return cmd
}

// replicationFlag is --replication-factor when it was given, else the broker's default.
func replicationFlag(cmd *cobra.Command, value int32) (int16, error) {
	n, err := partitionFlag(cmd, "replication-factor", value, 1, cli.BrokerDefault)
	if n > math.MaxInt16 {
		return 0, fmt.Errorf("--replication-factor: %d is above %d", n, math.MaxInt16)
	}
	return int16(n), err
}

// topicConfigs reads topic settings, each given once. Which there are the broker says.
func topicConfigs(assignments []string) (map[string]string, error) {
	configs := make(map[string]string, len(assignments))
	for _, a := range assignments {
		name, value, err := settings.Cut(a)
		if err != nil {
			return nil, err
		}
		if _, duplicate := configs[name]; duplicate {
			return nil, fmt.Errorf("%s is set twice", name)
		}
		configs[name] = value
	}
	return configs, nil
}

func topicListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the topics",
		Long: `List the topics, one name a line in alphabetical order. "oncemq topic describe" tells more of them.

` + clientHelp,
		Example: `  oncemq topic list
  oncemq topic list --json | jq -s 'map(.partition_count) | add'`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := parseFlag("--bootstrap", *brokers, cli.ParseBrokers)
		if err != nil {
			return err
		}
		return failed(cli.ListTopics(cmd.Context(), environment(), list, asJSON))
	}
	return cmd
}

func topicDescribeCommand() *cobra.Command {
	var o cli.DescribeTopicsOptions
	cmd := &cobra.Command{
		Use:   "describe [NAME...]",
		Short: "Show topics with their partitions",
		Long: `Show topics, or all of them, as they are now: the settings that are not Kafka's defaults, and of
each partition
  LEADER     the broker that takes and serves its records
  REPLICAS   the brokers that keep it, the preferred leader first
  IN SYNC    those of them that are up and have all that is acknowledged; not known without a leader
  BEGIN      the offset of the first record that is still there
  END        the offset that the next record will get; END minus BEGIN is the number of records
  SIZE       of the leader's log on disk
What no broker tells at the moment is a question mark, and null in JSON.

` + clientHelp,
		Example: `  oncemq topic describe payments
  # nothing, when all is well
  oncemq topic describe --under-replicated --unavailable
  # how many records there are
  oncemq topic describe payments --json | jq '[.partitions[] | .end_offset - .begin_offset] | add'`,
		Args: func(_ *cobra.Command, args []string) error { return rejectDuplicates("topic", args) },

		ValidArgsFunction: completeTopics,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.BoolVar(&o.UnderReplicated, "under-replicated", false, "only partitions with replicas that are not in sync")
	flags.BoolVar(&o.Unavailable, "unavailable", false, "only partitions without a leader")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
			return err
		}
		return failed(cli.DescribeTopics(cmd.Context(), environment(), o))
	}
	return cmd
}

func topicAlterCommand() *cobra.Command {
	var o cli.AlterTopicOptions
	var partitions int32
	var configs []string
	cmd := &cobra.Command{
		Use:   "alter NAME",
		Short: "Change the settings of a topic, or add partitions",
		Long: `Change a topic. The broker checks all that is asked for first: when one thing cannot be done,
nothing is changed.

Partitions can be added, never taken away. Records stay where they are, and records with the same
key may go to another partition from then on: what must stay in order across that moment does not.

` + clientHelp,
		Example: `  oncemq topic alter payments --partitions 12
  oncemq topic alter payments --config retention.ms=3600000 --config min.insync.replicas=1
  # as the broker has it again
  oncemq topic alter payments --delete-config retention.ms`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.Int32VarP(&partitions, "partitions", "p", 0, "have `N` partitions from now on")
	flags.StringArrayVar(&configs, "config", nil, "set a topic setting, `NAME=VALUE`; may be repeated")
	flags.StringArrayVar(&o.Reset, "delete-config", nil, "have the setting `NAME` as the broker has it; may be repeated")
	completeSetting(cmd, "config", settings.Topics(), "=")
	completeSetting(cmd, "delete-config", settings.Topics(), "")
	flags.BoolVar(&o.DryRun, "dry-run", false, "let the broker check, and change nothing")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Topic = args[0]
		if o.Partitions, err = partitionFlag(cmd, "partitions", partitions, 1, cli.BrokerDefault); err != nil {
			return err
		}
		if o.Set, err = parseFlag("--config", configs, topicConfigs); err != nil {
			return err
		}
		for _, name := range o.Reset {
			if _, both := o.Set[name]; both {
				return fmt.Errorf("--delete-config: %s is set as well", name)
			}
		}
		if o.Partitions == cli.BrokerDefault && len(o.Set)+len(o.Reset) == 0 {
			return errors.New("say what to change: --partitions, --config or --delete-config")
		}
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
			return err
		}
		return failed(cli.AlterTopic(cmd.Context(), environment(), o))
	}
	return cmd
}

func topicTrimCommand() *cobra.Command {
	var o cli.TrimTopicOptions
	var before string
	cmd := &cobra.Command{
		Use:   "trim NAME --before OFFSET",
		Short: "Delete the oldest records of a topic",
		Long: `Delete the records of a topic, or of one of its partitions, before an offset. What is deleted is
gone: if stdin is a terminal, the command asks first, unless --yes is given.

The record at OFFSET is the first that stays; "end" lets none stay. Offsets do not change, and
what the broker remembers of producers does not either: a batch that was deleted and is sent
again is still answered as before, and not stored again. The space is given back by whole log
files, once all of a file is deleted and the next one is begun.

` + clientHelp,
		Example: `  # payments/0 begins at offset 1 then
  oncemq topic trim payments --partition 0 --before 1
  # no record stays
  oncemq topic trim payments --before end`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	topicOf := topicFlags(cmd, "trim partition `N` (default: all)")
	yesFlag(cmd, &o.Yes)
	flags.StringVar(&before, "before", "", "`OFFSET` of the first record that stays: N or end")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Brokers, o.Topic, o.Partition, err = topicOf(args); err != nil {
			return err
		}
		if !cmd.Flags().Changed("before") {
			return errors.New("say with --before OFFSET which record is the first to stay")
		}
		if o.Before, err = parseFlag("--before", before, cli.ParseTrimOffset); err != nil {
			return err
		}
		return failed(cli.TrimTopic(cmd.Context(), environment(), o))
	}
	return cmd
}

func topicDeleteCommand() *cobra.Command {
	var o cli.DeleteTopicsOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics",
		Long: `Delete topics with all their records. There is no way back: if stdin is a terminal, the command
asks first, unless --yes is given.

When it ends with 0, no broker takes or serves anything of them any more; their files are
removed soon after. A topic that is created again under the same name is a new one: it begins
at offset 0. A topic that cannot be deleted does not hinder the others.

` + clientHelp,
		Example: `  oncemq topic delete payments
  # in a script that may run again
  oncemq topic delete payments copy --if-exists`,
		Args:              atLeastOne("topic"),
		ValidArgsFunction: completeTopics,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	yesFlag(cmd, &o.Yes)
	flags.BoolVar(&o.IfExists, "if-exists", false, "a topic that does not exist is no error")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
			return err
		}
		return failed(cli.DeleteTopics(cmd.Context(), environment(), o))
	}
	return cmd
}

// names accepts one or more names, each once. what says of which things.
func atLeastOne(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 || slices.Contains(args, "") {
			return fmt.Errorf("name the %ss: %s (--help tells more)", what, cmd.UseLine())
		}
		return rejectDuplicates(what, args)
	}
}

func rejectDuplicates(what string, names []string) error {
	for i, name := range names {
		if slices.Contains(names[:i], name) {
			return fmt.Errorf("%s %s is named twice", what, name)
		}
	}
	return nil
}

// yesFlag adds --yes.
func yesFlag(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVarP(to, "yes", "y", false, "do not ask")
}
