package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/cli/escape"
)

// AlterTopicOptions configures AlterTopic.
type AlterTopicOptions struct {
	Brokers    []string
	Topic      string
	Partitions int32             // new partition count, or BrokerDefault to keep it
	Set        map[string]string // topic settings to set
	Reset      []string          // topic settings to revert to the broker's value
	DryRun     bool              // validate only
	JSON       bool
}

// alteredTopic is the output of AlterTopic.
type alteredTopic struct {
	Topic      string            `json:"topic"`
	Partitions *int32            `json:"partition_count,omitempty"`
	Set        map[string]string `json:"set,omitempty"`
	Reset      []string          `json:"reset,omitempty"`
	DryRun     bool              `json:"dry_run"`
}

// AlterTopic has the broker validate all changes, then applies and prints them.
func AlterTopic(ctx context.Context, env Env, o AlterTopicOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o AlterTopicOptions) run(ctx context.Context, env Env, c *connection) error {
	n := env.reporter()
	detail, err := c.lookupTopic(ctx, o.Topic)
	if err != nil {
		return err
	}
	ctx, cancel := c.waitForPartitions(ctx, o.Partitions-int32(len(detail.Partitions)))
	defer cancel()
	defer n.watch(env.Now, waiting("altering topic "+o.Topic))()
	if err = c.alter(ctx, o, true); err == nil && !o.DryRun {
		err = adviseIfUnknown(c.alter(ctx, o, false), o.Topic)
	}
	if err != nil {
		return fmt.Errorf("alter topic %s: %w", o.Topic, err)
	}
	minimum := o.Set[minInSync]
	if minimum == "" && !o.DryRun {
		minimum = c.nonDefaultConfigs(ctx, []string{o.Topic})[o.Topic].value[minInSync] // only for a warning
	}
	warnAboutReplication(n, detail.Partitions.NumReplicas(), minimum)
	a := alteredTopic{Topic: o.Topic, Set: o.Set, Reset: o.Reset, DryRun: o.DryRun}
	if o.Partitions != BrokerDefault {
		a.Partitions = &o.Partitions
	}
	if o.JSON {
		return PrintJSON(env.Out, a)
	}
	return escape.Linef(env.Out, "%v", a)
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
	alter, update := c.admin.AlterTopicConfigs, c.admin.UpdatePartitions
	if check {
		alter, update = c.admin.ValidateAlterTopicConfigs, c.admin.ValidateUpdatePartitions
	}
	if len(configs) > 0 {
		responses, err := alter(ctx, configs, o.Topic)
		response, absent := responses.On(o.Topic, nil)
		if err := cmp.Or(simplifyError(err), absent, brokerError(response.Err, response.ErrMessage)); err != nil {
			return err
		}
	}
	if o.Partitions == BrokerDefault {
		return nil
	}
	responses, err := update(ctx, int(o.Partitions), o.Topic)
	response, absent := responses.On(o.Topic, nil)
	err = cmp.Or(simplifyError(err), absent, brokerError(response.Err, response.ErrMessage))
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
