package topic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// createOptions is the command line of `topic create`.
type createOptions struct {
	name        string
	partitions  int32             // or brokerDefault
	replication int16             // replication factor, or brokerDefault
	configs     map[string]string // topic settings
	// if set, a topic that supplies defaults for the three fields above
	like        string
	keys        bool // --idempotency-keys, whose settings are in configs
	ifNotExists bool // an existing topic is not an error
	dryRun      bool // validate only
	json        bool
}

const createHelp = `Create a topic. On success, every partition has a leader and is ready for use.

A name has 1 to 249 letters, digits, dots, underscores and hyphens. Partitions can be added later,
but that changes which partition a key maps to. Each partition has --replication-factor replicas on
different brokers. With three replicas and the default min.insync.replicas, one broker can fail
without an outage or the loss of acknowledged records.

With --config min.insync.replicas=N, an acks=all request succeeds once N replicas have fsynced its
records. A majority is always required.

` + keysHelp + `

The partitions of a new topic with dedup.scope=topic get the same replicas
and leader, if racks and limits allow that. --config dedup.placement=spread spreads them.

--like TOPIC copies the partition count, replication factor and topic-level settings of an existing
topic, but no records. The other flags override them.

` + cmdutil.ClientHelp

func createCommand() *cobra.Command {
	var o createOptions
	var partitions, replication int32
	var configs []string
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a topic",
		Long:  createHelp,
		Example: `  oncemq topic create payments --partitions 6
  # store a record once, however often it is sent
  oncemq topic create invoices --idempotency-keys
  # in a script that may run again
  oncemq topic create payments --if-not-exists
  # the same partition count and settings, but records are deleted after 30 days
  oncemq topic create recent --like payments --config retention.ms=30d
  # keep the newest record of each key
  oncemq topic create accounts --config cleanup.policy=compact
  # validate only
  oncemq topic create orders --replication-factor 1 --config min.insync.replicas=1 --dry-run`,
		Args:              cmdutil.ExactlyOne("topic"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	flags.Int32VarP(&partitions, "partitions", "p", 0, "create `N` partitions (default: the broker's num.partitions, normally 1)")
	flags.Int32Var(&replication, "replication-factor", 0, "keep `N` replicas of each partition (default: the broker's default.replication.factor, normally 3 or the number of nodes if lower)")
	flags.StringArrayVar(&configs, "config", nil, "topic setting, `NAME=VALUE`; may be repeated")
	cmdutil.CompleteSetting(cmd, "config", settings.Topics(), "=")
	keysFlag(cmd, &o.keys)
	flags.StringVar(&o.like, "like", "", "copy the partition count, replication factor and settings of `TOPIC`")
	_ = cmd.RegisterFlagCompletionFunc("like", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return cmdutil.CompleteTopics(cmd, nil, typed)
	})
	flags.BoolVar(&o.ifNotExists, "if-not-exists", false, "succeed if the topic already exists")
	flags.BoolVar(&o.dryRun, "dry-run", false, "validate on the broker without changing anything")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.name = args[0]
		if flags.Changed("like") && o.like == "" {
			return errors.New("--like: a topic name is required")
		}
		if o.partitions, err = cmdutil.OptionalInt(cmd, "partitions", partitions, 1, brokerDefault); err != nil {
			return err
		}
		if o.replication, err = replicationFlag(cmd, replication); err != nil {
			return err
		}
		if o.configs, err = cmdutil.ParseFlag("--config", configs, cmdutil.ParseTopicConfigs); err != nil {
			return err
		}
		if o.keys {
			o.configs = withRecommendedKeys(o.configs)
		}
		return client.Run(o.run)
	}
	return cmd
}

// createdTopic is the output of `topic create`.
type createdTopic struct {
	Topic string `json:"topic"`
	// Partitions is the number of partitions. It is -1 if the broker chose it, and the user lacks
	// DESCRIBE_CONFIGS on the topic.
	Partitions int  `json:"partition_count"`
	Created    bool `json:"created"` // false if it already existed, or with --dry-run
	DryRun     bool `json:"dry_run"` // true if this is only a preview
	// Configs holds the new topic's settings by name. It is present only with --idempotency-keys.
	Configs map[string]string `json:"configs,omitempty"`
}

// run creates a topic and prints the result.
func (o createOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	n := env.Reporter()
	if o.like != "" {
		if err := inherit(ctx, c, &o); err != nil {
			return fmt.Errorf("--like: %w", err)
		}
	}
	keys, err := o.planKeys(ctx, c)
	if err != nil {
		return fmt.Errorf("create topic %s: %w", o.name, err)
	}

	ctx, cancel := waitForPartitions(ctx, c, o.partitions)
	defer cancel()
	request := c.Admin.CreateTopics
	if o.dryRun {
		request = c.Admin.ValidateCreateTopics
	}
	configs := make(map[string]*string, len(o.configs))
	for name, value := range o.configs {
		configs[name] = &value
	}
	endStatus := n.Watch(cmdutil.Waiting("creating topic " + o.name))
	responses, err := request(ctx, o.partitions, o.replication, configs, o.name)
	endStatus()
	response, ok := responses[o.name]
	if !ok {
		response.Err = cmp.Or(adminclient.Simplify(err), adminclient.ErrMissingResult)
	}
	partitions := max(response.NumPartitions, o.partitions) // the response has none without DESCRIBE_CONFIGS
	made := createdTopic{Topic: o.name, Partitions: int(partitions), Created: !o.dryRun, DryRun: o.dryRun}
	switch {
	case errors.Is(response.Err, kerr.TopicAlreadyExists) && o.ifNotExists:
		detail, err := c.LookupTopic(ctx, o.name)
		if err != nil {
			return err
		}
		made.Partitions, made.Created = len(detail.Partitions), false
		if o.partitions != brokerDefault && int(o.partitions) != made.Partitions {
			n.Printf("topic %s exists with %s, not the requested %d", o.name, cmdutil.FormatPartitions(made.Partitions), o.partitions)
		}
		warnIfKeysDiffer(ctx, n, c, o.name, o.configs, o.keys)
	case errors.Is(response.Err, kerr.TopicAlreadyExists):
		return fmt.Errorf("topic %s already exists; use --if-not-exists to ignore this", o.name)
	case response.Err != nil:
		err := adminclient.AboutTopic(adminclient.BrokerError(response.Err, response.ErrMessage), kmsg.ACLOperationCreate, o.name)
		if !o.dryRun {
			err = adviseIfUnknown(err, o.name)
		}
		return fmt.Errorf("create topic %s: %w", o.name, err)
	default:
		minimum := response.Configs[minInSync]
		warnAboutReplication(n, int(response.ReplicationFactor), minimum.MaybeValue())
		keyChange{topic: o.name, set: o.configs, after: keys, partitions: made.Partitions}.warn(n)
		if o.keys {
			made.Configs = o.configs
		}
	}
	return made.print(env.Out, o.json, response.Err != nil)
}

// inherit fills in what o leaves open from the topic o.like. Broker defaults are not copied, so
// both topics keep following them.
func inherit(ctx context.Context, c *cmdutil.Connection, o *createOptions) error {
	source, err := c.LookupTopic(ctx, o.like)
	if err != nil {
		return err
	}
	configs, err := c.TopicConfigs(ctx, o.like)
	if err != nil {
		return err
	}
	if o.partitions == brokerDefault {
		o.partitions = int32(len(source.Partitions))
	}
	if o.replication == brokerDefault {
		moves, err := c.MovesOf(ctx, source)
		if err != nil {
			return err
		}
		if !moves.GrowsWithCluster(source) {
			o.replication = int16(moves.ReplicationFactor(source))
		}
	}
	merged := make(map[string]string)
	for name, config := range configs {
		if config.Source == kmsg.ConfigSourceDynamicTopicConfig {
			merged[name] = config.MaybeValue()
		}
	}
	maps.Copy(merged, o.configs)
	o.configs = merged
	return nil
}

func (t createdTopic) print(w io.Writer, asJSON, existed bool) error {
	if asJSON {
		return cmdutil.PrintJSON(w, t)
	}
	text := "created topic %s with %s"
	switch {
	case existed:
		text = "topic %s exists already, with %s"
	case t.DryRun:
		text = "topic %s can be created, with %s"
	}

	partitions := cmdutil.FormatPartitions(t.Partitions)
	if t.Partitions == brokerDefault {
		partitions = "the broker's default number of partitions"
	}
	with := append([]string{partitions}, settings.Assignments(t.Configs)...)
	return escape.Linef(w, text, t.Topic, strings.Join(with, ", "))
}
