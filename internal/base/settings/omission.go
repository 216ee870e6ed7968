package settings

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// safeToReset reports for some broker settings, and the topic settings that override them, whether
// going from own to the inherited values keeps all data at least as long.
var safeToReset = map[string]func(own, inherited *Values) bool{
	"group.share.delivery.count.limit":    noLower(func(v *Values) int64 { return v.ShareDeliveries }),
	"group.share.record.lock.duration.ms": noLower(func(v *Values) time.Duration { return v.ShareLockDuration }),
	"log.cleaner.delete.retention.ms":     noLower(func(v *Values) time.Duration { return v.DeleteRetention }),
	"log.cleaner.max.compaction.lag.ms":   noLower(func(v *Values) time.Duration { return v.CompactionMaxLag }),
	"log.cleaner.min.cleanable.ratio":     noLower(func(v *Values) float64 { return v.MinDirtyRatio }),
	"log.cleaner.min.compaction.lag.ms":   noLower(func(v *Values) time.Duration { return v.CompactionMinLag }),
	"log.retention.bytes":                 noLower(func(v *Values) int64 { return v.RetentionBytes }),
	"log.retention.ms":                    noLower(func(v *Values) time.Duration { return v.Retention }),
	"producer.id.eviction.min.age.ms":     noLower(func(v *Values) time.Duration { return v.ProducerEvictionMinAge }),
	"producer.id.expiration.ms":           noLower(func(v *Values) time.Duration { return v.ProducerExpiration }),
	"producer.id.max.per.partition":       noLower(func(v *Values) int { return v.ProducersPerPartition }),

	"log.cleaner.threads": func(own, inherited *Values) bool {
		return own.CleanerThreads > 0 || inherited.CleanerThreads == 0 // 0 pauses compaction
	},
	"log.cleanup.policy": func(own, inherited *Values) bool {
		added := func(item string) bool { return !own.CleanupPolicy.Contains(item) }
		return !slices.ContainsFunc(inherited.CleanupPolicy.Items(), added)
	},
}

// alwaysSafeToReset holds the name prefixes of the settings that affect only speed, layout or which
// requests succeed. A segment's size and age are among them, because a segment is deleted only when
// retention allows that for each of its records.
var alwaysSafeToReset = []string{
	"compression.", "follower.replication.", "group.consumer.", "leader.replication.",
	"group.share.heartbeat.", "group.share.partition.", "group.share.session.",
	"log.cleaner.backoff.ms", "log.cleaner.dedupe.buffer.size", "log.cleaner.io.",
	"log.message.timestamp.after.max.ms", "log.message.timestamp.before.max.ms",
	"log.roll.ms", "log.segment.bytes", "max.connections", "message.max.bytes",
	"min.insync.replicas", "replica.catchup.rate",
}

// noLower compares a limit that keeps more data the higher it is. A negative one is unlimited.
func noLower[N int | int64 | float64 | time.Duration](limit func(*Values) N) func(own, inherited *Values) bool {
	return func(own, inherited *Values) bool {
		before, after := limit(own), limit(inherited)
		return after < 0 || before >= 0 && after >= before
	}
}

// ProtectsData reports whether removing an override with this value could lose records, idempotency
// keys or producer state, on a node where the inherited values would then apply.
//
// A setting that has no rule in this file protects data whenever it differs from the inherited
// value. That is true of the settings of idempotency keys, of the timestamp type, by which
// retention goes, and of transactions.enable, without which some applications skip their input. It
// is also the safe answer for a new setting.
func (s Setting) ProtectsData(value string, inherited Values) bool {
	name := s.Name
	if _, isBrokerSetting := find(brokers, name); !isBrokerSetting {
		name = cmp.Or(s.Fallback, name)
	}
	matches := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	if !s.Effective() || slices.ContainsFunc(alwaysSafeToReset, matches) {
		return false
	}

	own := inherited
	if err := s.set(&own, value); err != nil {
		return true // a newer release stored the value, and its effect is unknown here
	}
	if isSafe, hasRule := safeToReset[name]; hasRule {
		return !isSafe(&own, &inherited)
	}
	return own != inherited
}
