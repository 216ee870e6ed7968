package mirror

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/difference"
)

// refreshInterval is how often offsets are committed although they have not changed. A
// destination of release 0.4.0 would otherwise expire those that the source keeps for a group with members.
const refreshInterval = time.Hour

// copyGroups commits offsets, and deletes others if the source is trusted. It updates the current
// offsets of the groups that it copies.
func (c *checkpointer) copyGroups(ctx context.Context, k *cut, groups []groupChange, onDestination groupList, trusted bool) error {
	// A copier that is slow must not take the groups back behind the checkpoint of another.
	stored, err := c.destination.checkpoints(ctx)
	if err != nil {
		return err
	}
	superseded := func(at topicPartition) bool { return stored[at].isBetween(k.time, c.cfg.Now()) }

	refresh := k.time.Sub(c.refreshed).Abs() >= refreshInterval
	errs := make([]error, len(groups))
	inParallel(len(groups), func(i int) {
		g := &groups[i]
		errs[i] = g.err
		if g.err == nil && onDestination.hasMembers(g.group) {
			errs[i] = errMembersOnDestination(g.group)
		}
		if errs[i] == nil {
			errs[i] = c.copyGroup(ctx, g, refresh, trusted, superseded)
		}
	})

	// The other groups need not wait for an upgrade.
	var rejected []string
	for i, err := range errs {
		if groups[i].share && errors.Is(err, kerr.PolicyViolation) {
			rejected = append(rejected, groups[i].group)
			errs[i] = nil
		}
	}
	c.setRejected(rejected)

	err = summarize(errs, "group")
	if refresh && err == nil {
		c.refreshed = k.time
	}
	return err
}

func (c *checkpointer) copyGroup(ctx context.Context, g *groupChange, refresh, trusted bool, superseded func(topicPartition) bool) error {
	offsets := g.changed()
	if refresh {
		offsets = maps.Clone(g.wanted)
	}
	maps.DeleteFunc(offsets, func(at topicPartition, _ commit) bool { return superseded(at) })
	deleted := slices.DeleteFunc(g.deleted(), superseded)
	if !trusted {
		deleted = nil
	}

	var err error
	if g.share {
		err = c.destination.replaceStartOffsets(ctx, g.group, offsets, deleted)
	} else if err = c.destination.commit(ctx, g.group, offsets); err == nil {
		err = c.destination.deleteOffsets(ctx, g.group, deleted)
	}

	if err == nil {
		g.current = nil
	}
	return err
}

// setRejected notes the share groups that a checkpoint leaves out. Later comparisons list them, but that
// of this checkpoint is already published.
func (c *checkpointer) setRejected(groups []string) {
	added := slices.DeleteFunc(slices.Clone(groups), func(name string) bool { return slices.Contains(c.rejected, name) })
	c.rejected = groups

	if len(added) > 0 {
		c.setDifferences(slices.Concat(c.differences, rejections(added...)))
	}
}

// rejections returns the differences for share groups whose offsets the destination rejects.
func rejections(groups ...string) (found []difference.Difference) {
	for _, name := range groups {
		found = append(found, difference.New(adminapi.OffsetsDiffer, "",
			"the destination rejects the start offsets of share group %q: upgrade its nodes of release 0.4.0", name))
	}
	return found
}
