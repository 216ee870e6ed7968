package settings

import (
	"encoding/json"
	"maps"
	"strconv"
	"time"
)

// ExpiryNote is a name among stored broker settings that is no setting. Its value is a JSON object.
//
// For a node, it holds the Expiry of its last start, which counts while the node is down. For the
// cluster, it holds the inherited settings: those by which former nodes kept data for longer than
// the defaults do. A node becomes a former one when it is decommissioned, its disk is replaced or
// its cluster is restored from a backup. Nobody has asked for a shorter retention then, so the
// inherited settings take the place of the defaults wherever data is deleted.
const ExpiryNote = "static:expiry"

// inheritable are the settings of which some value keeps data for longer than the default.
var inheritable = []string{
	"log.cleaner.delete.retention.ms", "log.cleaner.min.compaction.lag.ms", "log.cleanup.policy", "log.retention.ms",
	"offsets.retention.minutes", "producer.id.expiration.ms", "transactional.id.expiration.ms",
}

// Expiry returns the settings by which a node deletes data, as With reads them.
func (v Values) Expiry() map[string]string {
	format := func(n int64) string { return strconv.FormatInt(max(n, -1), 10) }
	orUnlimited := func(d, unit time.Duration) string {
		if d < 0 {
			return "-1"
		}
		return format(int64(d / unit))
	}

	return map[string]string{
		"log.retention.ms":          orUnlimited(v.Retention, time.Millisecond),
		"log.retention.bytes":       format(v.RetentionBytes),
		"offsets.retention.minutes": orUnlimited(v.OffsetsRetention, time.Minute),
		"producer.id.expiration.ms": format(v.ProducerExpiration.Milliseconds()),

		"transactional.id.expiration.ms": format(v.TransactionalIDExpiration.Milliseconds()),

		"log.cleanup.policy":                string(v.CleanupPolicy),
		"log.cleaner.delete.retention.ms":   format(v.DeleteRetention.Milliseconds()),
		"log.cleaner.min.compaction.lag.ms": format(v.CompactionMinLag.Milliseconds()),

		// Eviction protects the leader's memory and needs no agreement; a difference is only
		// reported.
		"producer.id.eviction.min.age.ms": format(v.ProducerEvictionMinAge.Milliseconds()),
		"producer.id.max.per.node":        format(int64(v.ProducersPerNode)),
		"producer.id.max.per.partition":   format(int64(v.ProducersPerPartition)),
	}
}

// NotedExpiry returns the settings in the ExpiryNote of stored. It returns nil without a note, as for
// a node that has never recorded its settings.
func NotedExpiry(stored map[string]string) (noted map[string]string) {
	_ = json.Unmarshal([]byte(stored[ExpiryNote]), &noted) // fails without a note
	return noted
}

// FormatExpiry returns the value of an ExpiryNote.
func FormatExpiry(set map[string]string) string {
	text, _ := json.Marshal(set) // strings always encode
	return string(text)
}

// Inherit returns the inherited settings after a node with these stored settings has left.
// defaultNotes are those of the cluster version.
func Inherit(defaultNotes, inherited, stored map[string]string) map[string]string {
	defaults := Defaults().With(defaultNotes)
	current := defaults.With(inherited).Expiry()
	leaving := defaults.With(NotedExpiry(stored)).With(stored).Expiry()

	result := map[string]string{}
	maps.Copy(result, inherited)
	for _, name := range inheritable {
		if keepsLonger(name, leaving[name], current[name]) {
			result[name] = leaving[name]
		}
	}
	return result
}

// keepsLonger compares two values from Expiry.
func keepsLonger(name, value, than string) bool {
	if name == "log.cleanup.policy" {
		return !List(value).Contains(PolicyDelete) && List(than).Contains(PolicyDelete)
	}
	a, _ := strconv.ParseInt(value, 10, 64)
	b, _ := strconv.ParseInt(than, 10, 64)
	return b >= 0 && (a < 0 || a > b)
}

// Inheriting returns v with the inherited value of each setting that has its default. defaultNotes
// are those of the cluster version.
func (v Values) Inheriting(defaultNotes, inherited map[string]string) Values {
	if len(inherited) == 0 {
		return v
	}

	own := v.With(defaultNotes).Expiry()
	defaults := Defaults().With(defaultNotes).Expiry()
	set := maps.Clone(inherited)
	maps.DeleteFunc(set, func(name, _ string) bool { return own[name] != defaults[name] })
	return v.With(set)
}
