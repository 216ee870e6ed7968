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
		Long: `Manage topics. A topic is a named log with one or more partitions, each with its own offsets,
starting at 0. Order is guaranteed only within a partition, and records with the same key go to the
same partition. Choose the partition count by the number of consumers that should share the work.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(withTopicFlag(topicCreateCommand()), topicListCommand(), withTopicFlag(topicDescribeCommand()),
		withTopicFlag(topicAlterCommand()), withTopicFlag(topicTrimCommand()), withTopicFlag(topicDeleteCommand()))
	return cmd
}

func topicCreateCommand() *cobra.Command {
	var o cli.CreateTopicOptions
	var partitions, replication int32
	var configs []string
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a topic",
		Long: `Create a topic. On success, every partition has a leader and is ready for use.

A name has 1 to 249 letters, digits, dots, underscores and hyphens. Partitions can be added later,
but that changes which partition a key maps to. Each partition has --replication-factor replicas on
different brokers; with three, one broker can fail without data loss or an outage.

With --config min.insync.replicas=N, an acks=all request succeeds once N replicas have fsynced its
records. A majority is always required.

--like TOPIC copies the partition count, replication factor and topic-level settings of an existing
topic, but no records. The other flags override them.

` + clientHelp,
		Example: `  oncemq topic create payments --partitions 6
  # in a script that may run again
  oncemq topic create payments --if-not-exists
  # the same partition count and settings, but unlimited retention time
  oncemq topic create archive --like payments --config retention.ms=-1
  # keep the newest record of each key
  oncemq topic create accounts --config cleanup.policy=compact
  # validate only
  oncemq topic create orders --replication-factor 1 --config min.insync.replicas=1 --dry-run`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.Int32VarP(&partitions, "partitions", "p", 0, "create `N` partitions (default: the broker's num.partitions, normally 1)")
	flags.Int32Var(&replication, "replication-factor", 0, "keep `N` replicas of each partition (default: the broker's default.replication.factor, normally 3 or the number of nodes if lower)")
	flags.StringArrayVar(&configs, "config", nil, "topic setting, `NAME=VALUE`; may be repeated")
	completeSetting(cmd, "config", settings.Topics(), "=")
	flags.StringVar(&o.Like, "like", "", "copy the partition count, replication factor and settings of `TOPIC`")
	_ = cmd.RegisterFlagCompletionFunc("like", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return completeTopic(cmd, nil, typed)
	})
	flags.BoolVar(&o.IfNotExists, "if-not-exists", false, "succeed if the topic already exists")
	flags.BoolVar(&o.DryRun, "dry-run", false, "validate on the broker without changing anything")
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
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.CreateTopic(cmd.Context(), environment(), o))
	}
	return cmd
}

// replicationFlag returns --replication-factor if it was given, and cli.BrokerDefault otherwise.
func replicationFlag(cmd *cobra.Command, value int32) (int16, error) {
	n, err := partitionFlag(cmd, "replication-factor", value, 1, cli.BrokerDefault)
	if n > math.MaxInt16 {
		return 0, fmt.Errorf("--replication-factor: invalid value %d: must be at most %d", n, math.MaxInt16)
	}
	return int16(n), err
}

// topicConfigs parses NAME=VALUE assignments and rejects duplicates. Durations and sizes with units
// become plain numbers. The broker validates the names and values.
func topicConfigs(assignments []string) (map[string]string, error) {
	configs := make(map[string]string, len(assignments))
	for _, a := range assignments {
		name, value, err := settings.Cut(a)
		if err != nil {
			return nil, err
		}
		if _, duplicate := configs[name]; duplicate {
			return nil, fmt.Errorf("%s is set more than once", name)
		}
		if configs[name], err = settings.ExpandUnits(name, value); err != nil {
			// The exit code is that of a value which the broker rejects.
			return nil, failed(fmt.Errorf("invalid value %q for %s: %w", value, name, err))
		}
	}
	return configs, nil
}

func topicListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List topics",
		Long: `List topic names in alphabetical order, one per line. "oncemq topic describe" shows details.

` + clientHelp,
		Example: `  oncemq topic list
  oncemq topic list --json | jq -s 'map(.partition_count) | add'`,
		Args: noArguments,
	}
	brokers := brokersFlag(cmd)
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := brokers()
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
		Short: "Show the settings and partitions of topics",
		Long: `Show the non-default settings and the partitions of the given topics, or of all topics.

  LEADER     Broker that accepts and serves the partition's records.
  REPLICAS   Brokers that store the partition, preferred leader first.
  IN SYNC    Replicas that are up and have all acknowledged records (the ISR). Unknown without a
             leader.
  BEGIN      Log start offset: the oldest record that is still stored.
  END        Offset of the next record. END minus BEGIN is the number of records, unless
             compaction or idempotency keys have left gaps.
  SIZE       Size of the leader's log on disk, including its idempotency keys.

A topic with dedup.by has a second table:

  KEYS HELD         Idempotency keys that the partition knows.
  EFFECTIVE WINDOW  dedup.window.ms, or less if dedup.keys.max has evicted keys early.
  DUPLICATES        Records that were acknowledged and not stored.
  CONFLICTS         Records with a known key and another payload. Both count what the leader's
                    node has found since it started.

Unavailable values are "?", or null in JSON. For a partition without a leader that is a result: the
command warns and exits with 0. If any other value is unavailable, the exit code is 1.

` + clientHelp,
		Example: `  oncemq topic describe payments
  # prints nothing if all partitions are healthy
  oncemq topic describe --under-replicated --unavailable
  # count the records of a topic that is not compacted
  oncemq topic describe payments --json | jq '[.partitions[] | .end_offset - .begin_offset] | add'`,
		Args: func(_ *cobra.Command, args []string) error { return rejectDuplicates("topic", args) },

		ValidArgsFunction: completeTopics,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.BoolVar(&o.UnderReplicated, "under-replicated", false, "show only partitions with a replica that is not in sync")
	flags.BoolVar(&o.Unavailable, "unavailable", false, "show only partitions without a leader")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.DescribeTopics(cmd.Context(), environment(), o))
	}
	return cmd
}

func topicAlterCommand() *cobra.Command {
	var o cli.AlterTopicOptions
	var partitions, replication int32
	var configs []string
	cmd := &cobra.Command{
		Use:   "alter NAME",
		Short: "Change the settings or the replication factor of a topic, or add partitions",
		Long: `Change the settings or the replication factor of a topic, or add partitions. The broker validates
all changes first; if one is invalid, nothing is changed.

Partitions can be added but not removed. Existing records stay in place, and a key may map to another
partition afterward, so its records are not ordered across the change.

--replication-factor adds or removes replicas in the background, while clients keep working. Lowering
it deletes copies, so the command asks for confirmation; without a terminal, --yes is required.
` + waitHelp + "\n\n" + clientHelp,
		Example: `  oncemq topic alter payments --partitions 12
  oncemq topic alter payments --config retention.ms=3600000 --config min.insync.replicas=1
  oncemq topic alter payments --replication-factor 1 --yes --wait
  # revert to the broker's value
  oncemq topic alter payments --delete-config retention.ms`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.Int32VarP(&partitions, "partitions", "p", 0, "increase the partition count to `N`")
	flags.Int32Var(&replication, "replication-factor", 0, "keep `N` replicas of each partition")
	waitFlag(cmd, &o.Wait, "the replicas have moved")
	yesFlag(cmd, &o.Yes)
	flags.StringArrayVar(&configs, "config", nil, "set a topic setting, `NAME=VALUE`; may be repeated")
	flags.StringArrayVar(&o.Reset, "delete-config", nil, "revert the setting `NAME` to the broker's value; may be repeated")
	completeSetting(cmd, "config", settings.Topics(), "=")
	completeSetting(cmd, "delete-config", settings.Topics(), "")
	flags.BoolVar(&o.DryRun, "dry-run", false, "validate on the broker without changing anything")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Topic = args[0]
		if o.Partitions, err = partitionFlag(cmd, "partitions", partitions, 1, cli.BrokerDefault); err != nil {
			return err
		}
		if o.Set, err = parseFlag("--config", configs, topicConfigs); err != nil {
			return err
		}
		if o.Replication, err = replicationFlag(cmd, replication); err != nil {
			return err
		}
		if err := checkAlterFlags(cmd, o); err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.AlterTopic(cmd.Context(), environment(), o))
	}
	return cmd
}

// checkAlterFlags rejects flags of `topic alter` that contradict each other or change nothing.
func checkAlterFlags(cmd *cobra.Command, o cli.AlterTopicOptions) error {
	for _, name := range o.Reset {
		if _, both := o.Set[name]; both {
			return fmt.Errorf("--delete-config: %s is also set by --config", name)
		}
	}
	switch {
	case o.Replication != cli.BrokerDefault:
		return exclusiveFlags(cmd, "wait", "dry-run")
	case o.Wait:
		return errors.New("--wait requires --replication-factor")
	case o.Partitions == cli.BrokerDefault && len(o.Set)+len(o.Reset) == 0:
		return errors.New("one of --replication-factor, --partitions, --config or --delete-config is required")
	}
	return nil
}

func topicTrimCommand() *cobra.Command {
	var o cli.TrimTopicOptions
	var before string
	cmd := &cobra.Command{
		Use:   "trim NAME --before OFFSET",
		Short: "Delete the oldest records of a topic",
		Long: `Delete the records before an offset, in all partitions of a topic or in one. This cannot be undone:
if stdin is a terminal, the command asks for confirmation unless --yes is given.

The record at OFFSET is the first one kept; "end" deletes all records. Offsets and producer state do
not change, so a retry of a deleted batch is still deduplicated. Disk space is freed by whole
segments, once all records in a segment are deleted and a newer segment exists.

` + clientHelp,
		Example: `  # move the log start offset of payments/0 to 1
  oncemq topic trim payments --partition 0 --before 1
  # delete all records
  oncemq topic trim payments --before end`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	topicOf := topicFlags(cmd, "trim partition `N` (default: all)")
	yesFlag(cmd, &o.Yes)
	flags.StringVar(&before, "before", "", "first `OFFSET` to keep: N or end")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Brokers, o.Topic, o.Partition, err = topicOf(args); err != nil {
			return err
		}
		if !cmd.Flags().Changed("before") {
			return errors.New("--before is required: the first offset to keep")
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
		Long: `Delete topics with all their records. This cannot be undone: if stdin is a terminal, the command
asks for confirmation unless --yes is given.

On success, no broker accepts or serves their records any more, and their files are removed soon
after. A topic that is recreated under the same name is a new topic and starts at offset 0. A
failure does not affect the other topics.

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
	flags.BoolVar(&o.IfExists, "if-exists", false, "succeed if a topic does not exist")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Names = args
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.DeleteTopics(cmd.Context(), environment(), o))
	}
	return cmd
}

// atLeastOne accepts one or more distinct, non-empty arguments. what names them in the error.
func atLeastOne(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 || slices.Contains(args, "") {
			return fmt.Errorf("expected one or more %ss: %s (see --help)", what, cmd.UseLine())
		}
		return rejectDuplicates(what, args)
	}
}

func rejectDuplicates(what string, names []string) error {
	seen := make(map[string]bool, len(names))
	for _, name := range names {
		if seen[name] {
			return fmt.Errorf("%s %s is given more than once", what, name)
		}
		seen[name] = true
	}
	return nil
}

// yesFlag adds --yes.
func yesFlag(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVarP(to, "yes", "y", false, "do not ask for confirmation")
}
