package mirror

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Selection says which topics and consumer groups are copied. The zero value selects all.
type Selection struct{ topics, groups, excludedTopics, excludedGroups *regexp.Regexp }

// NewSelection compiles two regular expressions, which must match whole names as in Kafka. An empty
// one matches all names.
func NewSelection(topics, groups string) (s Selection, err error) {
	if s.topics, err = compileWhole(topics); err != nil {
		return Selection{}, fmt.Errorf("invalid pattern for topics: %w", err)
	}
	if s.groups, err = compileWhole(groups); err != nil {
		return Selection{}, fmt.Errorf("invalid pattern for groups: %w", err)
	}
	return s, nil
}

// Excluding returns the selection without the names that match two further regular expressions. An
// empty one excludes nothing.
func (s Selection) Excluding(topics, groups string) (Selection, error) {
	excluded, err := NewSelection(topics, groups)
	s.excludedTopics = excluded.topics
	s.excludedGroups = excluded.groups
	return s, err
}

func compileWhole(pattern string) (*regexp.Regexp, error) {
	if pattern == "" {
		return nil, nil
	}

	// The pattern must be valid by itself, or "a)|(b" would escape from the anchors.
	if _, err := regexp.Compile(pattern); err != nil {
		return nil, err
	}
	return regexp.Compile("^(?:" + pattern + ")$")
}

// Topic reports whether a topic is selected. One whose name starts with "__" never is.
func (s Selection) Topic(name string) bool {
	return !strings.HasPrefix(name, "__") && selects(name, s.topics, s.excludedTopics)
}

// Group reports whether a consumer group is selected. The group of the checkpoints never is.
func (s Selection) Group(name string) bool {
	return name != adminapi.CheckpointGroup && selects(name, s.groups, s.excludedGroups)
}

func selects(name string, included, excluded *regexp.Regexp) bool {
	return (included == nil || included.MatchString(name)) && (excluded == nil || !excluded.MatchString(name))
}
