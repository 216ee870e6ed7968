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

// resendKeys says which idempotency keys a partition has, and which a resend needs.
type resendKeys struct {
	// coverage is nil with an error.
	coverage *wire.KeyCoverage
	// first is the first offset whose timestamp is within the resend, or -1.
	first batch.Offset
	err   error
}

// readKeys asks the available partitions that have idempotency keys. It must follow readTopics.
func (s *inspection) readKeys(ctx context.Context, c *cluster) {
	from := make(map[topicPartition]batch.Offset)
	for _, at := range partitionsOfTopics(s.topics) {
		if s.logs.ends.Known(at) != nil && settings.TopicKeys(s.configs[at.Topic].Value).By != settings.KeyByNone {
			from[at] = 0
		}
	}
	if len(from) == 0 {
		return
	}

	leaders := c.LookupLeaders(ctx, c.now, slices.Collect(maps.Keys(from)))
	starts := s.resendStarts()
	incomplete := make(map[int64][]topicPartition) // by the start of the resend

	s.keys = make(map[topicPartition]resendKeys, len(from))
	for at, got := range leaders.KeyCoverage(ctx, from, false) {
		s.keys[at] = resendKeys{coverage: got.Value, first: -1, err: got.Err}
		if got.Err == nil && got.Value.Floor > got.Value.LogStart {
			incomplete[starts[at.Topic]] = append(incomplete[starts[at.Topic]], at)
		}
	}

	for start, partitions := range incomplete {
		for at, got := range leaders.Offsets(ctx, partitions, start) {
			k := s.keys[at]
			k.err = got.Err
			if k.err == nil {
				k.first = batch.Offset(got.Value)
			}
			s.keys[at] = k
		}
	}
}

// resendStarts returns the time from which the manual resends to each topic, in Unix milliseconds.
func (s *inspection) resendStarts() map[string]int64 {
	starts := make(map[string]int64, len(s.topics))
	for _, at := range partitionsOfTopics(s.topics) {
		start := max(s.stored[at].Time-clockErrorMax.Milliseconds(), 0)
		if earliest, seen := starts[at.Topic]; !seen || start < earliest {
			starts[at.Topic] = start
		}
	}
	return starts
}

// addForgottenKeys lists the mirrors that lack keys which a resend needs. The checkpoint cannot
// know that: the keys may have expired, been evicted or been given up since.
func (r *Report) addForgottenKeys(state inspection) {
	for _, at := range partitionsOfTopics(state.topics) {
		switch got := state.keys[at]; {
		case got.coverage != nil && state.storedErr == nil && got.lacksSome(state.stored[at].offset):
			r.differ(adminapi.KeysDiffer, "mirror %s no longer has all idempotency keys since a minute before its checkpoint, for example "+
				"because they have expired or were evicted: a resend may store records twice", at.Topic)
		case got.err != nil:
			r.warn("mirror %s may have forgotten idempotency keys since its checkpoint: %v", at.Topic, adminclient.Simplify(got.err))
		}
	}
}

// lacksSome reports whether a resend may repeat a record whose key is missing. Producers can set
// any timestamp, so the offset of the checkpoint counts too.
func (k resendKeys) lacksSome(checkpoint batch.Offset) bool {
	c := k.coverage
	byTime := k.first >= 0 && c.Floor > k.first

	removed := c.Floor > 0 && (c.Expired || c.Full)
	byOffset := c.Floor > max(checkpoint, c.LogStart) || removed && c.Floor >= checkpoint
	return byTime || byOffset
}
