package metadata

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// ConflictsTopic stores the conflicting records of all topics without dedup.conflict=drop.
const ConflictsTopic = "__dedup_conflicts"

// ConflictsPartitions is the partition count of the ConflictsTopic.
const ConflictsPartitions = 8

// ConflictBytesMax is max.message.bytes of the ConflictsTopic. It also limits a batch of dead
// letters, which the same calls carry.
const ConflictBytesMax = 64 << 20

// ConflictIDHeader is dedup.header of the ConflictsTopic.
const ConflictIDHeader = "oncemq.conflict.id"

// conflictsNote tells the internal ConflictsTopic from an ordinary topic with its name. Clients can
// neither see nor set a name with a colon.
const conflictsNote = "internal:dead-letters"

// ConflictsSettings returns the settings of a new ConflictsTopic. They override every broker
// default that could reject or lose a conflict.
func ConflictsSettings() Settings {
	const day = 24 * 3600 * 1000
	initial := Settings{
		conflictsNote: "true", "cleanup.policy": "delete", "compression.type": "producer",
		"max.message.bytes": fmt.Sprint(ConflictBytesMax), "message.timestamp.type": "LogAppendTime",
		"dedup.window.min.ms": "0", "retention.ms": "-1", "retention.bytes": "-1", "segment.ms": fmt.Sprint(day),
	}
	maps.Copy(initial, settings.QueueKeys(ConflictIDHeader))
	return initial
}

// withoutEarlierConflictRetention returns a topic's settings for the step to Version6. Earlier
// releases created the ConflictsTopic with a retention of 30 days, which nobody had asked for.
func withoutEarlierConflictRetention(stored Settings) Settings {
	if stored[conflictsNote] == "" || stored["retention.ms"] != "2592000000" {
		return stored
	}
	unlimited := maps.Clone(stored)
	unlimited["retention.ms"] = "-1"
	return unlimited
}

// keepConflictsSettings returns a change of the ConflictsTopic that resets settings to
// ConflictsSettings, where c would reset them to the broker's defaults. It fails with
// ErrInvalidSetting if c changes one that conflicts depend on.
func keepConflictsSettings(c Change) (Change, error) {
	initial := ConflictsSettings()
	for _, name := range slices.Sorted(maps.Keys(c.Set)) {
		value, preset := initial[name]
		adjustable := name == "retention.ms" || name == "retention.bytes" || name == "segment.ms"
		if (preset && !adjustable || strings.HasPrefix(name, "dedup.")) && c.Set[name] != value {
			return c, fmt.Errorf("%w: %s of %s cannot be changed", ErrInvalidSetting, name, ConflictsTopic)
		}
	}
	maps.DeleteFunc(initial, func(name, _ string) bool { return !c.Replace && !slices.Contains(c.Unset, name) })
	c.Unset = slices.DeleteFunc(slices.Clone(c.Unset), func(name string) bool { return initial[name] != "" })
	maps.Copy(initial, c.Set)
	c.Set = initial
	return c, nil
}

// NeedConflictsTopic reports whether a topic with these settings needs the ConflictsTopic from
// the start. With dedup.conflict=reject, the first conflict creates it.
func (s Settings) NeedConflictsTopic() bool { return s["dedup.conflict"] == "dead-letter" }

// HoldsConflicts reports whether t is the internal ConflictsTopic.
func (t *Topic) HoldsConflicts() bool {
	return t.Name == ConflictsTopic && t.Internal()
}

// ConflictsTopic returns the internal ConflictsTopic, or nil if it does not exist.
func (v *View) ConflictsTopic() *Topic {
	if t, ok := v.ByName(ConflictsTopic); ok && t.HoldsConflicts() {
		return t
	}
	return nil
}

// KeepsRejectedConflicts reports whether dedup.conflict=reject writes to the ConflictsTopic. A node
// that lacks version 6 would ignore the mark of such a conflict, and resend it like one whose sender
// saw a success.
func (v *View) KeepsRejectedConflicts() bool {
	return v.Version() >= Version6 && v.CheckConflictsName() == nil
}

// BlocksConflictsTopic reports whether a topic with this name keeps the ConflictsTopic from being
// created.
func BlocksConflictsTopic(name string) bool { return compareNames(name, ConflictsTopic) == 0 }

// CheckConflictsName fails with ErrInvalidSetting if an ordinary topic has such a name.
func (v *View) CheckConflictsName() error {
	if v.ConflictsTopic() == nil && v.CheckNewTopic(ConflictsTopic) != nil {
		return fmt.Errorf("%w: dedup.conflict=dead-letter needs the name %s, which an ordinary topic has taken: delete that topic first",
			ErrInvalidSetting, ConflictsTopic)
	}
	return nil
}
