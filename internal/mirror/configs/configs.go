// Package configs decides which of a source topic's settings its mirror gets. It is pure.
//
// A mirror gets the effective values, including those that the source topic only inherits, because
// the two clusters' broker defaults may differ.
package configs

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// MinInSync is copied even if it exceeds the mirror's replication factor, because brokers cap it. A
// mirror inherits it from the destination if the source has 1, which is Kafka's default.
const MinInSync = "min.insync.replicas"

const (
	deleteRetention = "delete.retention.ms"
	unlimited       = "9223372036854775807"
)

// Plan divides the settings of one topic.
type Plan struct {
	// Copied has the values that the mirror must have, as OnceMQ describes them.
	Copied map[string]string
	// Skipped has the reason for each setting that the mirror does without.
	Skipped map[string]string
	// Rejected has an error for each invalid value or conflict. It is empty if the topic can be
	// mirrored.
	Rejected []error

	keys keyPlan
}

// Translate returns the plan for a topic. source has all values of its DescribeConfigs response,
// including the defaults. overrides replace values of source and are never skipped. For an existing
// mirror, they are its current values of the names in adminapi.Mirror.Overridden.
func Translate(source, overrides map[string]string) Plan {
	p := Plan{Copied: make(map[string]string), Skipped: make(map[string]string)}
	wanted := withTimestampLimits(source)
	if wanted[deleteRetention] == "-1" { // Redpanda's value for tombstones that never expire
		wanted[deleteRetention] = unlimited
	}
	p.keys = planKeys(wanted, overrides)
	maps.Copy(wanted, overrides)

	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		_, overridden := overrides[name]
		if reason := skipReason(name, wanted[name]); reason != "" && !overridden {
			p.Skipped[name] = reason
			continue
		}

		value, err := canonical(name, wanted[name])
		if err != nil {
			p.Rejected = append(p.Rejected, err)
			continue
		}
		p.Copied[name] = value
	}

	initial, defaults := p.Initial(), settings.Defaults()
	for _, conflict := range []error{defaults.CheckKeys(initial), defaults.ForTopic(initial).CheckCompactionLags()} {
		if conflict != nil {
			p.Rejected = append(p.Rejected, conflict)
		}
	}
	return p
}

// Err returns the rejected settings as one error of one line, or nil if there are none.
func (p Plan) Err() error {
	if len(p.Rejected) == 0 {
		return nil
	}
	texts := make([]string, len(p.Rejected))
	for i, err := range p.Rejected {
		texts[i] = err.Error()
	}
	return errors.New(strings.Join(texts, "; "))
}

// Initial returns the configs with which the mirror is created. They omit a default value where
// neither a broker setting nor the cluster version could give the mirror another behavior.
func (p Plan) Initial() map[string]string {
	initial := maps.Clone(p.Copied)
	maps.DeleteFunc(initial, func(name, value string) bool {
		s, _ := settings.Topic(name) // Translate has found it
		earlier, current := defaultsOf(s, p.Copied[settings.KeyBySetting])
		return value == earlier && value == current && (s.Fallback == "" || !s.Effective())
	})
	if p.keys.needsStore(p.Copied) {
		initial[settings.KeyMissingSetting] = storeMissing
	}
	return initial
}

// Changes returns what to alter on a mirror. current has the values of its DescribeConfigs response
// without those that it inherits and Omits names, and with the notes of settings.NoteDefaults. A nil
// value deletes the config. There are no changes once they have been applied.
func (p Plan) Changes(current map[string]string) map[string]*string {
	changes := make(map[string]*string)
	if p.Skipped[MinInSync] != "" && current[MinInSync] != "" {
		changes[MinInSync] = nil
	}

	// The defaults of idempotency keys are those of the dedup.by that the mirror is about to get.
	after := make(map[string]string)
	maps.Copy(after, current)
	maps.Copy(after, p.Copied)
	p.keys.addChanges(changes, after)

	initial := p.Initial()
	for name, value := range p.Copied {
		_, explicit := initial[name]
		has, described := current[name]
		if s, _ := settings.Topic(name); !described && settings.IsKeySetting(name) {
			has = s.TopicDefault(after)
		}

		switch {
		case has == value:
		case name == settings.KeyWindowMinSetting && !explicit:
			changes[name] = nil // its default may exceed dedup.window.ms, but a value that is set may not
		default:
			changes[name] = &value
		}
	}
	return changes
}

// Omits reports whether the argument of Plan.Changes must lack a setting that the mirror inherits.
func Omits(name string) bool { return name == MinInSync || settings.IsKeySetting(name) }

func canonical(name, value string) (string, error) {
	s, err := settings.Topic(name)
	if err != nil {
		return "", err
	}
	text, err := s.Canonical(value)
	if err != nil {
		return "", fmt.Errorf("%s=%.100s: %w", name, value, err)
	}
	return text, nil
}

// skipReason returns why a setting is not copied, or "" if it is.
func skipReason(name, value string) string {
	switch {
	case name == MinInSync && value == "1":
		return "it is Kafka's default, so the mirror has the destination's default"
	case name == settings.LeaderThrottledReplicas, name == settings.FollowerThrottledReplicas:
		return "it names the source's nodes"
	case name == "unclean.leader.election.enable":
		return "OnceMQ never elects a replica that lacks acknowledged records"
	case strings.HasPrefix(name, "remote."), strings.HasPrefix(name, "local.retention."):
		return "OnceMQ has no remote storage, and keeps all records on its own disks"
	case name == timestampDifference:
		return "it is copied as " + timestampBefore + " and " + timestampAfter
	}
	if _, err := settings.Topic(name); err != nil {
		return "OnceMQ does not have this setting"
	}
	return ""
}

// Kafka 3.6 has split the first of these settings into the other two, and Kafka 4.0 has removed it.
const (
	timestampDifference = "message.timestamp.difference.max.ms"
	timestampBefore     = "message.timestamp.before.max.ms"
	timestampAfter      = "message.timestamp.after.max.ms"
)

// withTimestampLimits returns a copy of source in which the older setting supplies the newer ones
// that are missing or unlimited, as in Kafka 3. Otherwise OnceMQ's default of one hour would reject
// timestamps that the source accepts.
func withTimestampLimits(source map[string]string) map[string]string {
	values := make(map[string]string, len(source))
	maps.Copy(values, source)

	difference, ok := source[timestampDifference]
	if !ok {
		return values
	}
	for _, name := range []string{timestampBefore, timestampAfter} {
		if values[name] == "" || values[name] == unlimited {
			values[name] = difference
		}
	}
	return values
}
