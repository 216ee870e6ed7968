package queue

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
)

// groupConfigs make ten attempts within about 20 minutes. The dead-letter topic is added to them. A group
// gets only those that differ from its defaults, which are others if it predates cluster version 6.
var groupConfigs = map[string]string{
	resetSetting:                    "earliest",
	"share.isolation.level":         "read_committed",
	settings.ShareDeliveriesSetting: "10",
	settings.ShareBackoffSetting:    "5000",
	settings.ShareBackoffMaxSetting: "300000",
	settings.DeadLetterCopySetting:  "true",
}

const (
	resetSetting     = "share.auto.offset.reset"
	minInSyncSetting = "min.insync.replicas"
)

var topicName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

var errOldCluster = errorOf(kerr.UnsupportedVersion,
	"a queue needs OnceMQ with cluster version 5: upgrade all nodes, then run `oncemq cluster finalize`")

// Spec describes the queue to create.
type Spec struct {
	Topics []string
	// Configs replace or add to the default settings.
	Configs map[string]string
	// Ordered gives the group share.order=key. Unlike with Configs, a group that keeps another value fails.
	Ordered bool
	// Force creates the retry topic although the dead-letter topic has records.
	Force bool
}

// Created is what the creation of a queue has done.
type Created struct {
	Group string `json:"group"`
	// Subscribe has the topics to which the workers must subscribe. The last is the retry topic.
	Subscribe []string `json:"subscribe"`
	// DeadLetterTopic is empty if the group has been set to have none.
	DeadLetterTopic string   `json:"dead_letter_topic"`
	Created         bool     `json:"created"`        // false if the group existed already
	CreatedTopics   []string `json:"created_topics"` // the topics that did not exist
	// Set has the settings that the group has been given, by name.
	Set map[string]string `json:"set"`
	// Kept has the values of the settings that were left different from the requested ones, by name.
	Kept map[string]string `json:"kept"`
	// NewPositions is the number of partitions in which the group had no start offset.
	NewPositions int `json:"new_positions"`
	// Ordered is true if the group has share.order=key.
	Ordered bool `json:"ordered"`
}

// Changed reports whether the cluster was changed.
func (c *Created) Changed() bool { return len(c.CreatedTopics)+len(c.Set)+c.NewPositions > 0 }

// plan is what Create has found, and is going to do.
type plan struct {
	group group
	force bool
	// positions has the partitions in which the group has a start offset.
	positions map[adminclient.TopicPartition]bool
	sources   []kadm.TopicDetail
	// compacted has the names of the sources with compaction.
	compacted []string
	// The queue's topics get the highest replication factor and min.insync.replicas of the sources.
	// replicas is -1, the brokers' default, if one of those grows with its small cluster.
	replicas  int
	minInSync map[string]string

	set, kept   map[string]string
	deadLetters string

	hasDeadLetters, hasRetries bool
}

// Create makes the group a queue for some topics. Whatever can be checked is checked before the first
// change. After an error the result has the changes so far, and another call finishes the work.
func (q *Queue) Create(ctx context.Context, spec Spec) (Created, error) {
	retries := RetryTopic(q.Group)
	spec.Topics = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(spec.Topics))), func(t string) bool { return t == retries })
	done := Created{
		Group:         q.Group,
		Subscribe:     append(slices.Clone(spec.Topics), retries),
		CreatedTopics: []string{},
		Set:           map[string]string{},
		Kept:          map[string]string{},
	}

	p, err := q.plan(ctx, spec)
	if err != nil {
		return done, err
	}
	done.DeadLetterTopic = p.deadLetters
	done.Kept = p.kept
	done.Ordered = p.ordered()

	// A running group fails records as soon as it has the settings, so the topics come first.
	if p.deadLetters != "" && !p.hasDeadLetters {
		if err := q.addTopic(ctx, p, p.deadLetters, deadLetterConfigs, &done); err != nil {
			return done, err
		}
	}
	if !p.hasRetries {
		if err := q.addTopic(ctx, p, retries, merge(retryKeyConfigs, retryConfigs), &done); err != nil {
			return done, err
		}
	}

	if len(p.set) > 0 {
		if err := q.alterGroup(ctx, p.set, false); err != nil {
			return done, err
		}
		done.Set = p.set
	}

	defaults := settings.Defaults()
	reset := defaults.ForShareGroup(merge(p.group.effective, p.set)).Share.Reset
	done.NewPositions, err = q.storePositions(ctx, p.sources, reset)
	done.Created = !p.group.exists && done.NewPositions > 0

	q.warnOfSkippedRecords(p)
	q.warnIfPaused(p)
	q.warnUnlessSubscribed(p.group)
	return done, err
}

// warnOfSkippedRecords warns if workers have started before the group was told to begin with the oldest
// record. Nothing shows whether they have finished the records below their start offsets.
func (q *Queue) warnOfSkippedRecords(p *plan) {
	if p.set[resetSetting] != "earliest" {
		return
	}

	started := topicsOf(p.positions)
	for _, topic := range p.sources {
		if slices.Contains(started, topic.Topic) {
			q.warnf("the group keeps its start offsets in %s, so it may have skipped the records from before its first worker; "+
				"to deliver all records, which repeats the finished ones, stop the workers and run "+
				"`oncemq group reset %s --topic %[1]s --to beginning --execute`", topic.Topic, q.Group)
		}
	}
}

func (q *Queue) plan(ctx context.Context, spec Spec) (p *plan, err error) {
	topics := spec.Topics
	retries := RetryTopic(q.Group)
	switch {
	case q.Group == "" || !topicName.MatchString(retries):
		return nil, errorOf(ErrInvalid, "the name becomes part of topic names, so it must have 1 to 243 ASCII letters, digits, dots, underscores and hyphens")
	case len(topics) == 0:
		return nil, errorOf(ErrInvalid, "the group needs a topic other than %s", retries)
	}

	p = &plan{force: spec.Force}
	if p.group, err = q.describeGroup(ctx); err != nil {
		return nil, err
	}

	// Only a cluster of version 5 lists this setting. An older coordinator would also replace the
	// positions that storePositions is to keep.
	if _, known := p.group.effective[settings.ShareBackoffSetting]; !known {
		return nil, errOldCluster
	}
	if err := q.planSources(ctx, p, topics); err != nil {
		return nil, err
	}

	if p.positions, err = q.positions(ctx); err != nil {
		return nil, err
	}
	if err := q.planRetries(ctx, p); err != nil {
		return nil, err
	}

	prefix, prefixKnown := DeadLetterPrefix(ctx, q.Client)
	p.planSettings(deadLetterName(prefix, q.Group), spec.requestedConfigs())
	if err := q.checkOrder(p, spec); err != nil {
		return nil, err
	}
	if err := q.planDeadLetters(ctx, p, topics, prefix, prefixKnown); err != nil {
		return nil, err
	}
	if err := q.checkOwner(ctx, p, topics); err != nil {
		return nil, err
	}
	if err := q.planRetryTopics(ctx, p, topics); err != nil {
		return nil, err
	}

	if len(p.set) == 0 {
		return p, nil
	}
	return p, q.alterGroup(ctx, p.set, true)
}

func deadLetterName(prefix, group string) string {
	if name := "dlq." + group; strings.HasPrefix(name, prefix) {
		return name
	}
	return prefix + group
}

func (q *Queue) planSources(ctx context.Context, p *plan, topics []string) error {
	for _, name := range topics {
		if !topicName.MatchString(name) {
			return errorOf(ErrInvalid, "invalid topic name %.250q", name)
		}
		topic, exists, err := q.findTopic(ctx, name)
		if err != nil {
			return err
		}
		if !exists {
			return errorOf(kerr.UnknownTopicOrPartition, "topic %s does not exist; create it first, for payments with `oncemq topic create %[1]s --idempotency-keys`", name)
		}
		p.sources = append(p.sources, topic)
	}

	moves, err := q.Client.MovesOf(ctx, p.sources...)
	if err != nil {
		return fmt.Errorf("get the replication factors of the topics: %w", adminclient.Simplify(err))
	}
	configs := q.Client.NonDefaultConfigs(ctx, topics)

	minInSync := 0
	for _, topic := range p.sources {
		own := configs[topic.Topic]
		if own.Err != nil {
			return topicError(own.Err, kmsg.ACLOperationDescribeConfigs, topic.Topic, "read the settings of")
		}
		if defaults := settings.Defaults(); defaults.ForTopic(own.Value).CleanupPolicy.Contains(settings.PolicyCompact) {
			p.compacted = append(p.compacted, topic.Topic)
		}
		n, _ := strconv.Atoi(own.Value[minInSyncSetting]) // 0 for the default
		minInSync = max(minInSync, n)
		p.replicas = max(p.replicas, moves.ReplicationFactor(topic))
	}
	if slices.ContainsFunc(p.sources, moves.GrowsWithCluster) {
		p.replicas = -1
	}
	if minInSync > 0 {
		p.minInSync = map[string]string{minInSyncSetting: strconv.Itoa(minInSync)}
	}
	return nil
}

// planRetries fails if the group would get retries again that it may have finished.
func (q *Queue) planRetries(ctx context.Context, p *plan) error {
	name := RetryTopic(q.Group)
	topic, exists, err := q.findTopic(ctx, name)
	p.hasRetries = exists
	if !exists {
		return err
	}
	if _, err := q.checkRetryTopic(ctx); err != nil {
		return err
	}
	if p.positions[adminclient.TopicPartition{Topic: name, Partition: letterlog.RetryPartition}] {
		return nil
	}

	span, err := q.open(topic).span(ctx, letterlog.RetryPartition)
	if err != nil || span.Next == span.Until {
		return err
	}
	return errorOf(ErrUnsuitable, "the group has no start offset in %s, which has %s from earlier retries; "+
		"to skip them, run `oncemq group reset %s --share --topic %[1]s --to end --execute`, or use --to beginning to deliver them again",
		name, humanize.Count(span.Until-span.Next, "record"), q.Group)
}

// planSettings divides the wanted settings into those that the group lacks, and those that it has with
// another value. A default that is right stays a default, unless the caller has requested that value.
func (p *plan) planSettings(deadLetters string, requested map[string]string) {
	wanted := merge(groupConfigs, map[string]string{settings.DeadLetterTopicSetting: deadLetters}, requested)
	p.deadLetters = merge(wanted, p.group.own)[settings.DeadLetterTopicSetting]
	if _, limited := requested[settings.ShareDeliveriesSetting]; p.deadLetters == "" && !limited {
		delete(wanted, settings.ShareDeliveriesSetting) // a limit would drop records
	}

	p.set = make(map[string]string)
	p.kept = make(map[string]string)
	for name, value := range wanted {
		_, isRequested := requested[name]
		switch current, own := p.group.own[name]; {
		case !own && !isRequested && p.group.effective[name] == value:
		case !own:
			p.set[name] = value
		case !strings.EqualFold(current, value):
			p.kept[name] = current
		}
	}
}

func (q *Queue) planDeadLetters(ctx context.Context, p *plan, sources []string, prefix string, prefixKnown bool) error {
	name := p.deadLetters
	switch {
	case name == "" && p.ordered():
		q.warnf("the group has no dead-letter topic, so it keeps no copy of a failed record, and drops those without a key")
		return nil
	case name == "":
		q.warnf("the group has no dead-letter topic, so it drops the records that are rejected or exceed %s", settings.ShareDeliveriesSetting)
		return nil
	case !topicName.MatchString(name):
		return errorOf(ErrInvalid, "%.300q is not a valid name for the dead-letter topic", name)
	case slices.Contains(sources, name) || name == RetryTopic(q.Group):
		return errorOf(ErrInvalid, "the group cannot read its own dead-letter topic %s", name)
	case !prefixKnown:
		q.warnf("cannot read the brokers' %s, which needs DESCRIBE_CONFIGS on the cluster; unless %s begins with it, failed records wait", PrefixSetting, name)
	case !strings.HasPrefix(name, prefix):
		return errorOf(ErrUnsuitable, "topic %s cannot take dead letters, because its name does not begin with %q (%s)", name, prefix, PrefixSetting)
	}

	if !strings.EqualFold(merge(p.group.effective, p.set)[settings.DeadLetterCopySetting], "true") {
		q.warnf("without %s=true, dead letters lack their records and cannot be retried", settings.DeadLetterCopySetting)
	}

	topic, exists, err := q.findTopic(ctx, name)
	p.hasDeadLetters = exists
	if !exists {
		return err
	}
	_, isNew := p.set[settings.DeadLetterTopicSetting]
	if err := q.checkDeadLetterTopic(ctx, name, !isNew); err != nil {
		return err
	}

	// No topic tells its age, so a later retry could not know that the ledger is incomplete.
	if p.hasRetries || !q.hasRecords(ctx, topic) {
		return nil
	}
	risk := fmt.Sprintf("with a new %s, all dead letters in %s count as not retried", RetryTopic(q.Group), name)
	if !p.force {
		return errorOf(ErrUnsuitable, "%s, so if that topic has existed before, some can be retried twice; use force (--force) to create it anyway", risk)
	}
	q.warnf("%s", risk)
	return nil
}

// checkOwner fails if the caller would become the owner of the group's dead letters, and lacks READ on
// one of the group's topics. The broker would accept the settings, and then write no dead letter there.
func (q *Queue) checkOwner(ctx context.Context, p *plan, sources []string) error {
	if p.deadLetters == "" {
		return nil
	}

	known := topicsOf(p.positions)
	_, setsTopic := p.set[settings.DeadLetterTopicSetting]
	_, setsCopy := p.set[settings.DeadLetterCopySetting]
	added := slices.DeleteFunc(slices.Clone(sources), func(topic string) bool { return slices.Contains(known, topic) })
	if !p.hasRetries {
		added = append(added, RetryTopic(q.Group))
	}
	if !setsTopic && len(added) > 0 {
		q.warnf("if ACLs are enforced, the user that has set the group's %s needs READ on %s, or failed records wait",
			settings.DeadLetterTopicSetting, strings.Join(added, ", "))
	}

	switch {
	case !setsTopic && !setsCopy:
		return nil
	case p.group.hidden:
		return errorOf(kerr.TopicAuthorizationFailed, "not authorized: this needs READ on each topic to which the workers subscribe, for their dead letters")
	}

	topics := slices.Concat(sources, known, []string{RetryTopic(q.Group)})
	for _, m := range p.group.members {
		topics = append(topics, m.Topics...)
	}
	return q.checkRight(ctx, kmsg.ACLOperationRead, slices.Compact(slices.Sorted(slices.Values(topics))))
}

// checkRight fails unless the caller has a right on topics, which need not exist.
func (q *Queue) checkRight(ctx context.Context, op kmsg.ACLOperation, topics []string) error {
	req := kmsg.NewPtrMetadataRequest()
	req.IncludeTopicAuthorizedOperations = true
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}

	resp, err := adminclient.Retry(ctx, q.Client.Timeouts.Request, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		return req.RequestWith(ctx, q.Client.Kafka)
	})
	if err != nil {
		return fmt.Errorf("get the rights on the topics: %w", adminclient.Simplify(err))
	}

	for _, topic := range resp.Topics {
		if topic.Topic != nil && topic.AuthorizedOperations&(1<<op) == 0 {
			return topicError(kerr.TopicAuthorizationFailed, op, *topic.Topic, "")
		}
	}
	return nil
}

// hasRecords reports whether a topic may have had a record.
func (q *Queue) hasRecords(ctx context.Context, topic kadm.TopicDetail) bool {
	for _, end := range q.Client.Leaders(q.Now, topic).Offsets(ctx, partitionsOf(topic), adminclient.LogEnd) {
		if end.Err != nil || end.Value > 0 {
			return true
		}
	}
	return false
}

func partitionsOf(topic kadm.TopicDetail) []adminclient.TopicPartition {
	return adminclient.PartitionsOf(topic.Topic, slices.Sorted(slices.Values(topic.Partitions.Numbers())))
}

func (q *Queue) alterGroup(ctx context.Context, set map[string]string, dryRun bool) error {
	ctx, cancel := context.WithTimeout(ctx, q.Client.Timeouts.Request)
	defer cancel()
	err := q.Client.AlterGroupConfigs(ctx, q.Group, set, nil, dryRun)

	// The broker writes dead letters with the rights of the user that has configured them.
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return err
	}
	return q.groupError(err, kmsg.ACLOperationAlterConfigs, "configure")
}

// addTopic creates one of the queue's topics.
func (q *Queue) addTopic(ctx context.Context, p *plan, name string, configs map[string]string, done *Created) error {
	created, err := q.createTopic(ctx, name, p.replicas, merge(keepAll, p.minInSync, configs))
	if created {
		done.CreatedTopics = append(done.CreatedTopics, name)
	}
	if created || err != nil {
		return err
	}

	// The other creator may not be a concurrent run, but a client that creates topics automatically.
	_, err = adminclient.Retry(ctx, q.Client.Timeouts.Request, func(ctx context.Context) (settings.Values, error) {
		if name == p.deadLetters {
			return settings.Values{}, q.checkDeadLetterTopic(ctx, name, false)
		}
		return q.checkRetryTopic(ctx)
	})
	return err
}
