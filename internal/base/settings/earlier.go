package settings

import (
	"maps"
	"slices"
	"strings"
)

// defaultPrefix starts the name of a note that replaces a setting's default, for a topic, a group or
// the cluster. A note is no override: tools that manage topics would report an override as drift,
// and a broker setting takes precedence over it.
const defaultPrefix = "default:"

// notedDefault returns the value of a setting's note. It allocates nothing, because describing a topic
// looks for the note of every setting.
func notedDefault(stored map[string]string, name string) (value string, ok bool) {
	note := append(make([]byte, 0, 128), defaultPrefix...)
	value, ok = stored[string(append(note, name...))]
	return value, ok
}

// Keeper says what keeps an earlier default when the cluster is finalized to version 6.
type Keeper int

const (
	// KeptByNothing is for a new default that rejects and drops nothing.
	KeptByNothing Keeper = iota
	// KeptByTopics means all topics that exist.
	KeptByTopics
	// KeptByTopicsWithKeys means the topics that have idempotency keys, for as long as they do.
	KeptByTopicsWithKeys
	// KeptByShareGroups means all share groups that exist, until they are deleted; see ShareDefaults.
	KeptByShareGroups
)

// EarlierDefault is a default that applies below cluster version 6.
type EarlierDefault struct {
	Name, Value string
	KeptBy      Keeper
	// Change says for an operator what the default of version 6 does.
	Change string
}

// earlierDefaults decides which notes the metadata stores, so all nodes must have the same rows.
var earlierDefaults = []EarlierDefault{
	{"log.retention.hours", "168", KeptByNothing, "records are never deleted for their age, so disks fill"},
	{"offsets.retention.minutes", "10080", KeptByNothing, "committed offsets never expire"},
	{"producer.id.expiration.ms", "86400000", KeptByNothing, "idle producers are remembered for 30 days"},
	{"dedup.keys.max", "100000000", KeptByNothing, "no idempotency key is forgotten within its window"},

	{SequenceReuseSetting, "acknowledge", KeptByTopics, "a batch that reuses sequences for other records is rejected"},

	{KeyConflictSetting, "drop", KeptByTopicsWithKeys, "a conflict is rejected"},
	{KeyHeaderMatchSetting, "exact", KeptByTopicsWithKeys, "the name of the key's header matches in any case"},
	{"dedup.missing", "store", KeptByTopicsWithKeys, "a record without an idempotency key is rejected"},
	{KeyScopeSetting, "partition", KeptByTopicsWithKeys, "an idempotency key holds in all partitions"},
	{KeyWindowSetting, "86400000", KeptByTopicsWithKeys, "an idempotency key in a header is remembered for 30 days"},

	{"group." + ShareDeliveriesSetting, "5", KeptByShareGroups, "the attempts of a share group without a dead-letter topic never end"},
	{ShareBackoffSetting, "0", KeptByShareGroups, "a share group delays each further attempt, by 5 s to 5 minutes"},
	{shareResetSetting, "latest", KeptByShareGroups, "a share group starts at the oldest record"},
	{shareIsolationSetting, "read_uncommitted", KeptByShareGroups, "a share group reads only committed records"},
}

// EarlierDefaults returns the defaults that change when a cluster is finalized to version 6.
func EarlierDefaults() []EarlierDefault { return slices.Clone(earlierDefaults) }

var (
	earlierBrokerNotes = earlierNotes(brokers)
	earlierTopicNotes  = earlierNotes(topics)
)

func earlierNotes(among []Setting) map[string]string {
	notes := map[string]string{}
	for _, d := range earlierDefaults {
		if _, found := find(among, d.Name); found {
			notes[defaultPrefix+d.Name] = d.Value
		}
	}
	return notes
}

// EarlierBrokerDefaults returns the notes with which Values.With and the FromDefault layer give the
// broker settings their defaults below cluster version 6. The result must not be modified.
func EarlierBrokerDefaults() map[string]string { return earlierBrokerNotes }

// WithEarlierDefaults returns a topic's stored settings with the notes for its defaults below
// cluster version 6. The result must not be modified.
func WithEarlierDefaults(stored map[string]string) map[string]string {
	if len(stored) == 0 {
		return earlierTopicNotes
	}
	noted := maps.Clone(stored)
	maps.Copy(noted, earlierTopicNotes)
	return noted
}

// WithoutEarlierDefaults undoes WithEarlierDefaults.
func WithoutEarlierDefaults(stored map[string]string) map[string]string {
	return withoutNotes(stored, func(EarlierDefault) bool { return true })
}

// WithKeptDefaults returns a topic's stored settings with only those earlier defaults that it keeps
// from cluster version 6.
func WithKeptDefaults(stored map[string]string) map[string]string {
	return withoutNotes(stored, func(d EarlierDefault) bool {
		return d.KeptBy == KeptByNothing || d.KeptBy == KeptByTopicsWithKeys && !HasKeys(stored)
	})
}

// HasKeys reports whether a topic's stored settings turn idempotency keys on. The metadata depends on
// the result, so a value of dedup.by counts even if this release does not know it.
func HasKeys(stored map[string]string) bool {
	return stored[KeyBySetting] != "" && stored[KeyBySetting] != keySources[KeyByNone]
}

// withoutNotes returns stored without the notes of some earlier defaults, or nil if nothing is left.
func withoutNotes(stored map[string]string, remove func(EarlierDefault) bool) map[string]string {
	left := maps.Clone(stored)
	for _, d := range earlierDefaults {
		if remove(d) {
			delete(left, defaultPrefix+d.Name)
		}
	}

	if len(left) == 0 {
		return nil
	}
	return left
}

// DefaultNotes returns the notes among stored settings that replace a default. Load omits them. The
// caller owns the result, which is not nil.
func DefaultNotes(stored map[string]string) map[string]string {
	notes := map[string]string{}
	for name, value := range stored {
		if strings.HasPrefix(name, defaultPrefix) {
			notes[name] = value
		}
	}
	return notes
}

// settingSet is a set of the broker settings that have an earlier default.
type settingSet uint32

// settingSets has the set of one for each of those settings, under its own name and under the names
// of the settings that override it.
var settingSets = func() map[string]settingSet {
	sets := map[string]settingSet{}
	for _, s := range slices.Concat(brokers, topics, groups) {
		last := s
		for last.Fallback != "" {
			last, _ = find(brokers, last.Fallback)
		}

		_, ofBroker := find(brokers, last.Name)
		row := slices.IndexFunc(earlierDefaults, func(d EarlierDefault) bool { return d.Name == last.Name })
		if ofBroker && row >= 0 {
			sets[s.Name] = 1 << row
		}
	}
	return sets
}()
