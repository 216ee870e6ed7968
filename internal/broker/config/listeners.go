package config

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// ListenerFlag takes NAME.KEY=VALUE, a key of a named listener.
const ListenerFlag = "listener"

// listenerPrefix starts every key of a named listener.
const listenerPrefix = ListenerFlag + "."

// AddListenerFlags adds the flags of the default listener to flags. Each of them is also a key of
// every named listener.
func AddListenerFlags(flags, listener *pflag.FlagSet) {
	listener.VisitAll(func(f *pflag.Flag) { f.Annotations = map[string][]string{ListenerFlag: nil} })
	flags.AddFlagSet(listener)
	flags.StringArray(ListenerFlag, nil, "key of a named listener, `NAME.KEY=VALUE`, such as public.listen=:9094; may be repeated")
}

// ListenerKey returns the configuration key for a flag of a listener, as Source and IsSet take it.
func ListenerKey(listener, flag string) string {
	if listener == metadata.DefaultListener {
		return flag
	}
	return listenerPrefix + listener + "." + flag
}

// Listeners returns the sorted names of the listeners, other than the default one, that have a key.
func (c *Config) Listeners() (names []string) {
	for key := range c.entries {
		if name, _, ok := c.cutListenerKey(key); ok {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// LoadListener sets flags, which are defined like those of the default listener, from the keys of a
// named one.
func (c *Config) LoadListener(name string, flags *pflag.FlagSet) error {
	for _, flag := range c.listenerFlags() {
		if t, ok := c.entries[ListenerKey(name, flag)]; ok {
			if err := setFlag(flags, flag, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// listenerFlags returns the keys that a listener has.
func (c *Config) listenerFlags() (names []string) {
	c.flags.VisitAll(func(f *pflag.Flag) {
		if _, ok := f.Annotations[ListenerFlag]; ok {
			names = append(names, f.Name)
		}
	})
	return names
}

// cutListenerKey splits listener.NAME.KEY, and reports whether both parts are valid.
func (c *Config) cutListenerKey(key string) (name, flag string, ok bool) {
	rest, ok := strings.CutPrefix(key, listenerPrefix)
	name, flag, _ = strings.Cut(rest, ".")
	name = strings.ToLower(name) // as in Kafka, case does not matter
	return name, flag, ok && metadata.CheckListenerName(name) == nil && slices.Contains(c.listenerFlags(), flag)
}

// canonical returns the one key that stands for all spellings of a key.
func (c *Config) canonical(key string) string {
	if name, flag, ok := c.cutListenerKey(key); ok {
		return ListenerKey(name, flag)
	}
	return key
}

// flagOf returns the flag that defines the type of a key, or nil.
func (c *Config) flagOf(key string) *pflag.Flag {
	if _, flag, ok := c.cutListenerKey(key); ok {
		key = flag
	}
	return c.flags.Lookup(key)
}

// listenerKeyError says what is wrong with NAME.KEY.
func (c *Config) listenerKeyError(source, key string) error {
	name, flag, ok := strings.Cut(key, ".")
	if !ok {
		return fmt.Errorf("%s: %.100q is not NAME.KEY, such as public.listen", source, key)
	}
	if err := metadata.CheckListenerName(strings.ToLower(name)); err != nil {
		return fmt.Errorf("%s: %w", source, err)
	}
	hint := settings.Suggest(flag, c.listenerFlags())
	if c.isKey(flag) || c.isKey(settingsPrefix+flag) {
		hint = ": it applies to the whole broker"
	}
	if hint == "" {
		hint = ": must be one of " + strings.Join(c.listenerFlags(), ", ")
	}
	return fmt.Errorf("%s: unknown key %.100s of listener %s%s", source, flag, name, hint)
}

// addListenerArguments adds the values of ListenerFlag to the command line's layer.
func (c *Config) addListenerArguments(l layer) error {
	arguments, _ := c.flags.GetStringArray(ListenerFlag) // none if the flag is not defined
	for _, argument := range arguments {
		name, value, assigns := strings.Cut(argument, "=")
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		if !assigns {
			return fmt.Errorf("--%s: %.100q is not NAME.KEY=VALUE, such as public.listen=:9094", ListenerFlag, secret.HideInLocation(argument))
		}
		if !c.isKey(listenerPrefix + name) {
			return c.listenerKeyError("--"+ListenerFlag, name)
		}
		key, source := c.canonical(listenerPrefix+name), "--"+ListenerFlag+" "+name
		if c.flags.Changed(key) {
			return fmt.Errorf("--%s and %s set the same value; remove one", key, source)
		}
		if earlier, ok := l[key]; ok && earlier.value != value {
			c.warnings = append(c.warnings, Warning{"a listener's key is given more than once; using the last value",
				[]any{"key", name, "value", secret.HideInLocation(value), "ignored", secret.HideInLocation(earlier.value)}})
		}
		l[key] = entry{value, source}
	}
	return nil
}

// listenerVariable returns the key that an environment variable of a listener sets.
func (c *Config) listenerVariable(variable string) (key string, ok bool) {
	rest, ok := strings.CutPrefix(variable, EnvName(listenerPrefix))
	flags := c.listenerFlags()
	slices.SortFunc(flags, func(a, b string) int { return len(b) - len(a) })
	for _, flag := range flags {
		name, found := strings.CutSuffix(rest, "_"+strings.TrimPrefix(EnvName(flag), envPrefix))
		if key = listenerPrefix + name + "." + flag; ok && found && c.isKey(key) {
			return c.canonical(key), true
		}
	}
	return "", false
}

// listenerValues is Values for the named listeners.
func (c *Config) listenerValues() (values []Value) {
	for _, key := range slices.Sorted(maps.Keys(c.entries)) {
		if _, _, ok := c.cutListenerKey(key); !ok {
			continue
		}
		t := c.entries[key]
		v := Value{key, t.value, t.source}
		if list := splitList(t.value); c.flagOf(key).Value.Type() == "stringSlice" || isList(c.flagOf(key)) && len(list) > 1 {
			v.Value = append([]string{}, list...)
		} else if c.flagOf(key).Value.Type() == "bool" {
			v.Value, _ = strconv.ParseBool(t.value) // LoadListener rejects any other value
		}
		values = append(values, v)
	}
	return values
}

func isList(f *pflag.Flag) bool {
	_, ok := f.Value.(pflag.SliceValue)
	return ok
}

// splitList returns the elements of a comma-separated value.
func splitList(value string) (elements []string) {
	for element := range strings.SplitSeq(value, ",") {
		if element = strings.TrimSpace(element); element != "" {
			elements = append(elements, element)
		}
	}
	return elements
}
