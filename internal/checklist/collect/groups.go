package collect

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/checklist"
)

// readGroups reads the share groups. It leaves out a group without dead letters that is known to read
// no selected topic.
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

	var unsafe []adminclient.ListedGroup
	for _, g := range listed {
		if group := (checklist.Group{Configs: configs[g.Group]}); !group.KeepsFailedRecords() {
			unsafe = append(unsafe, g)
		}
	}

	// The finding does not depend on the topics, so a failure only makes its command less exact.
	positions := c.client.SharePartitions(ctx, adminclient.ByCoordinator(unsafe))
	for _, name := range names {
		g := checklist.Group{Name: name, Configs: configs[name]}
		for _, p := range positions[name].Value {
			g.Topics = append(g.Topics, p.Topic)
		}
		slices.Sort(g.Topics)
		g.Topics = slices.Compact(g.Topics)

		if len(g.Topics) == 0 || slices.ContainsFunc(g.Topics, c.selection.selects) {
			c.Groups = append(c.Groups, g)
		}
	}
}
