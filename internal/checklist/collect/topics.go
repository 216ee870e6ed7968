package collect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

var errNoKeyStats = errors.New("a leader does not report its idempotency keys")

// logEnds has the end and the idempotency keys of partitions.
type logEnds = adminclient.Results[adminclient.TopicPartition, adminclient.KeysAtEnd]

// readTopics reads the selected topics with their settings, and returns their leaders.
func (c *collector) readTopics(ctx context.Context) *adminclient.Leaders {
	c.PaymentsNamed = !c.selection.payments.IsZero()
	all, err := c.client.AllTopics(ctx)
	if err != nil {
		c.TopicsErrs = append(c.TopicsErrs, fmt.Errorf("list the topics: %w", explain(err, "DESCRIBE on the topics")))
		return c.client.Leaders(c.now)
	}

	visible := all.Names()
	c.TopicsErrs = unmatched(c.selection.topics, visible)
	if !c.selection.isComplete(visible) {
		c.TopicsErrs = append(c.TopicsErrs, c.findHiddenTopics(ctx, all))
	}

	names := slices.DeleteFunc(all.Names(), func(name string) bool { return !c.selection.selects(name) })
	c.SkippedTopics = len(all) - len(names)
	configs := c.readConfigs(ctx, kmsg.ConfigResourceTypeTopic, names, checklist.TopicSettings, "the topic")

	leaders := c.client.Leaders(c.now)
	leaders.SkipLeaderless = true
	for _, name := range names {
		detail := all[name]
		if len(detail.Partitions) == 0 {
			c.TopicsErrs = append(c.TopicsErrs, fmt.Errorf("topic %s: %w", name, cmp.Or(detail.Err, adminclient.ErrMissingResult)))
			continue
		}
		leaders.Topics[name] = detail
		c.Topics = append(c.Topics, c.newTopic(detail, configs[name]))
	}

	c.findUnexaminedPayments(visible)
	return leaders
}

// findUnexaminedPayments records each name for payment topics that no check would look at.
func (c *collector) findUnexaminedPayments(visible []string) {
	c.PaymentsErrs = unmatched(c.selection.payments, visible)

	var examined []string
	for i := range c.Topics {
		if t := &c.Topics[i]; t.IsOrdinary() {
			examined = append(examined, t.Name)
		}
	}
	unknown := c.selection.payments.Unmatched(visible)
	for _, item := range c.selection.payments.Unmatched(examined) {
		if !slices.Contains(unknown, item) {
			c.PaymentsErrs = append(c.PaymentsErrs, fmt.Errorf("%.300q matches only topics that are excluded, internal, or for a queue's failed records", item))
		}
	}
}

func (c *collector) newTopic(detail kadm.TopicDetail, configs checklist.Configs) checklist.Topic {
	t := checklist.Topic{
		Name:       detail.Topic,
		Internal:   detail.IsInternal,
		Payments:   c.selection.keepsPayments(detail.Topic),
		Partitions: len(detail.Partitions),
		Replicas:   len(detail.Partitions[0].Replicas),
		Configs:    configs,
	}
	t.Queue = configs.Values[settings.DeadLetterQueueSetting] == "true" || queue.IsRetryTopic(t.Keys())
	for _, p := range detail.Partitions {
		t.Replicas = min(t.Replicas, len(p.Replicas))
	}
	return t
}

// findHiddenTopics returns an error unless the caller may describe all topics. Metadata leaves the
// others out without a trace, but the cluster's status counts their partitions.
func (c *collector) findHiddenTopics(ctx context.Context, visible kadm.TopicDetails) error {
	switch {
	case c.ClusterErr != nil:
		return fmt.Errorf("find out whether you may describe all topics: %w", c.ClusterErr)
	case c.ACLsErr == nil && (c.ACLs.Mode != "enforce" || c.ACLs.SuperUser):
		return nil
	}

	hidden := c.partitions
	for _, t := range visible {
		hidden -= len(t.Partitions)
	}

	// No ACL can show the conflicts' topic, so it must not keep every other user from passing. If the
	// request fails, the topic does not exist, or else its partitions count as hidden.
	if hidden > 0 && !visible.Has(adminclient.ConflictsTopic) {
		conflicts, _ := adminclient.ReadAnyNode(ctx, c.client, adminapi.DescribeStatus, adminapi.StatusArguments{Topic: adminclient.ConflictsTopic})
		hidden -= conflicts.PartitionCount
	}

	if hidden > 0 {
		return fmt.Errorf("the topics of %s: not authorized: this needs DESCRIBE on them", humanize.Count(int64(hidden), "partition"))
	}
	return nil
}

func (c *collector) readMirrors(ctx context.Context) {
	mirrors, err := c.client.Mirrors(ctx, "")
	c.MirrorsErr = err

	now := c.now()
	byTopic := make(map[string]*checklist.Mirror, len(mirrors))
	for _, m := range mirrors {
		byTopic[m.Topic] = &checklist.Mirror{
			Problem: m.Problem(now, adminclient.CheckpointAgeMax),
			Err:     explain(m.CheckpointErr, "DESCRIBE on the group "+adminapi.CheckpointGroup),
		}
	}
	for i := range c.Topics {
		c.Topics[i].Mirror = byTopic[c.Topics[i].Name]
	}
}

// readEnds reads the idempotency keys of the topics that have some. It returns the ends of their
// partitions, and of those whose batches may be read.
func (c *collector) readEnds(ctx context.Context, leaders *adminclient.Leaders) logEnds {
	var partitions []adminclient.TopicPartition
	for i := range c.Topics {
		if t := &c.Topics[i]; t.HasKeys() || t.NeedsIdempotence() {
			partitions = append(partitions, adminclient.AllPartitions(t.Name, t.Partitions)...)
		}
	}
	ends := leaders.KeysAtEnds(ctx, partitions)

	for i := range c.Topics {
		t := &c.Topics[i]
		if !t.HasKeys() {
			continue
		}
		for _, p := range adminclient.AllPartitions(t.Name, t.Partitions) {
			if end := ends[p]; end.Err == nil && end.Value.Keys != nil {
				t.KeyStats = append(t.KeyStats, *end.Value.Keys)
			} else {
				t.KeyStatsErr = cmp.Or(explain(end.Err, "DESCRIBE on the topic"), errNoKeyStats)
			}
		}
	}
	return ends
}
