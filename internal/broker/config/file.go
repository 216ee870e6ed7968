package config

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// file returns the values in the configuration file, or nil if there is none. The flag names the
// file, or else the environment variable does.
func (c *Config) file(command, variables layer, read func(string) ([]byte, error)) (layer, error) {
	named, ok := command[FileFlag]
	if !ok {
		named, ok = variables[FileFlag]
	}
	if !ok {
		return nil, nil
	}
	if named.value == "" {
		return nil, fmt.Errorf("%s: empty file name", named.source)
	}
	content, err := read(named.value)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", named.source, err)
	}
	if content, err = textfile.Decode(content); err != nil {
		return nil, fmt.Errorf("%s: %w", named.value, err)
	}
	return c.parseFile(named.value, content, func(key string) bool {
		return command[key] != entry{} || variables[key] != entry{}
	})
}

// parseFile reads a valid TOML configuration as such, whatever its name. Otherwise the extension
// decides the format, or failing that the content. overridden reports whether a higher source sets
// a key.
func (c *Config) parseFile(name string, content []byte, overridden func(key string) bool) (layer, error) {
	l, tomlErr := c.parseTOML(name, content)
	if tomlErr == nil {
		return l, nil
	}
	assignments, err := textfile.ParseProperties(content)
	switch extension := strings.ToLower(filepath.Ext(name)); {
	case extension == ".properties" && err != nil:
		return nil, fmt.Errorf("%s: %w", name, err)
	case extension != ".properties" && !looksLikeKafka(assignments):
		return nil, tomlErr
	case extension == ".toml":
		return nil, fmt.Errorf("%w; if this file is in Kafka's format, give it the extension .properties", tomlErr)
	}
	c.properties = newProperties(name, assignments)
	return c.mapProperties(overridden)
}

// looksLikeKafka reports whether a file names one of Kafka's broker settings, and has neither the
// table headers nor the quoted values of TOML.
func looksLikeKafka(assignments []textfile.Property) bool {
	isTOML := func(p textfile.Property) bool {
		return strings.HasPrefix(p.Name, "[") || isQuoted(p.Value)
	}
	isSetting := func(p textfile.Property) bool {
		_, err := settings.Broker(p.Name)
		return err == nil
	}
	return !slices.ContainsFunc(assignments, isTOML) && slices.ContainsFunc(assignments, isSetting)
}
