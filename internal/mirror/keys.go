package mirror

import (
	"context"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/mirror/keys"
)

// compareKeys judges each mirror by the settings that it is about to get. The checkpoint that brings
// dedup.by would otherwise not show the keys that the records so far lack.
func (c *comparer) compareKeys(ctx context.Context, s subject) ([]difference.Difference, error) {
	var topics []keys.Topic
	for _, t := range s.topics {
		if t.mirror == nil || t.err != nil {
			continue
		}

		values := maps.Clone(t.settings)
		for name, value := range t.changes {
			delete(values, name)
			if value != nil {
				values[name] = *value
			}
		}
		topics = append(topics, keys.Topic{
			Name:       t.name,
			Partitions: min(t.mirror.Partitions, int32(len(s.source.topics[t.name].leaders))),
			Settings:   settings.TopicKeys(values),
			Overridden: slices.Concat(t.mirror.Overridden, t.newOverrides),
		})
	}

	comparer := keys.Comparer{Source: c.source.Client, Destination: c.destination.Client, Now: c.cfg.Now, Wait: c.cfg.Interval / 5}
	return comparer.Compare(ctx, topics)
}
