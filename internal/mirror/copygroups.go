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

// shareGroupsRejected names no group, so that it needs only one of the few places for differences
// in a stored checkpoint.
var shareGroupsRejected = difference.New(adminapi.OffsetsDiffer, "",
	"the destination rejects the start offsets of share groups: upgrade its nodes of release 0.4.0")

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
	rejected := false
	for i, err := range errs {
		if groups[i].share && errors.Is(err, kerr.PolicyViolation) {
			rejected = true
			errs[i] = nil
		}
	}

	// Later comparisons list the rejection. This checkpoint's differences are already published.
	if rejected && !c.rejected {
		c.setDifferences(slices.Concat([]difference.Difference{shareGroupsRejected}, c.differences))
	}
	c.rejected = rejected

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
