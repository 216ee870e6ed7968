package settings

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// followers are the settings of topics that each are one of the brokers', which a topic may have of its own.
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

// brokers and topics are all settings that are known, in order of the names.
var (
	brokers = sortByName(slices.Concat(table, flatten(fixedBrokerSettings)))
	topics  = sortByName(slices.Concat(inheritFrom(brokers), flatten(fixedTopicSettings)))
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
		list = append(list, s)
	}
	return list
}

// Brokers are all settings of brokers that are known, and Topics those of topics, in order of their names.
func Brokers() []Setting { return slices.Clone(brokers) }

// Topics are all settings of topics that are known, in order of their names.
func Topics() []Setting { return slices.Clone(topics) }

// Broker finds a setting of brokers. The error names the one that may be meant.
func Broker(name string) (Setting, error) { return lookup(brokers, name) }

// Topic finds a setting of topics, as Broker does.
func Topic(name string) (Setting, error) { return lookup(topics, name) }

func lookup(list []Setting, name string) (Setting, error) {
	s, ok := find(list, name)
	if ok {
		return s, nil
	}
	var names []string
	for _, s := range list {
		names = append(names, s.Name)
	}
	return Setting{}, fmt.Errorf("%.100s is not a setting%s", name, Suggest(name, names))
}

func find(list []Setting, name string) (Setting, bool) {
	at, found := slices.BinarySearchFunc(list, name, func(s Setting, name string) int { return strings.Compare(s.Name, name) })
	if !found {
		return Setting{}, false
	}
	return list[at], true
}

// Source is a place where a value can come from, by Kafka's number. Of two values the one with the lower Source counts.
type Source int8

// The sources.
const (
	FromTopic   Source = 1 + iota // set for the topic
	FromNode                      // set for the node while it ran
	FromCluster                   // set for all nodes while they ran
	FromStatic                    // told to the node at its start
	FromDefault
)

// Layers are what is set for brokers at each place, by name.
type Layers map[Source]map[string]string

// Value is one that a setting has, or would have without those before it.
type Value struct {
	// Name is that of the setting which has the value: a topic follows its broker, and milliseconds follow hours.
	Name string
	// Text is the value in the unit of the name.
	Text   string
	Source Source
}

// Of returns the values of a setting of brokers in the order in which they count, the default last. There is none when nobody
// has set it and it has no default.
func (l Layers) Resolve(s Setting) []Value {
	chain := []Setting{s}
	for s.Fallback != "" {
		s, _ = find(brokers, s.Fallback)
		chain = append(chain, s)
	}
	var values []Value
	for source := FromNode; source < FromDefault; source++ {
		for _, s := range chain {
			if text, set := l[source][s.Name]; set {
				values = append(values, Value{s.Name, text, source})
			}
		}
	}
	if last := chain[len(chain)-1]; last.Default != "" {
		values = append(values, Value{last.Name, last.Default, FromDefault})
	}
	return values
}

// OfTopic is Of for a setting of topics; own are those that the topic has of its own.
func (l Layers) ResolveTopic(s Setting, own map[string]string) []Value {
	var values []Value
	if text, set := own[s.Name]; set {
		values = append(values, Value{s.Name, text, FromTopic})
	}
	if followed, ok := find(brokers, s.Fallback); ok {
		return append(values, l.Resolve(followed)...)
	}
	return append(values, Value{s.Name, s.Default, FromDefault})
}

// In returns the text of a value in the unit of a setting that has it.
func (v Value) TextFor(s Setting) string {
	from, to := unitMillis(v.Name), unitMillis(s.Name)
	n, err := strconv.ParseInt(v.Text, 10, 64)
	if from == to || err != nil || n < 0 {
		return v.Text
	}
	return strconv.FormatInt(n*from/to, 10)
}

// unit is the unit of a setting in milliseconds, 1 where it is none of time.
func unitMillis(name string) int64 {
	switch name[strings.LastIndexByte(name, '.')+1:] {
	case "minutes":
		return 60_000
	case "hours":
		return 3600_000
	default:
		return 1
	}
}
