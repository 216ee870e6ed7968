package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
)

// Value is the effective value of a key, with its source.
type Value struct {
	Key    string `json:"key"`    // a flag name, listener.NAME.FLAG or broker.SETTING
	Value  any    `json:"value"`  // a string, number, boolean or array of strings
	Source string `json:"source"` // the flag, variable or file that set it, or "default"
}

// Values returns the whole configuration, flags first. Keys with no value and no default are
// omitted, and so are the parts of a URL that may be secret.
func (c *Config) Values() []Value {
	var values []Value
	defaultUnused := len(c.Listeners()) > 0 && !c.IsSet("listen")
	for _, key := range c.keys() {
		if f := c.flags.Lookup(key); f != nil {
			t, ok := c.entries[key]
			if !ok {
				t.source = "default"
			}
			if _, ofListener := f.Annotations[ListenerFlag]; ofListener && defaultUnused {
				continue
			}
			if ok || f.DefValue != "" && f.DefValue != "[]" && f.DefValue != "0" {
				values = append(values, Value{key, flagValue(f), t.source})
			}
		}
	}
	values = append(values, c.listenerValues()...)
	configured := map[string]bool{}
	for key := range c.entries {
		configured[trimTimeUnit(key)] = true
	}
	for _, s := range settings.Supported() {
		key := settingsPrefix + s.Name
		if t, ok := c.entries[key]; ok {
			plain, _ := settings.Normalize(s.Name, t.value) // Load has validated the value
			values = append(values, Value{key, settingValue(plain), t.source})
		} else if s.Default != "" && s.Name != settings.TransactionsSetting && !configured[trimTimeUnit(key)] {
			values = append(values, Value{key, settingValue(s.Default), "default"})
		}
	}
	for i, v := range values {
		switch value := v.Value.(type) {
		case string:
			values[i].Value = secret.HideInURL(value)
		case []string:
			if joined := strings.Join(value, ","); secret.HideInURL(joined) != joined { // a password may have commas
				values[i].Value = splitList(secret.HideInURL(joined))
			}
		}
	}
	return values
}

// String formats Values as an equivalent TOML file, with each value's source in a comment.
func (c *Config) String() string {
	var flags, broker strings.Builder
	var table string
	values := c.Values()
	for _, v := range values {
		if name, ok := strings.CutPrefix(v.Key, settingsPrefix); ok {
			// Without quotes, max.connections.per.ip would redefine max.connections as a table.
			if slices.ContainsFunc(values, func(other Value) bool { return strings.HasPrefix(v.Key, other.Key+".") }) {
				name = strconv.Quote(name)
			}
			writeLine(&broker, name, v.Value, v.Source)
		} else if listener, flag, ok := c.cutListenerKey(v.Key); ok {
			if listener != table {
				table = listener
				fmt.Fprintf(&flags, "\n[%s%s]\n", listenerPrefix, listener)
			}
			writeLine(&flags, flag, v.Value, v.Source)
		} else {
			writeLine(&flags, v.Key, v.Value, v.Source)
		}
	}
	return flags.String() + "\n[" + strings.TrimSuffix(settingsPrefix, ".") + "]\n" + broker.String()
}

func writeLine(b *strings.Builder, key string, value any, source string) {
	assignment, err := toml.Marshal(map[string]any{"": value})
	if err != nil {
		// Every value is a string, a number or a list of strings, which TOML can encode.
		panic(fmt.Sprintf("config: encode %s = %v: %v", key, value, err))
	}
	_, text, _ := strings.Cut(strings.TrimSpace(string(assignment)), "=")
	fmt.Fprintf(b, "%-60s # %s\n", key+" ="+text, source)
}

// flagValue returns a flag's value in its TOML type. A string flag that takes a list is an array
// only if it has several values.
func flagValue(f *pflag.Flag) any {
	if list, ok := f.Value.(pflag.SliceValue); ok && (f.Value.Type() != "string" || len(list.GetSlice()) > 1) {
		return list.GetSlice()
	}
	switch f.Value.Type() {
	case "bool":
		return f.Value.String() == "true"
	case "int32":
		n, _ := strconv.ParseInt(f.Value.String(), 10, 64)
		return n
	}
	return f.Value.String()
}

// settingValue returns a setting's value in the simplest TOML type that can hold it.
func settingValue(text string) any {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n
	}
	if on, err := settings.ParseBool(text); err == nil {
		return on
	}
	return text
}
