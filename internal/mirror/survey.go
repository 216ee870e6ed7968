package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/configs"
)

// survey compares the selected topics of both clusters.
type survey struct {
	source metadata
	topics []*topic // ordered by name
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

	err      error // why the topic or its settings cannot be copied
	taken    bool  // its name belongs to another topic or to a mirror of another topic
	replaced bool  // the source no longer has the topic that the mirror copies
}

func (t *topic) outdated() bool { return t.create != nil || t.grow > 0 || len(t.changes) > 0 }

func (t *topic) sealed() bool { return t.mirror != nil && t.mirror.State == adminapi.MirrorSealed }

func isCompacted(settings map[string]string) bool {
	return strings.Contains(settings["cleanup.policy"], "compact")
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

	topics := make(map[string]*topic)
	for name := range source.topics {
		if selects(name) {
			topics[name] = &topic{name: name}
		}
	}
	for _, m := range mirrors {
		ours := m.Source.Cluster == source.cluster || topics[m.Topic] != nil || previous.mirrorOf(m.Topic) != nil
		if ours && selects(m.Topic) {
			topics[m.Topic] = &topic{name: m.Topic, mirror: &m}
		}
	}

	s := &survey{source: source}
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		c.identify(topics[name], source, destination)
		s.topics = append(s.topics, topics[name])
	}
	c.compareSettings(ctx, cfg, s)
	return s, nil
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
			t.err = t.planSettings(cfg, s.source, wanted[t.name].Value)
		}
	}
}

func (t *topic) planSettings(cfg Config, source metadata, wanted map[string]string) error {
	overrides := cfg.Overrides
	if t.mirror != nil {
		overrides = maps.Clone(t.settings)
		maps.DeleteFunc(overrides, func(name, _ string) bool { return !slices.Contains(t.mirror.Overridden, name) })
	}

	plan := configs.Translate(wanted, overrides)
	if err := plan.Err(); err != nil {
		return obstaclef("its settings are rejected: %w", err)
	}

	if t.mirror != nil {
		t.changes = plan.Changes(t.settings)
		maps.DeleteFunc(t.changes, func(name string, _ *string) bool { return slices.Contains(t.mirror.Overridden, name) })
		return nil
	}

	original := source.topics[t.name]
	t.create = &adminapi.NewMirror{
		Topic:       t.name,
		Partitions:  int32(len(original.leaders)),
		Replication: cfg.Replication,
		Configs:     plan.Initial(),
		Source:      adminapi.MirrorSource{Cluster: source.cluster, Topic: original.id},
		Overridden:  slices.Sorted(maps.Keys(overrides)),
	}
	return nil
}

// update does what an outdated topic needs. It succeeds if another copier has just done the same.
func (c *cluster) update(ctx context.Context, t *topic) error {
	if t.create != nil {
		_, err := call(ctx, c, adminapi.CreateMirror, *t.create)
		if rejectedWith(err, kerr.TopicAlreadyExists) {
			return nil
		}
		return c.failed("create its mirror on", err)
	}

	ctx, cancel := context.WithTimeout(ctx, c.Timeouts.Request)
	defer cancel()
	return cmp.Or(
		c.failed("change its settings on", c.alterSettings(ctx, t)),
		c.failed("add partitions on", c.addPartitions(ctx, t)))
}

func (c *cluster) alterSettings(ctx context.Context, t *topic) error {
	if len(t.changes) == 0 {
		return nil
	}

	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.name}
	for name, value := range t.changes {
		config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Op: kmsg.IncrementalAlterConfigOpSet, Value: value}
		if value == nil {
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, config)
	}

	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, resource)
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil || len(resp.Resources) == 0 {
		return err
	}
	return withMessage(kerr.ErrorForCode(resp.Resources[0].ErrorCode), resp.Resources[0].ErrorMessage)
}

func (c *cluster) addPartitions(ctx context.Context, t *topic) error {
	if t.grow == 0 {
		return nil
	}

	req := kmsg.NewPtrCreatePartitionsRequest()
	req.TimeoutMillis = c.brokerTimeoutMillis()
	req.Topics = append(req.Topics, kmsg.CreatePartitionsRequestTopic{Topic: t.name, Count: t.grow})
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil || len(resp.Topics) == 0 {
		return err
	}
	return withMessage(kerr.ErrorForCode(resp.Topics[0].ErrorCode), resp.Topics[0].ErrorMessage)
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
