package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// file returns the values in the configuration file, or nil if there is none. The flag names the
// file, or else the environment variable does. The file's extension selects its format.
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
	if err := textfile.CheckName(named.value, "TOML or Kafka's server.properties"); err != nil {
		return nil, err
	}

	if !strings.EqualFold(filepath.Ext(named.value), ".properties") {
		return c.parseTOML(named.value, content)
	}
	return c.parseProperties(named.value, content, func(key string) bool {
		return command[key] != entry{} || variables[key] != entry{}
	})
}

// parseProperties returns the values in a file in Kafka's format. overridden reports whether a higher
// source sets a key.
func (c *Config) parseProperties(name string, content []byte, overridden func(key string) bool) (layer, error) {
	assignments, err := textfile.ParseProperties(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	for _, a := range assignments {
		if a.Warning != "" {
			c.warnings = append(c.warnings, Warning{"a value is probably not what was meant",
				[]any{"file", name, "line", a.Line, "reason", a.Warning}})
		}
	}
	c.properties = newProperties(name, assignments)
	return c.mapProperties(overridden)
}

// parseTOML returns the values in a TOML file.
func (c *Config) parseTOML(file string, content []byte) (layer, error) {
	content, err := textfile.Decode(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}

	var table map[string]any
	if err := toml.Unmarshal(content, &table); err != nil {
		if at, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, column := at.Position()
			return nil, fmt.Errorf("%s:%d:%d: %w%s", file, line, column, err, syntaxHint(err, content, line))
		}
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	l := layer{}
	return l, c.addTable(l, file, "", table)
}

// unquotedValue matches an assignment whose value does not start like a string, array or table.
var unquotedValue = regexp.MustCompile(`^[^=#]+=\s*[^\s"'\[{#]`)

// syntaxHint returns a suffix for a syntax error in a line, from 1, if the cause is a common one.
func syntaxHint(err error, content []byte, line int) string {
	lines := bytes.Split(content, []byte("\n"))
	switch text := lines[min(line, len(lines))-1]; {
	case bytes.ContainsRune(text, '\u00a0'):
		return " (the line has a non-breaking space)"
	case strings.Contains(err.Error(), "already"):
		return ` (set each key once, and quote a name that extends another, as in "max.connections.per.ip")`
	case unquotedValue.Match(text):
		return ` (a value other than a number, true or false needs straight quotes, as in "7d"; ` +
			`if this file is in Kafka's format, give it the extension .properties)`
	}
	return ""
}

// addTable adds a TOML table to l, prefixing its keys with path. A setting may be one quoted key or
// a dotted key, which TOML turns into nested tables.
func (c *Config) addTable(l layer, file, path string, table map[string]any) error {
	for _, name := range slices.Sorted(maps.Keys(table)) {
		key := path + name
		if inner, ok := table[name].(map[string]any); ok {
			if len(inner) == 0 && path == listenerPrefix {
				return fmt.Errorf("%s: [%.100s] is empty: listen is required", file, key)
			}
			if err := c.addTable(l, file, key+".", inner); err != nil {
				return err
			}
			continue
		}
		if !c.isKey(key) {
			return c.misplacedKeyError(file, key)
		}
		source := file + ": " + key
		key = c.canonical(key)
		if _, duplicate := l[key]; duplicate {
			return fmt.Errorf("%s is set more than once", source)
		}
		value, wantType := c.flagText(key, table[name])
		if wantType != "" {
			got := fmt.Sprintf("%#v", table[name])
			if _, isArray := table[name].([]any); isArray { // its elements may be secrets
				got = "[...]"
			} else if text, isText := table[name].(string); isText {
				got = fmt.Sprintf("%q", secret.HideInURL(text))
			}
			return fmt.Errorf("%s: must be %s, got %s", source, wantType, got)
		}
		l[key] = entry{value, source}
		if err := c.validate(key, l[key]); err != nil {
			return err
		}
	}
	return nil
}

// misplacedKeyError reports an unknown key, and where it belongs if it is known in another place. A
// table header applies to all lines below it, which surprises those who append to a file.
func (c *Config) misplacedKeyError(file, key string) error {
	table, _, nested := strings.Cut(key, ".")
	name, last := strings.TrimPrefix(key, settingsPrefix), key[strings.LastIndexByte(key, '.')+1:]
	switch flag := cmp.Or(kafkaFlags[key], kafkaFlags[name]); {
	case table == ListenerFlag+"s" && strings.Count(key, ".") == 2:
		return fmt.Errorf("%s: unknown table [%s]: did you mean [%s%.100s]?", file, table, listenerPrefix, strings.Split(key, ".")[1])
	case nested && c.isKey(last) && (table != ListenerFlag || !slices.Contains(c.listenerFlags(), last)):
		return fmt.Errorf("%s: %s belongs above [%.100s], before the first table of the file", file, last, table)
	case key == ListenerFlag:
		return fmt.Errorf("%s: a listener is a table with its name, such as [listener.public]", file)
	case table == ListenerFlag:
		return c.listenerKeyError(file, strings.TrimPrefix(key, listenerPrefix))
	case flag != "":
		return fmt.Errorf("%s: unknown key %s: use %s, above [broker]", file, key, flag)
	case c.isKey(settingsPrefix + key):
		return fmt.Errorf("%s: unknown key %s: did you mean %s? A broker setting belongs below [broker], "+
			"unless the file has the extension .properties", file, key, settingsPrefix+key)
	}
	return unknownKeyError(file, key, c.keys())
}

// flagText converts a TOML value to flag syntax. If the value has the wrong type, wantType
// describes the right one.
func (c *Config) flagText(key string, value any) (text, wantType string) {
	kind, takesList := "setting", false
	if f := c.flagOf(key); f != nil {
		kind, takesList = f.Value.Type(), isList(f)
	}
	switch v := value.(type) {
	case string:
		if kind == "string" || kind == "setting" {
			return v, ""
		}
	case int64:
		if kind == "int32" || kind == "setting" {
			return strconv.FormatInt(v, 10), ""
		}
	case float64:
		if kind == "setting" {
			return strconv.FormatFloat(v, 'f', -1, 64), ""
		}
	case bool:
		if kind == "bool" || kind == "setting" {
			return strconv.FormatBool(v), ""
		}
	case []any:
		if list, ok := stringList(v); ok && takesList {
			return strings.Join(list, ","), ""
		}
	}
	return "", map[string]string{
		"string": "a string", "bool": "true or false", "stringSlice": "an array of strings",
		"int32": "an integer", "setting": "a number, a boolean or a string",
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
