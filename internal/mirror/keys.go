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

// hasKeys reports whether a mirror is known to have idempotency keys.
func (s *inspection) hasKeys(topic string) bool {
	return settings.TopicKeys(s.configs[topic].Value).By != settings.KeyByNone
}

// readKeys asks the available partitions that have idempotency keys. It must follow readTopics.
func (s *inspection) readKeys(ctx context.Context, c *cluster) {
	from := make(map[topicPartition]batch.Offset)
	for _, at := range partitionsOfTopics(s.topics) {
		if s.logs.ends.Known(at) != nil && s.hasKeys(at.Topic) {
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
		case state.forgotKeys(at):
			r.differ(adminapi.KeysDiffer, "mirror %s no longer has all idempotency keys since a minute before its checkpoint, for example "+
				"because they have expired or were evicted: a resend may store records twice", at.Topic)
		case got.err != nil:
			r.warn("mirror %s may have forgotten idempotency keys since its checkpoint: %v", at.Topic, adminclient.Simplify(got.err))
		}
	}
}

// forgotKeys reports whether a partition is known to lack keys which a resend needs.
func (s *inspection) forgotKeys(at topicPartition) bool {
	got := s.keys[at]
	return got.coverage != nil && s.storedErr == nil && got.lacksSome(s.stored[at].offset)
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

func isAboutKeys(d adminapi.Difference) bool { return d.Kind == adminapi.KeysDiffer }

// judgeStoredKeys decides for a forced promotion whether the keys of each mirror are complete. It must
// follow addCheckpoints.
func (r *Report) judgeStoredKeys(state inspection) {
	for _, t := range state.topics {
		// Only a checkpoint that has a time proves that a comparison of keys has succeeded.
		lacking := false
		known := r.checkpoints[t.name] > 0

		for _, at := range t.partitions() {
			s, got := state.stored[at], state.keys[at]
			lacking = lacking || slices.ContainsFunc(s.Differences, isAboutKeys) || state.forgotKeys(at)

			// A deleted topic is no longer compared. A source that is itself a mirror may lack keys
			// without listing that.
			listsAll := s.Compared && s.Omitted == 0 && !s.Deleted && s.Read == 0
			known = known && listsAll && got.coverage != nil && got.err == nil
		}

		if lacking || known {
			r.keysComplete[t.name] = new(!lacking)
		}
	}
}

// addAccepted lists the differences that a planned promotion has accepted, and decides from them whether
// the keys of each mirror are complete.
func (r *Report) addAccepted(state inspection, accepted []difference.Difference) {
	lacking := make(map[string]bool)
	for _, d := range accepted {
		r.Differences = append(r.Differences, d.Difference)
		if isAboutKeys(d.Difference) {
			lacking[d.Topic] = true
		}
	}

	// A difference without a topic stands for a comparison that has failed.
	for _, t := range state.topics {
		known := !lacking[""] && !t.deleted && state.hasKeys(t.name)
		if lacking[t.name] || known {
			r.keysComplete[t.name] = new(!lacking[t.name])
		}
	}
}
