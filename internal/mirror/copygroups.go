package mirror

import (
	"context"
	"maps"
	"slices"
)

// copyGroups commits offsets, and deletes others if the source is trusted. It updates the current
// offsets of the groups that it copies.
func (c *checkpointer) copyGroups(ctx context.Context, k *cut, groups []groupChange, onDestination groupList, trusted bool) error {
	// A copier that is slow must not take the groups back behind the checkpoint of another.
	stored, err := c.destination.checkpoints(ctx)
	if err != nil {
		return err
	}
	superseded := func(at topicPartition) bool { return stored[at].isBetween(k.time, c.cfg.Now()) }

	errs := make([]error, len(groups))
	inParallel(len(groups), func(i int) {
		g := &groups[i]
		errs[i] = g.err
		if g.err == nil && onDestination.hasMembers(g.group) {
			errs[i] = errMembersOnDestination(g.group)
		}
		if errs[i] == nil {
			errs[i] = c.copyGroup(ctx, g, trusted, superseded)
		}
	})

	return summarize(errs, "group")
}

func (c *checkpointer) copyGroup(ctx context.Context, g *groupChange, trusted bool, superseded func(topicPartition) bool) error {
	offsets := g.changed()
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
