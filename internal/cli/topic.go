package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// BrokerDefault leaves the partition count or replication factor to the broker.
const BrokerDefault = -1

// CreateTopicOptions configures CreateTopic.
type CreateTopicOptions struct {
	Brokers     Brokers
	Name        string
	Partitions  int32             // or BrokerDefault
	Replication int16             // replication factor, or BrokerDefault
	Configs     map[string]string // topic settings
	// if set, a topic that supplies defaults for the three fields above
	Like        string
	IfNotExists bool // an existing topic is not an error
	DryRun      bool // validate only
	JSON        bool
}

// createdTopic is the output of CreateTopic.
type createdTopic struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partition_count"`
	Created    bool   `json:"created"`
	DryRun     bool   `json:"dry_run"`
}

// CreateTopic creates a topic and prints the result.
func CreateTopic(ctx context.Context, env Env, o CreateTopicOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o CreateTopicOptions) run(ctx context.Context, env Env, c *connection) error {
	n := env.reporter()
	if o.Like != "" {
		if err := c.inherit(ctx, &o); err != nil {
			return fmt.Errorf("--like: %w", err)
		}
	}
	ctx, cancel := c.waitForPartitions(ctx, o.Partitions)
	defer cancel()
	request := c.Admin.CreateTopics
	if o.DryRun {
		request = c.Admin.ValidateCreateTopics
	}
	configs := make(map[string]*string, len(o.Configs))
	for name, value := range o.Configs {
		configs[name] = &value
	}
	endStatus := n.watch(env.Now, waiting("creating topic "+o.Name))
	responses, err := request(ctx, o.Partitions, o.Replication, configs, o.Name)
	endStatus()
	response, ok := responses[o.Name]
	if !ok {
		response.Err = cmp.Or(adminclient.Simplify(err), adminclient.ErrMissingResult)
	}
	made := createdTopic{Topic: o.Name, Partitions: int(response.NumPartitions), Created: !o.DryRun, DryRun: o.DryRun}
	switch {
	case errors.Is(response.Err, kerr.TopicAlreadyExists) && o.IfNotExists:
		detail, err := c.lookupTopic(ctx, o.Name)
		if err != nil {
			return err
		}
		made.Partitions, made.Created = len(detail.Partitions), false
		if o.Partitions != BrokerDefault && int(o.Partitions) != made.Partitions {
			n.printf("topic %s exists with %s, not the requested %d", o.Name, formatPartitions(made.Partitions), o.Partitions)
		}
	case errors.Is(response.Err, kerr.TopicAlreadyExists):
		return fmt.Errorf("topic %s already exists; use --if-not-exists to ignore this", o.Name)
	case response.Err != nil:
		err := adminclient.BrokerError(response.Err, response.ErrMessage)
		if !o.DryRun {
			err = adviseIfUnknown(err, o.Name)
		}
		return fmt.Errorf("create topic %s: %w", o.Name, err)
	default:
		minimum := response.Configs[minInSync]
		warnAboutReplication(n, int(response.ReplicationFactor), minimum.MaybeValue())
		warnIfKeysAreOff(n, o.Name, o.Configs, o.Configs)
	}
	return made.print(env.Out, o.JSON, response.Err != nil)
}

// A broker gets createWait plus partitionWait for each new partition, whose replicas must create
// their files and elect a leader. createWaitMax is the longest timeout that OnceMQ honors.
const (
	createWait    = 15 * time.Second
	partitionWait = 50 * time.Millisecond
	createWaitMax = 5 * time.Minute
)

// waitForPartitions sets the timeout that c sends with its changes to suit that many new partitions.
// The returned context outlasts it, so that the broker can say what is unfinished.
func (c *connection) waitForPartitions(ctx context.Context, partitions int32) (context.Context, context.CancelFunc) {
	wait := min(createWait+time.Duration(max(partitions, 0))*partitionWait, createWaitMax)
	c.Admin.SetTimeoutMillis(int32(wait.Milliseconds()))
	return context.WithTimeout(ctx, wait+createWait)
}

// inherit fills in what o leaves open from the topic o.Like. Broker defaults are not copied, so
// both topics keep following them.
func (c *connection) inherit(ctx context.Context, o *CreateTopicOptions) error {
	source, err := c.lookupTopic(ctx, o.Like)
	if err != nil {
		return err
	}
	configs, err := c.topicConfigs(ctx, o.Like)
	if err != nil {
		return err
	}
	if o.Partitions == BrokerDefault {
		o.Partitions = int32(len(source.Partitions))
	}
	if o.Replication == BrokerDefault {
		o.Replication = int16(c.MovesOf(ctx, source).ReplicationFactor(source))
	}
	merged := make(map[string]string)
	for name, config := range configs {
		if config.Source == kmsg.ConfigSourceDynamicTopicConfig {
			merged[name] = config.MaybeValue()
		}
	}
	maps.Copy(merged, o.Configs)
	o.Configs = merged
	return nil
}

// topicConfigs returns all effective settings of a topic, by name.
func (c *connection) topicConfigs(ctx context.Context, topic string) (map[string]*kadm.Config, error) {
	return withRetry(ctx, func(ctx context.Context) (map[string]*kadm.Config, error) {
		var described kadm.ResourceConfig
		all, err := c.Admin.DescribeTopicConfigs(ctx, topic)
		if err == nil {
			described, err = all.On(topic, nil)
		}
		if errors.Is(err, context.Canceled) {
			return nil, ErrInterrupted
		}
		if err = cmp.Or(err, described.Err); err != nil {
			return nil, fmt.Errorf("read the settings of topic %s: %w", topic, err)
		}
		configs := make(map[string]*kadm.Config)
		for _, config := range described.Configs {
			configs[config.Key] = &config
		}
		return configs, nil
	})
}

const minInSync = "min.insync.replicas"

// warnAboutReplication warns about replication settings that are valid but rarely intended. minimum
// is the topic's min.insync.replicas, or empty if unknown.
func warnAboutReplication(n *reporter, factor int, minimum string) {
	if required, _ := strconv.Atoi(minimum); factor > 0 && required > factor {
		n.printf("warning: %s=%d exceeds the replication factor %d: the broker caps it, so acks=all waits for all replicas", minInSync, required, factor)
	}
	if factor == 2 {
		n.printf("warning: with replication factor 2, a OnceMQ partition is unavailable if either replica is down; 3 tolerates one failure")
	}
}

func (t createdTopic) print(w io.Writer, asJSON, existed bool) error {
	if asJSON {
		return PrintJSON(w, t)
	}
	text := "created topic %s with %s"
	switch {
	case existed:
		text = "topic %s exists already, with %s"
	case t.DryRun:
		text = "topic %s can be created, with %s"
	}
	return escape.Linef(w, text, t.Topic, formatPartitions(t.Partitions))
}

func formatPartitions(n int) string {
	if n == 1 {
		return "1 partition"
	}
	return fmt.Sprintf("%d partitions", n)
}

// listedTopic is the JSON output for one topic.
type listedTopic struct {
	Topic          string `json:"topic"`
	PartitionCount int    `json:"partition_count"`
}

// ListTopics prints the topic names in sorted order.
func ListTopics(ctx context.Context, env Env, brokers Brokers, asJSON bool) error {
	c, err := connect(ctx, brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	return c.printTopics(ctx, env, asJSON)
}

func (c *connection) printTopics(ctx context.Context, env Env, asJSON bool) error {
	var missing adminclient.Failures
	out := bufio.NewWriter(env.Out) // keeps the first error for Flush
	for _, detail := range c.topics(ctx, false, nil, &missing) {
		if asJSON {
			_ = PrintJSON(out, listedTopic{detail.Topic, len(detail.Partitions)})
		} else {
			_ = escape.Linef(out, "%s", escape.Name(detail.Topic))
		}
	}
	return errors.Join(out.Flush(), missing.Err())
}

// topics returns the metadata of the named topics. Without names it returns all topics sorted by
// name, including internal topics if internal is set. It adds those that it cannot get to missing.
func (c *connection) topics(ctx context.Context, internal bool, names []string, missing *adminclient.Failures) []kadm.TopicDetail {
	if len(names) > 0 {
		return existingTopics(names, c.LookupTopics(ctx, names), missing)
	}
	details, err := c.AllTopics(ctx)
	missing.Add(err, "list topics")
	if !internal {
		details.FilterInternal()
	}
	return slices.DeleteFunc(details.Sorted(), func(t kadm.TopicDetail) bool {
		missing.Add(t.Err, "get metadata of topic %s", t.Topic)
		return t.Err != nil
	})
}

// existingTopics returns the topics that were found, in the order of names, and adds the others to
// missing.
func existingTopics(names []string, found adminclient.Results[string, kadm.TopicDetail], missing *adminclient.Failures) []kadm.TopicDetail {
	var details []kadm.TopicDetail
	for _, name := range names {
		switch topic := found[name]; {
		case topic.Err == nil:
			details = append(details, topic.Value)
		case errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			missing.AddError(noTopicError(name))
		default:
			missing.Add(topic.Err, "get metadata of topic %s", name)
		}
	}
	return details
}

// missingTopicError means that a topic does not exist. flags are those with which to create it.
type missingTopicError struct{ name, flags string }

func noTopicError(name string) error { return &missingTopicError{name: name} }

func (e *missingTopicError) Error() string {
	return fmt.Sprintf("topic %s does not exist: create it with `oncemq topic create %[1]s%s`, or see `oncemq topic list`", e.name, e.flags)
}

// completionTimeout limits how long shell completion waits for a broker.
const completionTimeout = time.Second

// TopicNames returns the topic names for shell completion, or none if no broker responds within a
// second. It omits names that are not printable.
func TopicNames(ctx context.Context, brokers Brokers) []string {
	return fetchCompletions(ctx, brokers, func(ctx context.Context, admin *kadm.Client) []string {
		details, _ := admin.ListTopics(ctx)
		return details.Names()
	})
}

// GroupNames is like TopicNames, for consumer groups.
func GroupNames(ctx context.Context, brokers Brokers) []string {
	return fetchCompletions(ctx, brokers, func(ctx context.Context, admin *kadm.Client) []string {
		listed, _ := admin.ListGroups(ctx)
		return listed.Groups()
	})
}

func fetchCompletions(ctx context.Context, brokers Brokers, request func(context.Context, *kadm.Client) []string) []string {
	client, err := kgo.NewClient(append(brokers.Security.Options(), kgo.SeedBrokers(brokers.Addresses...))...)
	if err != nil {
		return nil
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	// The shell reads a line per name and treats a tab as a separator, and it has no way to insert
	// a name from its escaped form.
	return slices.DeleteFunc(request(ctx, kadm.NewClient(client)), func(name string) bool { return escape.Text(name) != name })
}
