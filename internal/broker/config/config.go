// Package config finds out what a broker is told: by flags, by environment variables and by a file, in this order,
// else its defaults count.
//
// Invariants:
//
//  1. All places know the same keys: the flags by their names, and the settings of package setting as broker.NAME. The
//     environment variable of a key is the key in capitals behind ONCEMQ_, with _ for each dot and hyphen.
//  2. A key that nobody knows, and a value of a wrong type, is an error that names the place and the key, and for an unknown
//     key the nearest known one. Nothing is ignored.
//  3. What one place says counts instead of what places after it say of the same thing, be it in another unit.
//
// The path of a value: command line, environment, file -> Load -> the flags' variables, and Settings.
package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// The flags that are no keys: File says where the file is, and is a variable as well; Set takes settings; Check shows the
// result.
const (
	FileFlag  = "config"
	SetFlag   = "set"
	CheckFlag = "check-config"
)

// settings is what the keys of settings begin with.
const settingsPrefix = "broker."

// Configuration is what a broker is told, and where.
type Config struct {
	flags   *pflag.FlagSet
	entries layer
}

// layer is what one place says, or several together, by key.
type layer map[string]entry

// told is a value, as a flag would take it, and what to call the place where it stands.
type entry struct{ value, source string }

// Load sets the flags that the command line does not, by what the environment (NAME=VALUE each) and the file say. An error is
// a mistake in what was told, or that of readFile.
func Load(flags *pflag.FlagSet, environment []string, readFile func(name string) ([]byte, error)) (*Config, error) {
	c := &Config{flags: flags, entries: layer{}}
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
	for _, l := range []layer{file, variables, command} {
		c.overlay(l)
	}
	for _, key := range slices.Sorted(maps.Keys(c.entries)) {
		if _, set := command[key]; set || strings.HasPrefix(key, settingsPrefix) {
			continue
		}
		if err := flags.Set(key, c.entries[key].value); err != nil {
			return nil, fmt.Errorf("%s: %q is no %s", c.entries[key].source, c.entries[key].value, flags.Lookup(key).Value.Type())
		}
	}
	return c, nil
}

// Place is what to call the place that says the value of a flag, for an error about it.
func (c *Config) Source(flag string) string {
	if t, ok := c.entries[flag]; ok {
		return t.source
	}
	return "--" + flag
}

// Settings are the broker's settings that are told, by name.
func (c *Config) Settings() (map[string]string, error) {
	var assignments []string
	for key, t := range c.entries {
		if name, ok := strings.CutPrefix(key, settingsPrefix); ok {
			assignments = append(assignments, name+"="+t.value)
		}
	}
	return settings.ParseMap(assignments)
}

// commandLine is what the command line says.
func (c *Config) commandLine() (layer, error) {
	l := layer{}
	c.flags.Visit(func(f *pflag.Flag) {
		if f.Name != SetFlag {
			l[f.Name] = entry{f.Value.String(), "--" + f.Name}
		}
	})
	assignments, err := c.flags.GetStringArray(SetFlag)
	if err == nil {
		_, err = settings.Parse(assignments)
	}
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", SetFlag, err)
	}
	for _, a := range assignments {
		name, value, _ := settings.Cut(a)
		l[settingsPrefix+name] = entry{value, "--" + SetFlag}
	}
	return l, nil
}

// overlay adds a layer that counts before all that are there.
func (c *Config) overlay(l layer) {
	same := map[string]bool{}
	for key := range l {
		same[trimTimeUnit(key)] = true
	}
	maps.DeleteFunc(c.entries, func(key string, _ entry) bool { return same[trimTimeUnit(key)] })
	maps.Copy(c.entries, l)
}

// quantity is a key without the unit of time in which its value is: those that differ in nothing else say the same thing.
func trimTimeUnit(key string) string {
	for _, unit := range []string{".ms", ".seconds", ".minutes", ".hours"} {
		if q, ok := strings.CutSuffix(key, unit); ok {
			return q
		}
	}
	return key
}

// check looks at a value of a key that is told in a place other than the command line.
func (c *Config) validate(key string, t entry) error {
	name, ok := strings.CutPrefix(key, settingsPrefix)
	if !ok {
		return nil // Load sets the flag
	}
	if _, err := settings.Parse([]string{name + "=" + t.value}); err != nil {
		return fmt.Errorf("%s: %w", t.source, err)
	}
	return nil
}

// keys are all keys, those of the flags first.
func (c *Config) keys() []string {
	var keys []string
	c.flags.VisitAll(func(f *pflag.Flag) {
		if !slices.Contains([]string{FileFlag, SetFlag, CheckFlag, "json", "help"}, f.Name) {
			keys = append(keys, f.Name)
		}
	})
	for _, s := range settings.Supported() {
		keys = append(keys, settingsPrefix+s.Name)
	}
	return keys
}

// errUnknown says that a key is not known, and which one it is most like.
func unknownKeyError(source, key string, known []string) error {
	return fmt.Errorf("%s: %s is not known%s", source, key, settings.Suggest(key, known))
}

var errEmptyFileName = errors.New("no name of a file")
