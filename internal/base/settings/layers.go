package settings

import (
	"slices"
	"strconv"
	"strings"
)

// topicOverrides maps each topic setting to the broker setting that it overrides.
var topicOverrides = []struct{ name, broker string }{
	{"cleanup.policy", "log.cleanup.policy"},
	{"compression.gzip.level", "compression.gzip.level"},
	{"compression.lz4.level", "compression.lz4.level"},
	{"compression.type", "compression.type"},
	{"compression.zstd.level", "compression.zstd.level"},
	{"delete.retention.ms", "log.cleaner.delete.retention.ms"},
	{"file.delete.delay.ms", "log.segment.delete.delay.ms"},
	{"flush.messages", "log.flush.interval.messages"},
	{"flush.ms", "log.flush.interval.ms"},
	{"index.interval.bytes", "log.index.interval.bytes"},
	{"local.retention.bytes", "log.local.retention.bytes"},
	{"local.retention.ms", "log.local.retention.ms"},
	{"max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"},
	{"max.decompressed.message.bytes", "max.decompressed.message.bytes"},
	{"max.message.bytes", "message.max.bytes"},
	{"message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms"},
	{"message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms"},
	{"message.timestamp.type", "log.message.timestamp.type"},
	{"min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"},
	{"min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"},
	{"min.insync.replicas", "min.insync.replicas"},
	{"preallocate", "log.preallocate"},
	{"remote.copy.lag.bytes", "log.remote.copy.lag.bytes"},
	{"remote.copy.lag.ms", "log.remote.copy.lag.ms"},
	{"retention.bytes", "log.retention.bytes"},
	{"retention.ms", "log.retention.ms"},
	{"segment.bytes", "log.segment.bytes"},
	{"segment.index.bytes", "log.index.size.max.bytes"},
	{"segment.jitter.ms", "log.roll.jitter.ms"},
	{"segment.ms", "log.roll.ms"},
	{"unclean.leader.election.enable", "unclean.leader.election.enable"},
}

// brokers and topics hold all known settings, sorted by name.
var (
	brokers = sortByName(slices.Concat(table, flatten(fixedBrokerSettings), flattenHarmless(harmlessBrokerSettings)))
	topics  = sortByName(slices.Concat(inheritFrom(brokers), keySettings, throttledReplicaSettings, flatten(fixedTopicSettings), flattenHarmless(harmlessTopicSettings)))
)

func sortByName(list []Setting) []Setting {
	slices.SortFunc(list, func(a, b Setting) int { return strings.Compare(a.Name, b.Name) })
	return list
}

func flatten(reasons []fixedGroup) (list []Setting) {
	for _, r := range reasons {
		for _, p := range r.settings {
			list = append(list, Setting{Name: p.name, Type: p.kind, Default: p.value, Help: r.reason})
		}
	}
	return list
}

func inheritFrom(brokers []Setting) (list []Setting) {
	for _, f := range topicOverrides {
		s, _ := find(brokers, f.broker)
		s.Name, s.Fallback = f.name, f.broker
		if s.Name == "retention.ms" { // Kafka takes other negative times only from a broker
			s.Min = -1
		}
		list = append(list, s)
	}
	return list
}

// Brokers returns all known broker settings, sorted by name.
func Brokers() []Setting { return slices.Clone(brokers) }

// Topics returns all known topic settings, sorted by name.
func Topics() []Setting { return slices.Clone(topics) }

// Broker looks up a broker setting. The error is an *UnknownError.
func Broker(name string) (Setting, error) { return lookup(brokers, name) }

// Topic looks up a topic setting. The error is an *UnknownError.
func Topic(name string) (Setting, error) { return lookup(topics, name) }

func lookup(list []Setting, name string) (Setting, error) {
	s, ok := find(list, name)
	if ok {
		return s, nil
	}
	return Setting{}, &UnknownError{name, list}
}

func find(list []Setting, name string) (Setting, bool) {
	at, found := slices.BinarySearchFunc(list, name, func(s Setting, name string) int { return strings.Compare(s.Name, name) })
	if !found {
		return Setting{}, false
	}
	return list[at], true
}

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

// Layers holds the broker settings of each source, by name.
type Layers map[Source]map[string]string

// Values returns the effective broker settings.
func (l Layers) Values() Values {
	return Defaults().With(l[FromStatic]).With(l[FromCluster]).With(l[FromNode])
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
			if text, set := load(l[source], s.Name); set {
				values = append(values, Value{s.Name, text, source})
			}
		}
	}
	if last := chain[len(chain)-1]; last.Default != "" {
		values = append(values, Value{last.Name, last.Default, FromDefault})
	}
	return values
}

// ResolveTopic is Resolve for a topic setting. own holds the topic's overrides.
func (l Layers) ResolveTopic(s Setting, own map[string]string) []Value {
	var values []Value
	if text, set := load(own, s.Name); set {
		values = append(values, Value{s.Name, text, FromTopic})
	}
	if followed, ok := find(brokers, s.Fallback); ok {
		return append(values, l.Resolve(followed)...)
	}
	return append(values, Value{s.Name, s.Default, FromDefault})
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
