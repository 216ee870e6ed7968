package mirror

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/access"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/mirror/groupconfigs"
)

// comparer finds what an application would miss on the destination, apart from the records and
// offsets that the source has got since a checkpoint. Checkpoints and planned promotions share it.
type comparer struct {
	clusters
	cfg          Config
	rights       *access.Comparer
	groupConfigs *groupconfigs.Comparer
}

func newComparer(c clusters, cfg Config) *comparer {
	return &comparer{
		clusters:     c,
		cfg:          cfg,
		rights:       access.NewComparer(c.source.Client, c.destination.Client, cfg.Logger),
		groupConfigs: groupconfigs.NewComparer(c.source.Client, c.destination.Client, cfg.Logger),
	}
}

// subject is what a comparison is about.
type subject struct {
	*survey
	groups sourceGroups
	// upstream has the source's own checkpoints of the topics that are mirrors there too.
	upstream  map[string]adminclient.Mirror
	stored    map[topicPartition]storedCheckpoint
	storedErr error
	// forPromotion means that the caller is a planned promotion, and not a copier.
	forPromotion bool
	withACLs     bool
	// copier is the principal of the copier of ACLs, or "" if that is the caller.
	copier string
}

// nameTaken reports whether the name of a selected topic belongs to something else than its copying
// mirror, or may do so. The destination may then have been promoted, and what is not tied to a
// mirror, such as an ACL, must not be overwritten.
func (s subject) nameTaken() bool {
	// A mirror that cannot be created may have the name of a topic that the user cannot see.
	return slices.ContainsFunc(s.topics, func(t *topic) bool { return t.taken || t.create != nil })
}

// comparison is the result of comparing a subject.
type comparison struct {
	differences []difference.Difference
	// errs say why the differences of a kind may be incomplete.
	errs   map[adminapi.DifferenceKind]error
	losses losses
}

// err returns the first error that is not about one of the ignored kinds.
func (c comparison) err(ignored ...adminapi.DifferenceKind) error {
	for _, kind := range slices.Sorted(maps.Keys(c.errs)) {
		if !slices.Contains(ignored, kind) {
			return c.errs[kind]
		}
	}
	return nil
}

// compare only reads. A part that fails does not keep the others from running.
func (c *comparer) compare(ctx context.Context, s subject) comparison {
	result := comparison{
		differences: slices.Concat(c.compareSelection(s), opaqueGroups(s), inheritedDifferences(s), c.settingsToCopy(s)),
		errs:        make(map[adminapi.DifferenceKind]error),
	}

	parts := []struct {
		kind    adminapi.DifferenceKind
		compare func(context.Context, subject) ([]difference.Difference, error)
	}{
		{adminapi.RecordsDiffer, func(ctx context.Context, s subject) (found []difference.Difference, err error) {
			result.losses, found, err = c.compareLosses(ctx, s)
			return found, err
		}},
		{adminapi.KeysDiffer, c.compareKeys},
		{adminapi.RightsDiffer, c.compareRights},
		{adminapi.SettingsDiffer, c.compareGroupConfigs},
	}
	for _, part := range parts {
		found, err := part.compare(ctx, s)
		result.differences = append(result.differences, found...)
		if err != nil {
			result.errs[part.kind] = err
		}
	}
	return result
}

// compareSelection finds the names that the operator has given and the source does not show. A source
// hides what the user may not describe, so nothing else would reveal a missing right or a typing error.
func (c *comparer) compareSelection(s subject) (found []difference.Difference) {
	topics := slices.Collect(maps.Keys(s.source.topics))
	for _, t := range s.topics {
		topics = append(topics, t.name)
	}
	topics = slices.DeleteFunc(topics, func(name string) bool { return !c.cfg.Selection.Topic(name) })

	for _, text := range c.cfg.Selection.UnmatchedTopics(topics) {
		found = append(found, difference.New(adminapi.RecordsDiffer, "",
			"%q in --topics matches no topic that can be copied: correct it, or allow Describe on the source", text))
	}
	for _, o := range c.cfg.Overrides {
		for _, text := range o.Topics.Unmatched(topics) {
			found = append(found, difference.New(adminapi.SettingsDiffer, "", "%q is given settings, but matches no selected topic", text))
		}
	}

	if s.groups.err != nil {
		return found
	}
	for _, text := range c.cfg.Selection.groups.Unmatched(slices.Collect(maps.Keys(s.groups.listed))) {
		found = append(found, difference.New(adminapi.OffsetsDiffer, "",
			"%q in --groups matches no group of the source: correct it, or allow Describe there", text))
	}
	return found
}

func opaqueGroups(s subject) (found []difference.Difference) {
	for _, name := range s.groups.opaque {
		found = append(found, difference.New(adminapi.OffsetsDiffer, "",
			"share group %q is not copied, because the source does not tell its offsets before Kafka 4.1: "+
				"let it finish its records there, and use --exclude-groups", name))
	}
	return found
}

// inheritedDifferences passes on what the source's own mirrors lack.
func inheritedDifferences(s subject) (found []difference.Difference) {
	for _, t := range s.topics {
		status := s.upstream[t.name].Status()
		for _, d := range status.Differences {
			found = append(found, difference.New(d.Kind, t.name, "on the source, which is itself a mirror: %s", d.Text))
		}
		if status.OmittedDifferences > 0 {
			found = append(found, difference.New(adminapi.RecordsDiffer, t.name, "mirror %s has further differences on the source", t.name))
		}
	}
	return found
}

func (c *comparer) settingsToCopy(s subject) (found []difference.Difference) {
	for _, t := range s.topics {
		names := slices.Concat(slices.Collect(maps.Keys(t.changes)), t.newOverrides)
		if len(names) == 0 {
			continue
		}
		slices.Sort(names)
		names = slices.Compact(names)

		d := difference.New(adminapi.SettingsDiffer, t.name, "mirror %s differs from the source or from the copier's flags in %s", t.name, strings.Join(names, ", "))
		found = append(found, d.ResolvedBy(func(ctx context.Context) error {
			err := c.destination.copySettings(ctx, t)
			if err == nil {
				c.cfg.Logger.Info("mirror updated", "topic", t.name, "settings", names)
			}
			return err
		}))
	}
	return found
}

// mirrorsByName returns the cluster's own mirrors among the topics of a survey, with their checkpoints.
func (c *cluster) mirrorsByName(ctx context.Context, s *survey) (map[string]adminclient.Mirror, error) {
	mirrors, err := c.Mirrors(ctx, "")
	byName := make(map[string]adminclient.Mirror)
	for _, m := range mirrors {
		if s.mirrorOf(m.Topic) != nil {
			byName[m.Topic] = m
			err = m.CheckpointErr
		}
	}
	return byName, c.failed("find out how complete the mirrors are on", err)
}
