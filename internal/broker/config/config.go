// Package config loads a broker's configuration from flags, environment variables and a file, in
// that order of precedence. The file is TOML, or Kafka's server.properties.
//
// Invariants:
//
//  1. All sources have the same keys: the flag names, listener.NAME.FLAG for named listeners, and
//     broker.NAME for the settings of package settings. A key's environment variable is ONCEMQ_
//     plus the key in upper case, with _ for each dot and hyphen.
//  2. An unknown key or a value of the wrong type is an error that names the source and the key,
//     and suggests the closest known key. Of what is meant for Kafka, properties that affect
//     neither data nor security and KAFKA_* variables are ignored with a warning.
//  3. A source overrides lower sources for the same setting, even if they use another time unit.
//  4. No error or warning contains the value of a setting that may be a secret.
//
// Load writes flag values to the flags' variables. Config.Settings returns the broker settings.
package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
)

// Flags that are not configuration keys. FileFlag names the file and has an environment variable,
// SetFlag takes broker settings, CheckFlag prints the result, and DefaultDataFlag sets the key
// "data" if no other source does.
const (
	FileFlag        = "config"
	SetFlag         = "set"
	CheckFlag       = "check-config"
	DefaultDataFlag = "default-data"
)

var notKeys = []string{FileFlag, SetFlag, ListenerFlag, CheckFlag, DefaultDataFlag, "json", "help"}

// settingsPrefix starts the key of every broker setting.
const settingsPrefix = "broker."

// Config is a broker's merged configuration, with the source of each value.
type Config struct {
	flags   *pflag.FlagSet
	entries layer
	// properties is the file if it is in Kafka's format, and nil otherwise.
	properties *properties
	warnings   []Warning
	// emptyVariables names the environment variables without a value, by key.
	emptyVariables map[string]string
}

// Warning is a log line about input that has no effect, or probably not the intended one.
type Warning struct {
	Message string
	Attrs   []any // alternating keys and values, as in log/slog
}

// layer holds the values of one source, or of several merged sources, by key.
type layer map[string]entry

// entry is a value in flag syntax, with the name of its source for messages.
type entry struct{ value, source string }

// Load sets the flags that are absent from the command line from environment (NAME=VALUE entries)
// and the configuration file. An error is a usage error or comes from readFile.
func Load(flags *pflag.FlagSet, environment []string, readFile func(name string) ([]byte, error)) (_ *Config, err error) {
	c := &Config{flags: flags, entries: layer{}, emptyVariables: map[string]string{}}
	defer func() { err = c.Redact(err) }()

	command, err := c.commandLine()
	if err != nil {
		return nil, err
	}
	variables, err := c.environment(environment)
	if err != nil {
		return nil, err
	}
	file, err := c.file(command, variables, readFile)
	if err != nil {
		return nil, err
	}
	if dir, ok := command[DefaultDataFlag]; ok {
		c.entries["data"] = dir
	}
	for _, l := range []layer{file, variables, command} {
		c.overlay(l)
	}
	c.applyDefaults()
	if c.properties != nil {
		c.addPrincipalRules()
	}
	if err := c.checkEmptyVariables(); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(c.entries)) {
		if f := flags.Lookup(key); f == nil || f.Changed {
			continue
		}
		if err := setFlag(flags, key, c.entries[key]); err != nil {
			return nil, err
		}
	}
	if c.properties != nil {
		if err := c.finishProperties(); err != nil {
			return nil, err
		}
	}
	if id, _ := flags.GetInt32("node-id"); id == 0 && c.IsSet("node-id") { // valid in Kafka
		c.warnings = append(c.warnings, Warning{"ignoring node ID 0, because node IDs start at 1", []any{"source", c.Source("node-id")}})
	}
	c.warnings = append(c.warnings, c.kafkaVariableWarnings(environment)...)
	return c, nil
}

func setFlag(flags *pflag.FlagSet, name string, t entry) error {
	if flags.Set(name, t.value) != nil {
		return fmt.Errorf("%s: %q is not a valid %s", t.source, t.value, flags.Lookup(name).Value.Type())
	}
	return nil
}

// Redact returns err without the secrets in the configuration's URLs.
func (c *Config) Redact(err error) error {
	var values []string
	for _, t := range c.entries {
		values = append(values, t.value)
	}
	return secret.Redact(err, values)
}

// Warnings returns what the caller must log.
func (c *Config) Warnings() []Warning { return c.warnings }

// Source names the flag, variable or file that set a flag's value, for use in an error.
func (c *Config) Source(flag string) string {
	if t, ok := c.entries[flag]; ok {
		return t.source
	}
	return "--" + flag
}

// IsSet reports whether any source sets a flag.
func (c *Config) IsSet(flag string) bool {
	_, ok := c.entries[flag]
	return ok
}

// Settings returns the configured broker settings by name, and validates them together.
func (c *Config) Settings() (map[string]string, error) {
	var assignments []string
	for key, t := range c.entries {
		if name, ok := strings.CutPrefix(key, settingsPrefix); ok {
			assignments = append(assignments, name+"="+t.value)
		}
	}

	given, err := settings.ParseMap(assignments)
	if err != nil {
		return nil, err
	}
	return given, settings.Defaults().With(given).Check()
}

// commandLine returns the values set on the command line.
func (c *Config) commandLine() (layer, error) {
	l := layer{}
	c.flags.Visit(func(f *pflag.Flag) {
		if f.Name != SetFlag && f.Name != ListenerFlag {
			l[f.Name] = entry{f.Value.String(), "--" + f.Name}
		}
	})
	assignments, err := c.flags.GetStringArray(SetFlag)
	if err == nil {
		_, err = settings.ParseMap(assignments)
	}
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", SetFlag, err)
	}
	for _, a := range assignments {
		name, value, _ := settings.Cut(a)
		l[settingsPrefix+name] = entry{value, "--" + SetFlag}
	}
	return l, c.addListenerArguments(l)
}

// overlay merges in a layer that takes precedence over all earlier ones.
func (c *Config) overlay(l layer) {
	same := map[string]bool{}
	for key := range l {
		same[trimTimeUnit(key)] = true
	}
	maps.DeleteFunc(c.entries, func(key string, _ entry) bool { return same[trimTimeUnit(key)] })
	maps.Copy(c.entries, l)
}

// trimTimeUnit removes the time unit from a key. Keys with the same result are the same setting.
func trimTimeUnit(key string) string {
	for _, unit := range []string{".ms", ".seconds", ".minutes", ".hours"} {
		if q, ok := strings.CutSuffix(key, unit); ok {
			return q
		}
	}
	return key
}

// validate checks a value from the environment or the file.
func (c *Config) validate(key string, t entry) error {
	name, ok := strings.CutPrefix(key, settingsPrefix)
	if !ok {
		return nil // Load validates it by setting the flag
	}
	_, err := settings.ParseMap([]string{name + "=" + t.value})
	if err == nil {
		return nil
	}
	if s, unknown := settings.Broker(name); unknown == nil && s.Type.Sensitive() {
		return fmt.Errorf("%s: %s", t.source, s.Help)
	}
	return fmt.Errorf("%s: %w", t.source, err)
}

// isKey reports whether key is accepted. Besides the result of keys, that includes the broker
// settings without an effect, with the values that SetFlag accepts for them.
func (c *Config) isKey(key string) bool {
	if name, ok := strings.CutPrefix(key, settingsPrefix); ok {
		_, err := settings.Broker(name)
		return err == nil && kafkaFlags[name] == ""
	}
	return c.flagOf(key) != nil && !slices.Contains(notKeys, key)
}

// keys returns the flags that are configuration keys, and then the supported broker settings.
func (c *Config) keys() []string {
	var keys []string
	c.flags.VisitAll(func(f *pflag.Flag) {
		if !slices.Contains(notKeys, f.Name) {
			keys = append(keys, f.Name)
		}
	})
	for _, s := range settings.Supported() {
		keys = append(keys, settingsPrefix+s.Name)
	}
	return keys
}

// unknownKeyError reports an unknown key and suggests the closest known one.
func unknownKeyError(source, key string, known []string) error {
	key = fmt.Sprintf("%.100s", key)
	return fmt.Errorf("%s: unknown key %s%s", source, key, settings.Suggest(key, known))
}
