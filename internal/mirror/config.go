package mirror

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// The defaults of Config.
const (
	DefaultInterval = 5 * time.Second
	DefaultTimeout  = 30 * time.Second
)

// Config configures a Copier or a promotion.
type Config struct {
	// Source and Destination say how to reach each cluster, with options such as kgo.SeedBrokers,
	// kgo.Dialer and kgo.SASL. A forced promotion needs no Source.
	Source, Destination []kgo.Opt
	Selection           Selection

	// Overrides replace settings of the source when a mirror is created.
	Overrides map[string]string
	// Replication is the replication factor of new mirrors, or 0 for the destination's default.
	Replication int16

	// Interval is the time between checkpoints, or 0 for DefaultInterval.
	Interval time.Duration
	// Timeout limits one request. It is 0 for DefaultTimeout.
	Timeout time.Duration

	Logger *slog.Logger
	Now    func() time.Time

	// OnCheckpoint, if not nil, runs in each checkpoint after the topics have been copied.
	// nameTaken means that the name of a selected topic belongs to something else than its copying
	// mirror. It does not run while that is unknown, or while no topic is selected. Its error
	// becomes the checkpoint's fault.
	OnCheckpoint func(ctx context.Context, nameTaken bool) error
}

func (c Config) withDefaults() Config {
	c.Interval = cmp.Or(c.Interval, DefaultInterval)
	c.Timeout = cmp.Or(c.Timeout, DefaultTimeout)
	return c
}

// Selection says which topics and consumer groups are copied. The zero value selects all.
type Selection struct{ topics, groups *regexp.Regexp }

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
	return !strings.HasPrefix(name, "__") && (s.topics == nil || s.topics.MatchString(name))
}

// Group reports whether a consumer group is selected. The group of the checkpoints never is.
func (s Selection) Group(name string) bool {
	return name != adminapi.CheckpointGroup && (s.groups == nil || s.groups.MatchString(name))
}
