package mirror

import (
	"context"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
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

// keyCoverages has nil for a leader of release 0.4.0.
type keyCoverages = adminclient.Results[topicPartition, *wire.KeyCoverage]

// readKeys asks the available partitions that have idempotency keys. It must follow readTopics.
func (s *inspection) readKeys(ctx context.Context, c *cluster) {
	from := make(map[topicPartition]batch.Offset)
	for _, at := range partitionsOfTopics(s.topics) {
		if s.logs.ends.Known(at) != nil && settings.TopicKeys(s.configs[at.Topic].Value).By != settings.KeyByNone {
			from[at] = 0
		}
	}

	if len(from) > 0 {
		s.keys = c.LookupLeaders(ctx, c.now, slices.Collect(maps.Keys(from))).KeyCoverage(ctx, from, false)
	}
}

// addForgottenKeys lists the mirrors that lack keys which a resend from their checkpoint needs. That
// checkpoint cannot know it: the keys expire or are evicted when later records are copied.
func (r *Report) addForgottenKeys(state inspection) {
	for _, at := range partitionsOfTopics(state.topics) {
		switch got := state.keys[at]; {
		case got.Err != nil:
			r.warn("mirror %s may have forgotten idempotency keys since its checkpoint: %v", at.Topic, adminclient.Simplify(got.Err))
		case got.Value != nil && state.storedErr == nil && lacksKeysOfResend(got.Value, state.stored[at].offset):
			r.differ(adminapi.KeysDiffer, "mirror %s no longer has all idempotency keys since its checkpoint, for example because "+
				"they have expired or were evicted: a resend from there may store records twice", at.Topic)
		}
	}
}

// lacksKeysOfResend allows for a resend that begins shortly before the checkpoint. If the keys only begin
// at the checkpoint, with nothing removed, the source had no earlier ones either.
func lacksKeysOfResend(c *wire.KeyCoverage, checkpoint batch.Offset) bool {
	removed := c.Floor > 0 && (c.Expired || c.Full)
	return c.Floor > max(checkpoint, c.LogStart) || removed && c.Floor >= checkpoint
}
