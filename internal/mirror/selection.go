package mirror

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// brokerTopics matches the topics in which Kafka, OnceMQ, or the service that runs a cluster keeps
// its own state. Some are written without pause, and Metadata does not mark them all as internal.
var brokerTopics = regexp.MustCompile(`^__(?:consumer_offsets|transaction_state|share_group_state|cluster_metadata|` +
	`remote_log_metadata|dedup_conflicts|(?:amazon_msk_canary|confluent|redpanda|strimzi|CruiseControl|KafkaCruiseControl).*)$`)

// Selection says which topics and groups are copied. The zero value selects all.
type Selection struct{ topics, groups, excludedTopics, excludedGroups Pattern }

// NewSelection compiles two texts for NewPattern.
func NewSelection(topics, groups string) (s Selection, err error) {
	if s.topics, err = NewPattern(topics); err != nil {
		return Selection{}, fmt.Errorf("invalid pattern for topics: %w", err)
	}
	if s.groups, err = NewPattern(groups); err != nil {
		return Selection{}, fmt.Errorf("invalid pattern for groups: %w", err)
	}
	return s, nil
}

// Excluding returns the selection without the names that match two further patterns. An empty one
// excludes nothing.
func (s Selection) Excluding(topics, groups string) (Selection, error) {
	excluded, err := NewSelection(topics, groups)
	s.excludedTopics = excluded.topics
	s.excludedGroups = excluded.groups
	return s, err
}

// Topic reports whether a topic is selected. The brokers' own topics never are.
func (s Selection) Topic(name string) bool {
	return !brokerTopics.MatchString(name) && selects(name, s.topics, s.excludedTopics)
}

// UnmatchedTopics returns the items in the list of topics that match none of the names.
func (s Selection) UnmatchedTopics(names []string) []string { return s.topics.Unmatched(names) }

// Group reports whether a group is selected. The group of the checkpoints never is.
func (s Selection) Group(name string) bool {
	return name != adminapi.CheckpointGroup && selects(name, s.groups, s.excludedGroups)
}

func selects(name string, included, excluded Pattern) bool {
	return included.Matches(name) && (excluded.IsZero() || !excluded.Matches(name))
}

// Override replaces settings of the source in the mirrors that Topics matches.
type Override struct {
	Topics Pattern
	Values map[string]string
	// Protects marks the override of --idempotency-keys. A mirror then also gets the settings without
	// which its source's values or earlier defaults would let it store a copy or lose a conflict.
	Protects bool
}

// Overrides are applied in their order, so the last one wins.
type Overrides []Override

// For returns the values for one topic. The caller owns the map.
func (o Overrides) For(topic string) map[string]string {
	values := make(map[string]string)
	for _, override := range o {
		if override.Topics.Matches(topic) {
			maps.Copy(values, override.Values)
		}
	}
	return values
}

// protect reports whether an override with Protects applies to a topic.
func (o Overrides) protect(topic string) bool {
	return slices.ContainsFunc(o, func(override Override) bool { return override.Protects && override.Topics.Matches(topic) })
}
