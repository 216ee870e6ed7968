package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// This file has the requests for share groups. A start offset is copied together with the group's
// deliveries, which say what is finished above it, if both clusters have version 6. The destination
// replaces both at once, so deliveries are exactly as old as the offsets of their checkpoint.

// errNoStartOffsets is the result for every share group of a broker that is older than Kafka 4.1.
var errNoStartOffsets = errors.New("the cluster has no API for the offsets of share groups")

// startOffsets returns the start offsets of share groups. A partition that cannot be read fails its group
// only if its topic is selected. Otherwise it gets the offset 0, which shows that the group reads it.
func (c *cluster) startOffsets(ctx context.Context, groups []string, selects func(topic string) bool) commitsByGroup {
	results := make(commitsByGroup, len(groups))
	for name, described := range c.ExportShareGroups(ctx, adminclient.GroupSet{adminclient.AnyCoordinator: groups}) {
		if adminclient.LacksAPI(described.Err) {
			results[name] = adminclient.Result[commits]{Err: errNoStartOffsets}
			continue
		}

		err := ignore(described.Err, kerr.GroupIDNotFound)
		offsets := make(commits)
		for _, p := range described.Value {
			at := topicPartition{Topic: p.Topic, Partition: p.Partition}
			partitionErr := ignore(p.Err, kerr.UnknownTopicOrPartition)

			switch {
			case partitionErr != nil && selects(p.Topic):
				err = cmp.Or(err, partitionErr)
			case partitionErr != nil:
				offsets[at] = commit{}
			case p.Committed != nil:
				offsets[at] = startOffsetOf(p)
			case c.role == sourceRole && p.Lag != nil && *p.Lag > 0:
				// The group has yet to start in this partition, and all its records wait for it.
				offsets[at] = commit{}
			}
		}

		err = c.failed(fmt.Sprintf("read the start offsets of share group %q on", name), err)
		results[name] = adminclient.Result[commits]{Value: offsets, Err: err}
	}
	return results
}

func startOffsetOf(p adminclient.GroupPartition) commit {
	start := commit{offset: batch.Offset(*p.Committed), untold: p.Deliveries == nil}
	if p.Deliveries != nil {
		start.deliveries = *p.Deliveries
		start.locked = p.Locked != nil && *p.Locked > 0
	}
	return start
}

// completeTopics makes a share group start at 0 where the source has offsets only in other partitions of
// the topic. The destination does the same, and can delete only the offsets of whole topics.
func (g *groupChange) completeTopics() {
	started := make(map[string]bool)
	for at := range g.wanted {
		started[at.Topic] = true
	}

	for _, at := range g.deleted() {
		if started[at.Topic] {
			g.wanted[at] = commit{}
		}
	}
}

// replaceStartOffsets sets some start offsets of a group, and deletes those in the topics of deleted.
func (c *cluster) replaceStartOffsets(ctx context.Context, group string, offsets commits, deleted []topicPartition) error {
	for _, r := range c.DeleteStartOffsets(ctx, group, adminclient.ByTopic(deleted).Topics()) {
		if err := ignore(r.Err, kerr.GroupIDNotFound); err != nil {
			return c.failed(fmt.Sprintf("delete start offsets of share group %q on", group), err)
		}
	}
	return c.setStartOffsets(ctx, group, offsets)
}

func (c *cluster) setStartOffsets(ctx context.Context, group string, offsets commits) error {
	partitions, list := asResets(offsets)
	err := firstError(partitions, c.AlterStartOffsets(ctx, group, list))
	return c.failed(fmt.Sprintf("set the start offsets of share group %q on", group), err)
}
