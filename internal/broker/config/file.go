package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/pflag"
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
		return nil, fmt.Errorf("%s: %w", named.source, errEmptyFileName)
	}
	content, err := read(named.value)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", named.source, err)
	}
	var table map[string]any
	if err := toml.Unmarshal(content, &table); err != nil {
		if at, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, column := at.Position()
			return nil, fmt.Errorf("%s:%d:%d: %w", named.value, line, column, err)
		}
		return nil, fmt.Errorf("%s: %w", named.value, err)
	}
	l := layer{}
	return l, c.addTable(l, named.value, "", table)
}

// addTable adds a TOML table to l, prefixing its keys with path. A setting may be one quoted key or
// a dotted key, which TOML turns into nested tables.
func (c *Config) addTable(l layer, file, path string, table map[string]any) error {
	for _, name := range slices.Sorted(maps.Keys(table)) {
		key := path + name
		if inner, ok := table[name].(map[string]any); ok {
			if err := c.addTable(l, file, key+".", inner); err != nil {
				return err
			}
			continue
		}
		if known := c.keys(); !slices.Contains(known, key) {
			return unknownKeyError(file, key, known)
		}
		source := file + ": " + key
		if _, duplicate := l[key]; duplicate {
			return fmt.Errorf("%s is set more than once", source)
		}
		value, wantType := c.flagText(key, table[name])
		if wantType != "" {
			return fmt.Errorf("%s: must be %s, got %#v", source, wantType, table[name])
		}
		l[key] = entry{value, source}
		if err := c.validate(key, l[key]); err != nil {
			return err
		}
	}
	return nil
}

// flagText converts a TOML value to flag syntax. If the value has the wrong type, wantType
// describes the right one.
func (c *Config) flagText(key string, value any) (text, wantType string) {
	kind, isList := "setting", false
	if f := c.flags.Lookup(key); f != nil {
		kind = f.Value.Type()
		_, isList = f.Value.(pflag.SliceValue)
	}
	switch v := value.(type) {
	case string:
		if kind == "string" || kind == "setting" {
			return v, ""
		}
	case int64:
		if kind == "setting" {
			return strconv.FormatInt(v, 10), ""
		}
	case bool:
		if kind == "bool" || kind == "setting" {
			return strconv.FormatBool(v), ""
		}
	case []any:
		if list, ok := stringList(v); ok && isList {
			return strings.Join(list, ","), ""
		}
	}
	return "", map[string]string{
		"string": "a string", "bool": "true or false", "stringSlice": "an array of strings",
		"setting": "an integer, a boolean or a string",
	}[kind]
}

// stringList converts a TOML array, and reports whether all its elements are strings.
func stringList(list []any) (all []string, ok bool) {
	for _, v := range list {
		text, ok := v.(string)
		if !ok {
			return nil, false
		}
		all = append(all, text)
	}
	return all, true
}
