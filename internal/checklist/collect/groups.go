package collect

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/checklist"
)

// readGroups reads the share groups. It leaves out a group that is known to read no selected topic.
func (c *collector) readGroups(ctx context.Context) {
	// DESCRIBE on the cluster lists every group.
	if c.ClusterErr != nil {
		c.GroupsErrs = append(c.GroupsErrs, fmt.Errorf("find out whether you may list all groups: %w", c.ClusterErr))
	}

	var missing adminclient.Failures
	leaders := c.client.Leaders(c.now)
	leaders.SkipLeaderless = true
	listed := leaders.ListGroups(ctx, nil, &missing)
	listed = slices.DeleteFunc(listed, func(g adminclient.ListedGroup) bool { return g.Type != adminclient.ShareType })
	c.GroupsErrs = append(c.GroupsErrs, missing.Summary())

	names := make([]string, len(listed))
	for i, g := range listed {
		names[i] = g.Group
	}
	configs := c.readConfigs(ctx, kmsg.ConfigResourceTypeGroupConfig, names, checklist.GroupSettings, "the group")

	groups := make([]checklist.Group, len(names))
	for i, name := range names {
		groups[i] = checklist.Group{Name: name, Configs: configs[name]}
	}
	c.findDeadLetterTopics(ctx, groups)

	positions := c.client.SharePartitions(ctx, adminclient.ByCoordinator(listed))
	for _, g := range groups {
		g.TopicsErr = explain(positions[g.Name].Err, "DESCRIBE on the group")
		for _, p := range positions[g.Name].Value {
			g.Topics = append(g.Topics, p.Topic)
		}
		slices.Sort(g.Topics)
		g.Topics = slices.Compact(g.Topics)

		if len(g.Topics) == 0 || slices.ContainsFunc(g.Topics, c.selection.selects) {
			c.Groups = append(c.Groups, g)
		}
	}
}

// findDeadLetterTopics asks for the topics by name, because a list of all topics does not tell a missing
// one from a hidden one.
func (c *collector) findDeadLetterTopics(ctx context.Context, groups []checklist.Group) {
	var names []string
	for i := range groups {
		if name := groups[i].DeadLetterTopic(); name != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	topics := c.readConfigs(ctx, kmsg.ConfigResourceTypeTopic, slices.Compact(names), []string{settings.DeadLetterQueueSetting}, "its dead-letter topic")

	for i := range groups {
		g := &groups[i]
		switch topic := topics[g.DeadLetterTopic()]; {
		case errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			g.DeadLettersMissing = true
		case topic.Err != nil:
			g.DeadLettersErr = topic.Err
		default:
			g.DeadLettersDisabled = topic.Values[settings.DeadLetterQueueSetting] == "false"
		}
	}
}
