package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// file is what the file says; nothing without one. The file is named by the flag, or else by the variable.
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

// take adds what a table of the file says to l. Its keys begin with path. A setting may be written as one key in quotes, or
// without: its dots make tables of tables then.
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
			return fmt.Errorf("%s is there twice", source)
		}
		value, wantType := c.flagText(key, table[name])
		if wantType != "" {
			return fmt.Errorf("%s: %s is wanted, %#v came", source, wantType, table[name])
		}
		l[key] = entry{value, source}
		if err := c.validate(key, l[key]); err != nil {
			return err
		}
	}
	return nil
}

// text is a value of the file as a flag would take it, or says which type is wanted instead.
func (c *Config) flagText(key string, value any) (text, wantType string) {
	kind := "setting"
	if !strings.HasPrefix(key, settingsPrefix) {
		kind = c.flags.Lookup(key).Value.Type()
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
		if list, ok := stringList(v); ok && kind == "stringSlice" {
			return strings.Join(list, ","), ""
		}
	}
	return "", map[string]string{
		"string": "a text in quotes", "bool": "true or false", "stringSlice": "a list of texts in quotes",
		"setting": "a whole number, true, false or a text in quotes",
	}[kind]
}

// texts are the elements of a list, if all of them are text.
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
