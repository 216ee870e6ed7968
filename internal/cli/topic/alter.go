package topic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// alterOptions is the command line of `topic alter`.
type alterOptions struct {
	topic      string
	partitions int32             // new partition count, or brokerDefault to keep it
	set        map[string]string // topic settings to set
	reset      []string          // topic settings to revert to the broker's value
	// replication is the new replication factor, or 0 or brokerDefault to keep it.
	replication int16
	wait        bool // until the replicas have moved
	yes         bool // skip the confirmation prompt for a lower replication factor
	dryRun      bool // validate only
	json        bool
}

func alterCommand() *cobra.Command {
	var o alterOptions
	var partitions, replication int32
	var configs []string
	cmd := &cobra.Command{
		Use:   "alter NAME",
		Short: "Change the settings or the replication factor of a topic, or add partitions",
		Long: `Change the settings or the replication factor of a topic, or add partitions. The broker validates
all changes first; if one is invalid, nothing is changed.

Partitions can be added but not removed. Existing records stay in place, and a key may map to another
partition afterward, so its records are not ordered across the change.

On a topic with idempotency keys, a resend that goes to another partition is stored again. Changing
dedup.by, or the dedup.header in use, makes the topic forget all its keys.

--replication-factor adds or removes replicas in the background, while clients keep working. Lowering
it deletes copies, so the command asks for confirmation; without a terminal, --yes is required.
` + cmdutil.WaitHelp + "\n\n" + cmdutil.ClientHelp,
		Example: `  oncemq topic alter payments --partitions 12
  oncemq topic alter payments --config retention.ms=3600000 --config min.insync.replicas=1
  oncemq topic alter payments --replication-factor 1 --yes --wait
  # revert to the broker's value
  oncemq topic alter payments --delete-config retention.ms`,
		Args:              cmdutil.ExactlyOne("topic"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteTopics),
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	flags.Int32VarP(&partitions, "partitions", "p", 0, "increase the partition count to `N`")
	flags.Int32Var(&replication, "replication-factor", 0, "keep `N` replicas of each partition")
	cmdutil.WaitFlag(cmd, &o.wait, "the replicas have moved")
	cmdutil.YesFlag(cmd, &o.yes)
	flags.StringArrayVar(&configs, "config", nil, "set a topic setting, `NAME=VALUE`; may be repeated")
	flags.StringArrayVar(&o.reset, "delete-config", nil, "revert the setting `NAME` to the broker's value; may be repeated")
	cmdutil.CompleteSetting(cmd, "config", settings.Topics(), "=")
	cmdutil.CompleteSetting(cmd, "delete-config", settings.Topics(), "")
	flags.BoolVar(&o.dryRun, "dry-run", false, "validate on the broker without changing anything")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.topic = args[0]
		if o.partitions, err = cmdutil.OptionalInt(cmd, "partitions", partitions, 1, brokerDefault); err != nil {
			return err
		}
		if o.set, err = cmdutil.ParseFlag("--config", configs, parseConfigs); err != nil {
			return err
		}
		if o.replication, err = replicationFlag(cmd, replication); err != nil {
			return err
		}
		if err := checkAlterFlags(cmd, o); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

// checkAlterFlags rejects flags of `topic alter` that contradict each other or change nothing.
func checkAlterFlags(cmd *cobra.Command, o alterOptions) error {
	for _, name := range o.reset {
		if _, both := o.set[name]; both {
			return fmt.Errorf("--delete-config: %s is also set by --config", name)
		}
	}
	switch {
	case o.replication != brokerDefault:
		return cmdutil.ExclusiveFlags(cmd, "wait", "dry-run")
	case o.wait:
		return errors.New("--wait requires --replication-factor")
	case o.partitions == brokerDefault && len(o.set)+len(o.reset) == 0:
		return errors.New("one of --replication-factor, --partitions, --config or --delete-config is required")
	}
	return nil
}

// alteredTopic is the output of `topic alter`.
type alteredTopic struct {
	Topic       string `json:"topic"`
	Partitions  *int32 `json:"partition_count,omitempty"`    // the new number of partitions
	Replication int16  `json:"replication_factor,omitempty"` // the new replication factor
	// Moves is the number of partitions that start to move.
	Moves *int `json:"moves,omitempty"`
	// Set holds the settings of --config, by name.
	Set   map[string]string `json:"set,omitempty"`
	Reset []string          `json:"reset,omitempty"` // the names of --delete-config
	// DryRun is true if this is only a preview.
	DryRun bool `json:"dry_run"`
}

// run has the broker validate all changes, then applies and prints them.
func (o alterOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	detail, err := c.LookupTopic(ctx, o.topic)
	if err != nil {
		return err
	}
	var before map[string]string // stays nil if the settings cannot be read
	if o.touchesKeys() {
		before = c.NonDefaultConfigs(ctx, []string{o.topic})[o.topic].Value
	}
	cluster := cmdutil.NewClusterAdmin(c)
	plan, err := o.apply(ctx, env, c, cluster, len(detail.Partitions))
	if err != nil {
		return fmt.Errorf("alter topic %s: %w", o.topic, err)
	}
	a, replicas := alteredTopic{Topic: o.topic, Set: o.set, Reset: o.reset, DryRun: o.dryRun}, int(o.replication)
	if o.partitions != brokerDefault {
		a.Partitions = &o.partitions
	}
	if o.replication > 0 {
		a.Replication, a.Moves = o.replication, &plan.Count
	} else {
		replicas = c.MovesOf(ctx, detail).ReplicationFactor(detail)
	}
	o.warn(ctx, env, c, replicas)
	if before != nil {
		o.warnAboutKeys(env.Reporter(), before)
	}
	if o.json {
		err = cmdutil.PrintJSON(env.Out, a)
	} else {
		err = escape.Linef(env.Out, "%v", a)
	}
	if err != nil || !o.wait {
		return err
	}
	if _, err := cluster.Wait(ctx, adminapi.StatusArguments{Topic: o.topic}, untilReplicated(o.replication)); err != nil || o.json {
		return err
	}
	return escape.Linef(env.Out, "each partition of %s has %s", o.topic, humanize.Count(int64(o.replication), "replica"))
}

// warn prints the warnings about the altered topic. Settings that cannot be read cause none.
func (o alterOptions) warn(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, replicas int) {
	configs, grows := make(map[string]string), o.partitions != brokerDefault
	if grows || o.set[minInSync] == "" && !o.dryRun {
		maps.Copy(configs, c.NonDefaultConfigs(ctx, []string{o.topic})[o.topic].Value)
	}
	if o.dryRun {
		maps.DeleteFunc(configs, func(name, _ string) bool { return slices.Contains(o.reset, name) })
	}
	maps.Copy(configs, o.set)
	warnAboutReplication(env.Reporter(), replicas, configs[minInSync])
	if grows {
		warnIfKeysMove(env.Reporter(), o.topic, configs)
	}
}

// apply validates all changes and then, unless dryRun is set, makes them. It returns the moves.
func (o alterOptions) apply(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, cluster *cmdutil.ClusterAdmin, partitions int) (plan adminapi.Plan, err error) {
	if o.replication > 0 {
		if plan, err = o.checkReplication(ctx, env, cluster); err != nil {
			return plan, err
		}
	}
	altering, cancel := waitForPartitions(ctx, c, o.partitions-int32(partitions))
	defer cancel()
	defer env.Reporter().Watch(cmdutil.Waiting("altering topic " + o.topic))()
	if err = sendChanges(altering, c, o, true); err != nil || o.dryRun {
		return plan, err
	}
	if err = adviseIfUnknown(sendChanges(altering, c, o, false), o.topic); err != nil || o.replication <= 0 {
		return plan, err
	}
	return o.changeReplication(ctx, cluster)
}

// sendChanges sends the config and partition changes, as validate-only requests if check is set.
func sendChanges(ctx context.Context, c *cmdutil.Connection, o alterOptions, check bool) error {
	var configs []kadm.AlterConfig
	for _, name := range slices.Sorted(maps.Keys(o.set)) {
		configs = append(configs, kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: kadm.StringPtr(o.set[name])})
	}
	for _, name := range o.reset {
		configs = append(configs, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
	}
	alter, update := c.Admin.AlterTopicConfigs, c.Admin.UpdatePartitions
	if check {
		alter, update = c.Admin.ValidateAlterTopicConfigs, c.Admin.ValidateUpdatePartitions
	}
	if len(configs) > 0 {
		responses, err := alter(ctx, configs, o.topic)
		response, absent := responses.On(o.topic, nil)
		if err := cmp.Or(adminclient.Simplify(err), absent, adminclient.BrokerError(response.Err, response.ErrMessage)); err != nil {
			return err
		}
	}
	if o.partitions == brokerDefault {
		return nil
	}
	responses, err := update(ctx, int(o.partitions), o.topic)
	response, absent := responses.On(o.topic, nil)
	err = cmp.Or(adminclient.Simplify(err), absent, adminclient.BrokerError(response.Err, response.ErrMessage))
	if err != nil && !check && len(configs) > 0 {
		return fmt.Errorf("the settings were changed, but adding partitions failed: %w", err)
	}
	return err
}

// String formats the changes as text.
func (a alteredTopic) String() string {
	var changes []string
	if a.Partitions != nil {
		changes = append(changes, cmdutil.FormatPartitions(int(*a.Partitions)))
	}
	if a.Moves != nil {
		changes = append(changes, fmt.Sprintf("replication factor %d (%s)", a.Replication, humanize.Count(int64(*a.Moves), "new move")))
	}
	for _, name := range slices.Sorted(maps.Keys(a.Set)) {
		changes = append(changes, name+"="+a.Set[name])
	}
	for _, name := range a.Reset {
		changes = append(changes, name+" reset to the broker's value")
	}
	begin := "altered topic %s: %s"
	if a.DryRun {
		begin = "topic %s can be altered: %s"
	}
	return fmt.Sprintf(begin, a.Topic, strings.Join(changes, ", "))
}

// checkReplication has a node validate the new replication factor, and asks for confirmation if
// that removes replicas.
func (o alterOptions) checkReplication(ctx context.Context, env cmdutil.Env, a *cmdutil.ClusterAdmin) (adminapi.Plan, error) {
	if _, err := a.CurrentStatus(ctx, adminapi.StatusArguments{}); err != nil {
		return adminapi.Plan{}, err
	}
	arguments := adminapi.ReplicationFactorArguments{Topic: o.topic, Factor: o.replication, DryRun: true}
	plan, err := adminclient.Call(ctx, a.Node(), adminapi.SetReplicationFactor, arguments, cmdutil.RequestTimeout)
	if err != nil {
		return plan, adminclient.Simplify(err)
	}
	if o.yes || o.dryRun || !slices.ContainsFunc(plan.Moves, func(m adminapi.Move) bool { return len(m.To) < len(m.From) }) {
		return plan, nil
	}
	outage := "will be unavailable while any one of its nodes is down"
	if tolerated := (o.replication - 1) / 2; tolerated > 0 {
		outage = "will survive the failure of only " + humanize.Count(int64(tolerated), "node")
	}
	if o.replication == 1 {
		outage = "will lose its records if its only disk fails"
	}
	consequences := fmt.Sprintf("this deletes replicas of %s: with a replication factor of %d, a partition %s",
		cmdutil.FormatPartitions(plan.Count), o.replication, outage)
	return plan, env.ConfirmAlways(ctx, consequences, fmt.Sprintf("Lower the replication factor of %s to %d?", o.topic, o.replication))
}

// changeReplication starts the moves. It comes after the other changes, so that it covers new
// partitions.
func (o alterOptions) changeReplication(ctx context.Context, a *cmdutil.ClusterAdmin) (adminapi.Plan, error) {
	plan, err := cmdutil.Change(ctx, a, adminapi.SetReplicationFactor, adminapi.ReplicationFactorArguments{Topic: o.topic, Factor: o.replication})
	if err != nil && o.changesMore() {
		err = fmt.Errorf("the other changes were made, but changing the replication factor failed: %w", err)
	}
	return plan, err
}

// changesMore reports whether anything but the replication factor is changed.
func (o alterOptions) changesMore() bool {
	return o.partitions != brokerDefault || len(o.set)+len(o.reset) > 0
}

// untilReplicated is the goal of a status that is restricted to one topic.
func untilReplicated(factor int16) cmdutil.Goal {
	return func(s adminapi.Status) (cmdutil.WorkLeft, error) {
		replicas := 0
		for _, n := range s.Nodes {
			replicas += n.Replicas
		}
		if s.Moving == 0 && replicas != s.PartitionCount*int(factor) {
			return cmdutil.WorkLeft{}, errors.New("another operator canceled or changed the moves: see `oncemq topic describe`")
		}
		return cmdutil.UntilMoved(s)
	}
}

// warnIfKeysMove warns about adding partitions to a topic with idempotency keys. configs are its
// non-default settings after the change.
func warnIfKeysMove(n *cmdutil.Reporter, topic string, configs map[string]string) {
	if keys := settings.TopicKeys(configs); keys.By != settings.KeyByNone {
		n.Printf("warning: topic %s has idempotency keys, and more partitions make keys move: "+
			"a resend of a record from the last %s that now goes to another partition is stored again", topic, formatWindow(keys.Window.Milliseconds()))
	}
}

// touchesKeys reports whether the change names a setting of idempotency keys.
func (o alterOptions) touchesKeys() bool {
	return slices.ContainsFunc(slices.AppendSeq(slices.Clone(o.reset), maps.Keys(o.set)), settings.IsKeySetting)
}

// warnAboutKeys warns about a change of the settings of idempotency keys. before are the topic's
// non-default settings.
func (o alterOptions) warnAboutKeys(n *cmdutil.Reporter, before map[string]string) {
	after := maps.Clone(before)
	maps.DeleteFunc(after, func(name, _ string) bool { return slices.Contains(o.reset, name) })
	maps.Copy(after, o.set)
	warnIfKeysAreOff(n, o.topic, o.set, after)
	was, now := settings.TopicKeys(before), settings.TopicKeys(after)
	if was.By != settings.KeyByNone && (now.By != was.By || now.By == settings.KeyByHeader && now.Header != was.Header) {
		n.Printf("warning: this change makes topic %s forget its idempotency keys: a resend of an earlier record is stored again", o.topic)
	}
}
