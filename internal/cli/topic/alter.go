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
	"github.com/twmb/franz-go/pkg/kmsg"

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
	keys        bool // --idempotency-keys, whose settings are in set
	yes         bool // neither ask for confirmation nor wait after a warning
	dryRun      bool // validate only
	json        bool
}

const alterHelp = `Change the settings or the replication factor of a topic, or add partitions. The broker validates
all changes first; if one is invalid, nothing is changed.

Partitions can be added but not removed. Existing records stay in place, and a key may map to another
partition afterward, so its records are not ordered across the change. A group that already reads
the topic starts at the beginning of an added partition. If an ordered queue reads the topic, stop the
producers and let the queue drain first. The command names such queues and asks; without a terminal,
--yes is then required.

With idempotency keys and dedup.scope=partition, a resend that goes to another partition is stored
again. The command warns before it adds partitions to such a topic, and on a terminal waits 10 s for
Ctrl-C unless --yes is given. Add --config dedup.scope=topic to avoid the duplicates: settings are
changed before partitions are added.

` + keysHelp + `

A topic with idempotency keys rejects transactional records. If the topic has transactional writers,
the command names them and asks before it turns keys on; without a terminal, --yes is then required.

A topic that gets dedup.by, or another dedup.by or dedup.header, learns the keys of the records that
it has stored within dedup.window.ms, while writes continue. The command shows the progress, and
returns when a resend of those records is dropped. Ctrl-C ends only the wait. The keys of deleted
records cannot be learned, and below cluster version 6 none are.
--idempotency-keys does not replace dedup.by=key or content.

--replication-factor adds or removes replicas in the background, while clients keep working. Lowering
it deletes copies, so the command asks for confirmation; without a terminal, --yes is required. In a
cluster of one or two nodes, it also keeps the topic from growing to three replicas when nodes join.
` + cmdutil.WaitHelp + "\n\n" + cmdutil.ClientHelp

func alterCommand() *cobra.Command {
	var o alterOptions
	var partitions, replication int32
	var configs []string
	cmd := &cobra.Command{
		Use:   "alter NAME",
		Short: "Change the settings or the replication factor of a topic, or add partitions",
		Long:  alterHelp,
		Example: `  oncemq topic alter payments --partitions 12
  oncemq topic alter payments --idempotency-keys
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
	keysFlag(cmd, &o.keys)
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
		if o.set, err = cmdutil.ParseFlag("--config", configs, cmdutil.ParseTopicConfigs); err != nil {
			return err
		}
		if o.replication, err = replicationFlag(cmd, replication); err != nil {
			return err
		}
		if err := checkAlterFlags(cmd, o); err != nil {
			return err
		}
		if o.keys {
			o.set = withRecommendedKeys(o.set)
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
		if _, both := settings.RecommendedKeys()[name]; both && o.keys {
			return fmt.Errorf("--delete-config: %s is also set by --idempotency-keys", name)
		}
	}
	switch {
	case o.replication != brokerDefault:
		return cmdutil.ExclusiveFlags(cmd, "wait", "dry-run")
	case o.wait:
		return errors.New("--wait requires --replication-factor")
	case !o.keys && !o.changesMore():
		return errors.New("one of --idempotency-keys, --replication-factor, --partitions, --config or --delete-config is required")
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
	// Set holds the settings of --config and --idempotency-keys, by name.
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
	cluster := cmdutil.NewClusterAdmin(c)
	keys, err := o.planKeys(ctx, c, len(detail.Partitions))
	if err != nil {
		return fmt.Errorf("alter topic %s: %w", o.topic, err)
	}
	plan, err := o.apply(ctx, env, c, cluster, detail, keys)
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
		moves, _ := c.MovesOf(ctx, detail) // only a warning depends on them
		replicas = moves.ReplicationFactor(detail)
	}
	minimum := o.set[minInSync]
	if minimum == "" && (!o.dryRun || a.Partitions != nil && !slices.Contains(o.reset, minInSync)) {
		// Settings that cannot be read cause no warning.
		minimum = c.NonDefaultConfigs(ctx, []string{o.topic})[o.topic].Value[minInSync]
	}
	warnAboutReplication(env.Reporter(), replicas, minimum)
	if o.json {
		err = cmdutil.PrintJSON(env.Out, a)
	} else {
		err = escape.Linef(env.Out, "%v", a)
	}

	if err == nil && !o.dryRun && keys.learns {
		err = awaitKeys(ctx, env, c, o.topic, keys.after)
	}
	if err != nil || !o.wait {
		return err
	}
	if _, err := cluster.Wait(ctx, adminapi.StatusArguments{Topic: o.topic}, untilReplicated(o.replication)); err != nil || o.json {
		return err
	}
	return escape.Linef(env.Out, "each partition of %s has %s", o.topic, humanize.Count(int64(o.replication), "replica"))
}

// apply validates all changes and then, unless dryRun is set, makes them. It returns the moves.
func (o alterOptions) apply(
	ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, cluster *cmdutil.ClusterAdmin, detail kadm.TopicDetail, keys keyChange,
) (plan adminapi.Plan, err error) {
	partitions := len(detail.Partitions)
	if o.replication > 0 {
		if plan, err = o.checkReplication(ctx, env, cluster); err != nil {
			return plan, err
		}
	}
	n := env.Reporter()
	send := func(check bool) error {
		altering, cancel := waitForPartitions(ctx, c, o.partitions-int32(partitions))
		defer cancel()
		return sendChanges(altering, c, o, check)
	}
	status := "altering topic " + o.topic
	endStatus := n.Watch(cmdutil.Waiting(status))
	err = send(true)
	endStatus()
	if err != nil {
		return plan, err
	}
	keys.warn(n)
	if o.keys && lacksProtections(keys.after, o.set) {
		n.Printf("warning: topic %s keeps overrides with which it stores copies or loses conflicts; `oncemq topic describe` lists them", o.topic)
	}
	if _, set := o.set[settings.PlacementSetting]; set || slices.Contains(o.reset, settings.PlacementSetting) {
		n.Printf("note: a change of %s applies at the next rebalance; `oncemq cluster rebalance` starts one", settings.PlacementSetting)
	}
	if keys.before.By == settings.KeyByNone && settings.TopicKeys(o.set).By != settings.KeyByNone {
		if err = o.confirmStoppingWriters(ctx, env, c, detail); err != nil {
			return plan, err
		}
	}
	if o.partitions != brokerDefault {
		if err = o.confirmMovingKeys(ctx, env, c); err != nil {
			return plan, err
		}
	}
	if o.dryRun {
		return plan, nil
	}
	if keys.moves() && !o.yes {
		if err = pauseBefore(ctx, n, "adding the partitions"); err != nil {
			return plan, err
		}
	}
	defer n.Watch(cmdutil.Waiting(status))()
	if err = adviseIfUnknown(send(false), o.topic); err != nil || o.replication <= 0 {
		return plan, err
	}
	return o.changeReplication(ctx, cluster)
}

// sendChanges sends the config and partition changes, as validate-only requests if check is set.
// The configs go first, so that new partitions never accept records under the old dedup.scope.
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
			return adminclient.AboutTopic(err, kmsg.ACLOperationAlterConfigs, o.topic)
		}
	}
	if o.partitions == brokerDefault {
		return nil
	}
	responses, err := update(ctx, int(o.partitions), o.topic)
	response, absent := responses.On(o.topic, nil)
	err = cmp.Or(adminclient.Simplify(err), absent, adminclient.BrokerError(response.Err, response.ErrMessage))
	err = adminclient.AboutTopic(err, kmsg.ACLOperationAlter, o.topic)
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
	changes = append(changes, settings.Assignments(a.Set)...)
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

// applyTo returns a topic's non-default settings with the change applied.
func (o alterOptions) applyTo(before map[string]string) map[string]string {
	after := make(map[string]string)
	maps.Copy(after, before)
	maps.DeleteFunc(after, func(name, _ string) bool { return slices.Contains(o.reset, name) })
	maps.Copy(after, o.set)
	return after
}

// planKeys returns the effect on the idempotency keys of a topic with that many partitions. If the
// topic's settings cannot be read, the result has no settings, and only --idempotency-keys fails. That
// flag's further settings are added to o.set.
func (o alterOptions) planKeys(ctx context.Context, c *cmdutil.Connection, partitions int) (keyChange, error) {
	grows := o.partitions != brokerDefault
	if !grows && !slices.ContainsFunc(slices.AppendSeq(slices.Clone(o.reset), maps.Keys(o.set)), settings.IsKeySetting) {
		return keyChange{}, nil
	}
	before := c.NonDefaultConfigs(ctx, []string{o.topic})[o.topic]
	if o.keys && before.Err == nil {
		addProtections(o.set, o.applyTo(before.Value))
	}

	k := keyChange{
		topic: o.topic, set: o.set, partitions: max(partitions, int(o.partitions)), exists: true, grows: grows,
		before: settings.TopicKeys(before.Value), after: settings.TopicKeys(o.applyTo(before.Value)),
	}
	if k.after.By != settings.KeyByNone && o.namesKeySource() {
		earlier, err := c.HasEarlierDefaults(ctx)
		if err != nil {
			return keyChange{}, fmt.Errorf("get the cluster version: %w", adminclient.Simplify(err))
		}
		k.learns = !earlier
	}

	switch {
	case before.Err != nil && o.keys:
		return keyChange{}, fmt.Errorf("--idempotency-keys: read the topic's dedup.by: %w", before.Err)
	case before.Err != nil: // the command still waits for the keys that its flags turn on
		return keyChange{learns: k.learns}, nil
	case o.keys:
		return k, k.checkFlag()
	}
	return k, nil
}
