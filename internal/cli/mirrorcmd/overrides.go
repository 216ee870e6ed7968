package mirrorcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/mirror/configs"
)

// overrideFlags are the flags that replace settings of the source.
type overrideFlags struct {
	assignments []string // of --config
	keys        bool
	keysFor     string
}

// parse returns the settings for idempotency keys first, so that --config wins.
func (f overrideFlags) parse() (list mirror.Overrides, _ error) {
	if f.keys && f.keysFor != "" {
		return nil, errors.New("--idempotency-keys is for all topics, and cannot be combined with --idempotency-keys-for")
	}
	if f.keys || f.keysFor != "" {
		topics, err := mirror.NewPattern(f.keysFor)
		if err != nil {
			return nil, fmt.Errorf("--idempotency-keys-for: %w", err)
		}
		list = append(list, mirror.Override{Topics: topics, Values: settings.RecommendedKeys(), Protects: true})
	}

	given, err := cmdutil.ParseFlag("--config", f.assignments, parseOverrides)
	return append(list, given...), err
}

// parseOverrides parses values of the form [NAMES:]SETTING=VALUE. Those for all topics come first, so
// that the others win. It returns only usage errors, so that a service manager does not retry.
func parseOverrides(values []string) (list mirror.Overrides, _ error) {
	patterns := []string{""}
	assignments := make(map[string][]string)
	for _, value := range values {
		// No setting has a colon in its name.
		var pattern string
		name, _, _ := strings.Cut(value, "=")
		if i := strings.LastIndex(name, ":"); i > 0 {
			pattern, value = value[:i], value[i+1:]
		}

		if pattern != "" && assignments[pattern] == nil {
			patterns = append(patterns, pattern)
		}
		assignments[pattern] = append(assignments[pattern], value)
	}

	for _, pattern := range patterns {
		topics, err := mirror.NewPattern(pattern)
		if err != nil {
			return nil, err
		}
		values, err := cmdutil.ParseTopicConfigs(assignments[pattern])
		if err != nil {
			return nil, errors.New(err.Error())
		}
		if err := configs.Translate(nil, values).Err(); err != nil {
			return nil, err
		}
		list = append(list, mirror.Override{Topics: topics, Values: values})
	}
	return list, nil
}
