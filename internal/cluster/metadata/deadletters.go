package metadata

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// DeadLetterTopic stores the conflicting records of all topics with dedup.conflict=dead-letter.
const DeadLetterTopic = "__dedup_conflicts"

// DeadLetterPartitions is the partition count of the DeadLetterTopic.
const DeadLetterPartitions = 8

// DeadLetterBytesMax is max.message.bytes of the DeadLetterTopic.
const DeadLetterBytesMax = 64 << 20

// DeadLetterIDHeader is dedup.header of the DeadLetterTopic.
const DeadLetterIDHeader = "oncemq.conflict.id"

// deadLetterNote tells the internal DeadLetterTopic from an ordinary topic with its name. Clients can
// neither see nor set a name with a colon.
const deadLetterNote = "internal:dead-letters"

// DeadLetterSettings returns the settings of a new DeadLetterTopic. They override every broker default
// that could reject or lose a dead letter.
func DeadLetterSettings() Settings {
	const day = 24 * 3600 * 1000
	return Settings{
		deadLetterNote: "true", "cleanup.policy": "delete", "compression.type": "producer",
		"max.message.bytes": fmt.Sprint(DeadLetterBytesMax), "message.timestamp.type": "LogAppendTime",
		"dedup.by": "header", "dedup.header": DeadLetterIDHeader, "dedup.window.min.ms": "0",
		"retention.ms": fmt.Sprint(30 * int64(day)), "retention.bytes": "-1", "segment.ms": fmt.Sprint(day),
	}
}

// keepDeadLetterSettings returns a change of the DeadLetterTopic that resets settings to
// DeadLetterSettings, where c would reset them to the broker's defaults. It fails with
// ErrInvalidSetting if c changes one that dead letters depend on.
func keepDeadLetterSettings(c Change) (Change, error) {
	initial := DeadLetterSettings()
	for _, name := range slices.Sorted(maps.Keys(c.Set)) {
		value, preset := initial[name]
		adjustable := name == "retention.ms" || name == "retention.bytes" || name == "segment.ms"
		if (preset && !adjustable || strings.HasPrefix(name, "dedup.")) && c.Set[name] != value {
			return c, fmt.Errorf("%w: %s of %s cannot be changed", ErrInvalidSetting, name, DeadLetterTopic)
		}
	}
	maps.DeleteFunc(initial, func(name, _ string) bool { return !c.Replace && !slices.Contains(c.Unset, name) })
	c.Unset = slices.DeleteFunc(slices.Clone(c.Unset), func(name string) bool { return initial[name] != "" })
	maps.Copy(initial, c.Set)
	c.Set = initial
	return c, nil
}

// NeedDeadLetters reports whether a topic with these settings needs the DeadLetterTopic.
func (s Settings) NeedDeadLetters() bool { return s["dedup.conflict"] == "dead-letter" }

// HoldsDeadLetters reports whether t is the internal DeadLetterTopic.
func (t *Topic) HoldsDeadLetters() bool {
	return t.Name == DeadLetterTopic && t.Internal()
}

// DeadLetters returns the internal DeadLetterTopic, or nil if it does not exist.
func (v *View) DeadLetters() *Topic {
	if t, ok := v.ByName(DeadLetterTopic); ok && t.HoldsDeadLetters() {
		return t
	}
	return nil
}

// BlocksDeadLetters reports whether a topic with this name keeps the DeadLetterTopic from being
// created.
func BlocksDeadLetters(name string) bool { return compareNames(name, DeadLetterTopic) == 0 }

// CheckDeadLetterName fails with ErrInvalidSetting if an ordinary topic has such a name.
func (v *View) CheckDeadLetterName() error {
	if v.DeadLetters() == nil && v.CheckNewTopic(DeadLetterTopic) != nil {
		return fmt.Errorf("%w: dedup.conflict=dead-letter needs the name %s, which an ordinary topic has taken: delete that topic first",
			ErrInvalidSetting, DeadLetterTopic)
	}
	return nil
}
