package settings

import (
	"fmt"
	"slices"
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
	{SequenceReuseSetting, SequenceReuseSetting},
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
	brokers = sortByName(slices.Concat(table, flattenFixed(fixedBrokerSettings), flattenHarmless(harmlessBrokerSettings)))
	topics  = sortByName(slices.Concat(inheritFrom(brokers), keySettings, throttledReplicaSettings, []Setting{deadLetterQueueSetting}, flattenFixed(fixedTopicSettings), flattenHarmless(harmlessTopicSettings)))
)

func sortByName(list []Setting) []Setting {
	slices.SortFunc(list, func(a, b Setting) int { return strings.Compare(a.Name, b.Name) })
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

// UnknownError reports a name that is not a setting.
type UnknownError struct {
	name  string
	known []Setting
}

// Error suggests a similar name, which takes a comparison with every known one.
func (e *UnknownError) Error() string {
	names := make([]string, len(e.known))
	for i := range e.known {
		names[i] = e.known[i].Name
	}
	return e.Brief() + Suggest(e.name, names)
}

// Brief is Error without the suggestion.
func (e *UnknownError) Brief() string { return fmt.Sprintf("unknown setting %.100s", e.name) }

// suggestBytesMax is the longest name that gets a suggestion. It bounds the cost of Suggest.
const suggestBytesMax = 200

// Suggest returns a ": did you mean X?" suffix for an error about an unknown name. X is the closest
// of names; those that have name as a prefix are preferred. It returns "" if there are no names, if
// more than half of the characters would have to change, or if name exceeds 200 bytes.
func Suggest(name string, names []string) string {
	if len(names) == 0 || len(name) > suggestBytesMax {
		return ""
	}
	name = strings.ToLower(name)
	prefixed := slices.DeleteFunc(slices.Clone(names), func(other string) bool { return !strings.HasPrefix(strings.ToLower(other), name) })
	if len(prefixed) > 0 {
		names = prefixed
	}
	nearest, fewest := "", 0
	for i, other := range names {
		if changes := editDistance(name, strings.ToLower(other)); i == 0 || changes < fewest {
			nearest, fewest = other, changes
		}
	}
	if len(prefixed) == 0 && 2*fewest > max(len(name), len(nearest)) {
		return ""
	}
	return ": did you mean " + nearest + "?"
}

// editDistance returns the Levenshtein distance between a and b, in bytes.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replace := diagonal
			if a[i] != b[j] {
				replace++
			}
			diagonal = row[j+1]
			row[j+1] = min(replace, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}
