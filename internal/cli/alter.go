package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// AlterTopicOptions configures AlterTopic.
type AlterTopicOptions struct {
	Brokers    Brokers
	Topic      string
	Partitions int32             // new partition count, or BrokerDefault to keep it
	Set        map[string]string // topic settings to set
	Reset      []string          // topic settings to revert to the broker's value
	// Replication is the new replication factor, or 0 or BrokerDefault to keep it.
	Replication int16
	Wait        bool // until the replicas have moved
	Yes         bool // skip the confirmation prompt for a lower replication factor
	DryRun      bool // validate only
	JSON        bool
}

// alteredTopic is the output of AlterTopic.
type alteredTopic struct {
	Topic       string            `json:"topic"`
	Partitions  *int32            `json:"partition_count,omitempty"`
	Replication int16             `json:"replication_factor,omitempty"`
	Moves       *int              `json:"moves,omitempty"`
	Set         map[string]string `json:"set,omitempty"`
	Reset       []string          `json:"reset,omitempty"`
	DryRun      bool              `json:"dry_run"`
}

// AlterTopic has the broker validate all changes, then applies and prints them.
func AlterTopic(ctx context.Context, env Env, o AlterTopicOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o AlterTopicOptions) run(ctx context.Context, env Env, c *connection) error {
	detail, err := c.lookupTopic(ctx, o.Topic)
	if err != nil {
		return err
	}
	var before map[string]string // stays nil if the settings cannot be read
	if o.touchesKeys() {
		before = c.NonDefaultConfigs(ctx, []string{o.Topic})[o.Topic].Value
	}
	cluster := newClusterAdmin(c, c.reporter(env))
	plan, err := o.apply(ctx, env, c, cluster, len(detail.Partitions))
	if err != nil {
		return fmt.Errorf("alter topic %s: %w", o.Topic, err)
	}
	a, replicas := alteredTopic{Topic: o.Topic, Set: o.Set, Reset: o.Reset, DryRun: o.DryRun}, int(o.Replication)
	if o.Partitions != BrokerDefault {
		a.Partitions = &o.Partitions
	}
	if o.Replication > 0 {
		a.Replication, a.Moves = o.Replication, &plan.Count
	} else {
		replicas = c.MovesOf(ctx, detail).ReplicationFactor(detail)
	}
	o.warn(ctx, env, c, replicas)
	if before != nil {
		o.warnAboutKeys(env.reporter(), before)
	}
	if o.JSON {
		err = PrintJSON(env.Out, a)
	} else {
		err = escape.Linef(env.Out, "%v", a)
	}
	if err != nil || !o.Wait {
		return err
	}
	if _, err := cluster.wait(ctx, env, adminapi.StatusArguments{Topic: o.Topic}, untilReplicated(o.Replication)); err != nil || o.JSON {
		return err
	}
	return escape.Linef(env.Out, "each partition of %s has %s", o.Topic, FormatCount(int64(o.Replication), "replica"))
}

// warn prints the warnings about the altered topic. Settings that cannot be read cause none.
func (o AlterTopicOptions) warn(ctx context.Context, env Env, c *connection, replicas int) {
	configs, grows := make(map[string]string), o.Partitions != BrokerDefault
	if grows || o.Set[minInSync] == "" && !o.DryRun {
		maps.Copy(configs, c.NonDefaultConfigs(ctx, []string{o.Topic})[o.Topic].Value)
	}
	if o.DryRun {
		maps.DeleteFunc(configs, func(name, _ string) bool { return slices.Contains(o.Reset, name) })
	}
	maps.Copy(configs, o.Set)
	warnAboutReplication(env.reporter(), replicas, configs[minInSync])
	if grows {
		warnIfKeysMove(env.reporter(), o.Topic, configs)
	}
}

// apply validates all changes and then, unless DryRun is set, makes them. It returns the moves.
func (o AlterTopicOptions) apply(ctx context.Context, env Env, c *connection, cluster *clusterAdmin, partitions int) (plan adminapi.Plan, err error) {
	if o.Replication > 0 {
		if plan, err = o.checkReplication(ctx, env, cluster); err != nil {
			return plan, err
		}
	}
	altering, cancel := c.waitForPartitions(ctx, o.Partitions-int32(partitions))
	defer cancel()
	defer env.Watch(waiting("altering topic " + o.Topic))()
	if err = c.alter(altering, o, true); err != nil || o.DryRun {
		return plan, err
	}
	if err = adviseIfUnknown(c.alter(altering, o, false), o.Topic); err != nil || o.Replication <= 0 {
		return plan, err
	}
	return o.changeReplication(ctx, cluster)
}

// alter sends the config and partition changes, as validate-only requests if check is set.
func (c *connection) alter(ctx context.Context, o AlterTopicOptions, check bool) error {
	var configs []kadm.AlterConfig
	for _, name := range slices.Sorted(maps.Keys(o.Set)) {
		configs = append(configs, kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: kadm.StringPtr(o.Set[name])})
	}
	for _, name := range o.Reset {
		configs = append(configs, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
	}
	alter, update := c.Admin.AlterTopicConfigs, c.Admin.UpdatePartitions
	if check {
		alter, update = c.Admin.ValidateAlterTopicConfigs, c.Admin.ValidateUpdatePartitions
	}
	if len(configs) > 0 {
		responses, err := alter(ctx, configs, o.Topic)
		response, absent := responses.On(o.Topic, nil)
		if err := cmp.Or(adminclient.Simplify(err), absent, adminclient.BrokerError(response.Err, response.ErrMessage)); err != nil {
			return err
		}
	}
	if o.Partitions == BrokerDefault {
		return nil
	}
	responses, err := update(ctx, int(o.Partitions), o.Topic)
	response, absent := responses.On(o.Topic, nil)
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
		changes = append(changes, formatPartitions(int(*a.Partitions)))
	}
	if a.Moves != nil {
		changes = append(changes, fmt.Sprintf("replication factor %d (%s)", a.Replication, FormatCount(int64(*a.Moves), "new move")))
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

// reporter returns the reporter on which the connection reports its problems, or else a new one.
func (c *connection) reporter(env Env) *reporter {
	if c.reach == nil {
		return env.reporter()
	}
	return c.reach.reporter
}
