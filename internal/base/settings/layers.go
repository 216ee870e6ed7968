package settings

import (
	"strconv"
)

// Source is where a value was set, numbered as in DescribeConfigs. A lower Source takes precedence.
type Source int8

// The sources, in order of precedence.
const (
	FromTopic   Source = 1 + iota // topic config
	FromNode                      // dynamic config of one broker
	FromCluster                   // dynamic default for all brokers
	FromStatic                    // static config, given at startup
	FromDefault

	// FromGroup is the config of a consumer group. It takes precedence over all other sources.
	FromGroup Source = 8
)

// Layers holds the broker settings of each source, by name. FromDefault holds notes, such as those
// of EarlierBrokerDefaults.
type Layers map[Source]map[string]string

// Values returns the effective broker settings.
func (l Layers) Values() Values {
	return Defaults().With(l[FromDefault]).With(l[FromStatic]).With(l[FromCluster]).With(l[FromNode])
}

// Value is one candidate value of a setting: a synonym, in the terms of DescribeConfigs.
type Value struct {
	// Name is the setting that supplies the value. A topic setting falls back to a broker setting,
	// and milliseconds fall back to minutes and hours.
	Name string
	// Text is the value in the unit of Name.
	Text   string
	Source Source
}

// Resolve returns the values of a broker setting in order of precedence, with the default last. The
// result is empty if the setting is unset and has no default.
func (l Layers) Resolve(s Setting) []Value {
	chain := []Setting{s}
	for s.Fallback != "" {
		s, _ = find(brokers, s.Fallback)
		chain = append(chain, s)
	}
	var values []Value
	for source := FromNode; source < FromDefault; source++ {
		for _, s := range chain {
			if text, set := loadValue(l[source], s.Name); set {
				values = append(values, Value{s.Name, text, source})
			}
		}
	}
	if last := chain[len(chain)-1]; last.Default != "" {
		values = append(values, Value{last.Name, last.TopicDefault(l[FromDefault]), FromDefault})
	}
	return values
}

// ResolveTopic is Resolve for a topic setting. own holds the topic's overrides.
func (l Layers) ResolveTopic(s Setting, own map[string]string) []Value {
	var values []Value
	if text, set := loadValue(own, s.Name); set {
		values = append(values, Value{s.Name, text, FromTopic})
	}

	followed, ok := find(brokers, s.Fallback)
	if !ok {
		return append(values, Value{s.Name, s.TopicDefault(own), FromDefault})
	}

	values = append(values, l.Resolve(followed)...)
	if noted, ok := notedDefault(own, s.Name); ok {
		values[len(values)-1].Text = noted
	}
	return values
}

// TopicDefault returns the default of a setting for a topic with the given stored settings.
func (s Setting) TopicDefault(stored map[string]string) string {
	if noted, ok := notedDefault(stored, s.Name); ok {
		return noted
	}
	if ofSource, ok := sourceDefaults[stored[KeyBySetting]][s.Name]; ok {
		return ofSource
	}
	return s.Default
}

// ResolveGroup is Resolve for a setting of a consumer group. own holds the group's overrides.
func (l Layers) ResolveGroup(s Setting, own map[string]string) []Value {
	values := l.ResolveTopic(s, own)
	if values[0].Source == FromTopic {
		values[0].Source = FromGroup
	}
	return values
}

// TextFor returns the value converted to the time unit of s. A negative time is unlimited in any
// unit, and is only raised into the range of s.
func (v Value) TextFor(s Setting) string {
	from, to := timeUnit(v.Name).Milliseconds(), timeUnit(s.Name).Milliseconds()
	n, err := strconv.ParseInt(v.Text, 10, 64)
	switch {
	case err != nil || to == 0 || !s.Effective():
		return v.Text
	case n < 0:
		return strconv.FormatInt(max(n, s.Min), 10)
	default:
		return strconv.FormatInt(n*(from/to), 10)
	}
}
