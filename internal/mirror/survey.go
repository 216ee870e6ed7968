package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/configs"
)

// survey compares the selected topics of both clusters.
type survey struct {
	source metadata
	topics []*topic // ordered by name
	others []*topic // the mirrors of the same source that are not selected

	destinationID string // of the cluster
	// earlierDefaults means that a new mirror gets the defaults from before cluster version 6.
	earlierDefaults bool
}

// topic is a selected topic of the source, or a mirror whose topic the source no longer has.
type topic struct {
	name     string
	mirror   *adminapi.Mirror  // nil if there is none
	settings map[string]string // of the mirror; nil if unknown
	// mayBeCompacted is false only if neither the source nor the mirror compacts the topic.
	mayBeCompacted bool

	// What the copier has to do.
	create  *adminapi.NewMirror
	grow    int32 // the new number of partitions, or 0
	changes map[string]*string
	// newOverrides are the overridden settings that the mirror does not remember yet.
	newOverrides []string

	err      error // why the topic or its settings cannot be copied
	taken    bool  // its name belongs to another topic or to a mirror of another topic
	replaced bool  // the source no longer has the topic that the mirror copies
	deleted  bool  // and it says that no topic has the name
}

// outdated reports whether records of the topic have no place on the destination.
func (t *topic) outdated() bool { return t.create != nil || t.grow > 0 }

func (t *topic) sealed() bool { return t.mirror != nil && t.mirror.State == adminapi.MirrorSealed }

func isCompacted(values map[string]string) bool {
	return strings.Contains(values["cleanup.policy"], "compact")
}

// partitions returns those of the mirror.
func (t *topic) partitions() (list []topicPartition) {
	for i := int32(0); t.mirror != nil && i < t.mirror.Partitions; i++ {
		list = append(list, topicPartition{Topic: t.name, Partition: i})
	}
	return list
}

func partitionsOfTopics(topics []*topic) (list []topicPartition) {
	for _, t := range topics {
		list = append(list, t.partitions()...)
	}
	return list
}

// mirrorOf returns the mirror of the topic with a name, or nil. A nil survey has none.
func (s *survey) mirrorOf(name string) *adminapi.Mirror {
	if s == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(s.topics, name, func(t *topic, name string) int { return strings.Compare(t.name, name) })
	if !found {
		return nil
	}
	return s.topics[i].mirror
}

func (s *survey) anySealed() bool { return slices.ContainsFunc(s.topics, (*topic).sealed) }

// covers reports whether later metadata of the source has the same selected topics and partitions.
func (s *survey) covers(later metadata, selection Selection) bool {
	for _, pair := range [][2]metadata{{s.source, later}, {later, s.source}} {
		for name, t := range pair[0].topics {
			other := pair[1].topics[name]
			if selection.Topic(name) && (t.id != other.id || len(t.leaders) != len(other.leaders)) {
				return false
			}
		}
	}
	return s.source.cluster == later.cluster
}

// survey reads both clusters. A mirror of another cluster is left to the copier of that cluster,
// unless the source has a topic with its name, or the previous survey had it.
func (c clusters) survey(ctx context.Context, cfg Config, selects func(topic string) bool, previous *survey) (*survey, error) {
	source, err := c.source.metadata(ctx)
	if err != nil {
		return nil, err
	}
	destination, err := c.destination.metadata(ctx)
	if err != nil {
		return nil, err
	}
	if source.cluster == destination.cluster {
		return nil, misconfigured{fmt.Errorf("the source and the destination are the same cluster, with the ID %q", source.cluster)}
	}

	// The mirrors come last, so that one that another copier has just created takes no name.
	mirrors, err := c.destination.mirrors(ctx)
	if err != nil {
		return nil, err
	}

	s := &survey{source: source, destinationID: destination.cluster, earlierDefaults: destination.earlierDefaults}
	topics := make(map[string]*topic)
	for name := range source.topics {
		if selects(name) {
			topics[name] = &topic{name: name}
		}
	}
	for _, m := range mirrors {
		sameSource := m.Source.Cluster == source.cluster
		switch t := (&topic{name: m.Topic, mirror: &m}); {
		case selects(m.Topic) && (sameSource || topics[m.Topic] != nil || previous.mirrorOf(m.Topic) != nil):
			topics[m.Topic] = t
		case sameSource:
			s.others = append(s.others, t)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(topics)) {
		c.identify(topics[name], source, destination)
		s.topics = append(s.topics, topics[name])
	}
	c.findDeleted(ctx, s)
	c.compareSettings(ctx, cfg, s)
	return s, nil
}

// findDeleted tells the topics that the source has deleted from those that it hides. A list of all
// topics lacks both, but a request by name is denied for a hidden one.
func (c clusters) findDeleted(ctx context.Context, s *survey) {
	missing := slices.DeleteFunc(slices.Clone(s.topics), func(t *topic) bool { return !t.replaced || t.taken })
	for page := range slices.Chunk(missing, topicsPerRequest) {
		named, err := c.source.metadata(ctx, partitionsOfTopics(page)...)
		for _, t := range page {
			_, exists := named.topics[t.name]
			t.deleted = err == nil && named.cluster == s.source.cluster && !exists
		}
	}
}

// identify checks that a topic has its own mirror, or can get one.
func (c clusters) identify(t *topic, source, destination metadata) {
	original, inSource := source.topics[t.name]
	_, inDestination := destination.topics[t.name]

	if t.mirror != nil {
		t.err = checkIDs(t.mirror, source)
		t.replaced = t.err != nil
		t.taken = t.replaced && (inSource || source.cluster != t.mirror.Source.Cluster)
	} else if inDestination {
		t.err = obstaclef("its name is taken by a topic of the destination that is not a mirror; " +
			"if you have promoted it, or have swapped the clusters, stop the copier")
		t.taken = true
	}
	t.err = cmp.Or(t.err, c.source.failed("read the metadata of", original.err))

	partitions := int32(len(original.leaders))
	if t.err == nil && t.mirror != nil && partitions > t.mirror.Partitions {
		t.grow = partitions
	}
}

// compareSettings finds the mirrors to create, and the settings to change.
func (c clusters) compareSettings(ctx context.Context, cfg Config, s *survey) {
	var originals, mirrors []string
	for _, t := range s.topics {
		if t.err == nil {
			originals = append(originals, t.name)
		}
		if t.mirror != nil {
			mirrors = append(mirrors, t.name)
		}
	}

	wanted := c.source.configs(ctx, originals)
	current := c.destination.configs(ctx, mirrors)

	for _, t := range s.topics {
		if current[t.name].Err == nil {
			t.settings = current[t.name].Value
		}
		t.err = cmp.Or(t.err,
			c.source.failed("read its settings on", wanted[t.name].Err),
			c.destination.failed("read its settings on", current[t.name].Err))

		t.mayBeCompacted = t.err != nil || isCompacted(t.settings) || isCompacted(wanted[t.name].Value)
		if t.err == nil {
			t.err = t.planSettings(cfg, s, wanted[t.name].Value)
		}
	}
}

func (t *topic) planSettings(cfg Config, s *survey, wanted map[string]string) error {
	given := cfg.Overrides.For(t.name)
	overrides := make(map[string]string)
	var remembered []string
	if t.mirror != nil {
		remembered = t.mirror.Overridden
		maps.Copy(overrides, t.settings)
		maps.DeleteFunc(overrides, func(name, _ string) bool { return !slices.Contains(remembered, name) })
	}
	maps.Copy(overrides, given)

	if cfg.Overrides.protect(t.name) {
		for name, value := range t.missingProtections(s, wanted, overrides) {
			given[name] = value
			overrides[name] = value
		}
	}

	plan := configs.Translate(wanted, overrides)
	if err := plan.Err(); err != nil {
		return obstaclef("its settings are rejected: %w", err)
	}

	if t.mirror != nil {
		t.changes = plan.Changes(t.settings)
		for _, name := range remembered {
			if _, isGiven := given[name]; !isGiven {
				delete(t.changes, name)
			}
		}
		t.newOverrides = slices.DeleteFunc(slices.Collect(maps.Keys(given)), func(name string) bool { return slices.Contains(remembered, name) })
		return nil
	}

	original := s.source.topics[t.name]
	t.create = &adminapi.NewMirror{
		Topic:       t.name,
		Partitions:  int32(len(original.leaders)),
		Replication: cfg.Replication,
		Configs:     plan.Initial(),
		Source:      adminapi.MirrorSource{Cluster: s.source.cluster, Topic: original.id},
		Overridden:  slices.Sorted(maps.Keys(overrides)),
	}
	return nil
}

// missingProtections returns the further overrides that --idempotency-keys needs for this mirror.
func (t *topic) missingProtections(s *survey, wanted, overrides map[string]string) map[string]string {
	after := settings.DefaultNotes(t.settings)
	maps.Copy(after, configs.Translate(wanted, overrides).Copied)
	if s.earlierDefaults {
		after = settings.WithEarlierDefaults(after)
	}

	missing := settings.TopicKeys(after).MissingProtections()
	maps.DeleteFunc(missing, func(name, _ string) bool { return overrides[name] != "" })
	return missing
}
