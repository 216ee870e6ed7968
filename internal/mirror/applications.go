package mirror

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/mirror/access"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/mirror/groupconfigs"
	"github.com/oncemq/oncemq/internal/mirror/origin"
)

// This file connects the parts of the comparison that are not tied to a mirror: rights, and the configs
// of groups.

func (c *comparer) compareRights(ctx context.Context, s subject) ([]difference.Difference, error) {
	if !s.withACLs {
		return nil, nil
	}

	// Every copier of ACLs copies all of them, so the checkpoints of the source's other mirrors count too.
	mirrors := slices.Concat(s.topics, s.others)
	history, err := c.historyOf(ctx, s, mirrors, func(stored storedCheckpoint) *origin.List { return stored.OwnRights })
	if err != nil {
		return nil, err
	}

	copied := access.Subject{Groups: slices.Sorted(maps.Keys(s.copiedGroups())), History: history, Copier: s.copier}
	for _, t := range s.topics {
		if !t.deleted {
			copied.Topics = append(copied.Topics, t.name)
		}
	}

	found, err := c.rights.Compare(ctx, copied)
	return s.postponeIfNameTaken(found), err
}

// historyOf returns what the checkpoints of some mirrors know of the destination's own items of one kind.
func (c *comparer) historyOf(ctx context.Context, s subject, mirrors []*topic, own func(storedCheckpoint) *origin.List) (origin.History, error) {
	h := origin.History{Unreadable: s.storedErr != nil, Observer: s.forPromotion}
	for _, at := range partitionsOfTopics(mirrors) {
		if list := own(s.stored[at]); list != nil && !slices.Contains(h.Lists, *list) {
			h.Lists = append(h.Lists, *list)
		}
	}
	if len(h.Lists) > 0 {
		return h, nil
	}

	promotions, err := c.source.KnownPromotions(ctx)
	for _, p := range promotions {
		h.WayBack = h.WayBack || p.SourceClusterID == s.destinationID
	}
	return h, c.source.failed("look for an earlier promotion on", err)
}

// copierOfACLs reports whether the checkpoints of a survey come from a copier of ACLs, and its principal.
func copierOfACLs(s *survey, stored map[topicPartition]storedCheckpoint) (withACLs bool, principal string) {
	for _, at := range partitionsOfTopics(s.topics) {
		if stored[at].ACLs {
			return true, stored[at].Copier
		}
	}
	return false, ""
}

const revokedWarning = "an ACL or a quota that the source has revoked may still be in force here, because the copier is of an earlier release, " +
	"or this cluster has too many of its own: compare `oncemq acl list` and `oncemq quota list` of both clusters"

// lacksOwnRights reports whether the checkpoints of a survey come from a copier of ACLs, and do not say
// which ones are the destination's own. A promotion then takes every extra ACL and quota for one of those.
func lacksOwnRights(s *survey, stored map[topicPartition]storedCheckpoint) bool {
	withACLs, _ := copierOfACLs(s, stored)
	return withACLs && !slices.ContainsFunc(partitionsOfTopics(s.topics), func(at topicPartition) bool { return stored[at].OwnRights != nil })
}

func (c *comparer) compareGroupConfigs(ctx context.Context, s subject) ([]difference.Difference, error) {
	history, err := c.historyOf(ctx, s, s.topics, func(stored storedCheckpoint) *origin.List { return stored.OwnGroups })
	if err != nil {
		return nil, err
	}

	groups := s.copiedGroups()
	unused := c.unusedOnDestination(ctx, s, groups)
	maps.DeleteFunc(groups, func(name string, g groupconfigs.Group) bool {
		return s.groups.onDestination.hasMembers(name) || len(g.Topics) == 0 && !unused(name)
	})

	found, err := c.groupConfigs.Compare(ctx, groupconfigs.Subject{
		Groups: groups,
		TakesUnlisted: func(name string) bool {
			_, listed := s.groups.listed[name]
			return !listed && unused(name) && c.cfg.Selection.Group(name)
		},
		OnSource: func(topic string) bool {
			_, shown := s.source.topics[topic]
			return shown
		},
		Selected: s.selects,
		WithACLs: s.withACLs,
		History:  history,
		Now:      c.cfg.Now(),
	})
	return s.postponeIfNameTaken(found), err
}

// unusedOnDestination returns whether a group without offsets on the source is known to be unused on the
// destination. A group with members there, or with offsets in a topic that is no mirror of the source,
// keeps its configs. It may belong to an application that has moved there earlier.
func (c *comparer) unusedOnDestination(ctx context.Context, s subject, copied map[string]groupconfigs.Group) func(group string) bool {
	if s.groups.err != nil || s.groups.destinationErr != nil {
		return func(string) bool { return false }
	}

	mirrors := make(map[string]bool)
	for _, t := range slices.Concat(s.topics, s.others) {
		mirrors[t.name] = t.mirror != nil
	}
	isMirror := func(topic string) bool { return mirrors[topic] }

	onDestination := s.groups.onDestination
	idle := slices.DeleteFunc(slices.Sorted(maps.Keys(onDestination)), func(name string) bool {
		return onDestination.hasMembers(name) || len(copied[name].Topics) > 0
	})
	offsets := c.destination.offsetsOf(ctx, onDestination, idle, isMirror, false)

	return func(group string) bool {
		if _, exists := onDestination[group]; !exists {
			return true
		}
		r, isIdle := offsets[group]
		return isIdle && r.Err == nil && !slices.ContainsFunc(topicsOfCommits(r.Value), func(topic string) bool { return !isMirror(topic) })
	}
}

func topicsOfCommits(offsets commits) []string {
	topics := adminclient.ByTopic(slices.Collect(maps.Keys(offsets))).Topics()
	slices.Sort(topics)
	return topics
}

// copiedGroups returns the source's selected groups, except those that read only other topics.
func (s subject) copiedGroups() map[string]groupconfigs.Group {
	groups := make(map[string]groupconfigs.Group)
	for name := range s.groups.listed {
		offsets := s.groups.offsets[name]
		topics := slices.DeleteFunc(topicsOfCommits(offsets.Value), func(topic string) bool { return !s.selects(topic) })

		if len(topics) > 0 || len(offsets.Value) == 0 && offsets.Err == nil {
			groups[name] = groupconfigs.Group{Share: s.groups.listed.isShare(name), Topics: topics}
		}
	}
	return groups
}

func (s subject) selects(name string) bool {
	_, found := slices.BinarySearchFunc(s.topics, name, func(t *topic, name string) int { return strings.Compare(t.name, name) })
	return found
}

// postponeIfNameTaken lets no difference be resolved while the destination may have been promoted.
func (s subject) postponeIfNameTaken(found []difference.Difference) []difference.Difference {
	if !s.nameTaken() {
		return found
	}

	for i, d := range found {
		if d.Resolve != nil {
			found[i].Resolve = func(context.Context) error { return difference.ErrInProgress }
		}
	}
	return found
}
