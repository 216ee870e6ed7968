package settings

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"strings"
	"time"
)

// KeyPrefix starts the names of the settings of idempotency keys.
const KeyPrefix = "dedup."

// The topic settings of idempotency keys that other packages refer to.
const (
	KeyBySetting          = "dedup.by"
	KeyConflictSetting    = "dedup.conflict"
	KeyHeaderMatchSetting = "dedup.header.match"
	KeyScopeSetting       = "dedup.scope"
	KeyWindowSetting      = "dedup.window.ms"
	KeyWindowMinSetting   = "dedup.window.min.ms"
	KeyMissingSetting     = "dedup.missing"
	KeysMaxSetting        = "dedup.keys.max"
	keyHeaderSetting      = "dedup.header"
)

// The values of Keys.By.
const (
	KeyByNone = iota
	KeyByHeader
	KeyByKey
	KeyByContent
)

var keySources = []string{KeyByNone: "none", KeyByHeader: "header", KeyByKey: "key", KeyByContent: "content"}

// The values of Keys.Conflict.
const (
	KeyConflictDrop = iota
	KeyConflictReject
	KeyConflictDeadLetter
)

// Values of the settings above.
const (
	DeadLetter = "dead-letter" // of dedup.conflict
	IgnoreCase = "ignore-case" // of dedup.header.match
	TopicScope = "topic"       // of dedup.scope
)

// RecommendedKeys returns the topic configs of --idempotency-keys. With the defaults of cluster
// version 6, a record is then stored once whichever partition it is sent to and however its header is
// capitalized, and none is acknowledged and lost. A topic with earlier defaults also needs
// Keys.MissingProtections.
func RecommendedKeys() map[string]string {
	return map[string]string{KeyBySetting: keySources[KeyByHeader]}
}

// QueueKeys returns the configs with which OnceMQ's own topics, such as those for dead letters, keep
// the IDs in a header.
//
// Their writers repeat an ID only for the same event, but its payload can differ, and nobody could act
// on a rejection. They choose the partition, and must go on while another one is unavailable.
func QueueKeys(header string) map[string]string {
	return map[string]string{
		KeyBySetting:       keySources[KeyByHeader],
		keyHeaderSetting:   header,
		KeyConflictSetting: "drop",
		KeyMissingSetting:  "store",
		KeyScopeSetting:    partitionScope,
		KeyWindowSetting:   dayMillis,
	}
}

// NoKeysMax is Keys.Max of a topic without a limit.
const NoKeysMax = math.MaxInt64

const (
	keyHeaderBytesMax  = 255
	keyWindowMaxMillis = 30 * 24 * 3600 * 1000
	partitionScope     = "partition"
	dayMillis          = "86400000"
)

// sourceDefaults has the defaults that depend on dedup.by. A record key or a payload can repeat for
// good reasons, and a longer window would drop more of those records. A whole payload is too large to
// send to the other partitions.
var sourceDefaults = map[string]map[string]string{
	keySources[KeyByKey]:     {KeyWindowSetting: dayMillis},
	keySources[KeyByContent]: {KeyWindowSetting: dayMillis, KeyScopeSetting: partitionScope},
}

// Keys holds a topic's settings of idempotency keys. No broker setting supplies their defaults:
// nodes may have different config files, and a leader change must not change what is a duplicate.
type Keys struct {
	By            int           // dedup.by
	Header        string        // dedup.header
	IgnoreCase    bool          // dedup.header.match
	TopicScope    bool          // dedup.scope; see AcrossPartitions
	Placement     Placement     // dedup.placement; see TopicPlacement
	RejectMissing bool          // dedup.missing
	Conflict      int           // dedup.conflict
	Window        time.Duration // dedup.window.ms
	WindowMin     time.Duration // dedup.window.min.ms; above Window it counts as Window
	Max           int64         // dedup.keys.max, or NoKeysMax
}

// keySettings are the topic settings behind Keys, sorted by name.
var keySettings = []Setting{
	{KeyBySetting, text, "none", 0, 0, dynamic, "", "Idempotency key of a record. A record whose key is known within dedup.scope is dropped. header: the header named by dedup.header. key: the record key, so later records with that key are dropped. content: record key and value. A compacted topic allows only header.",
		putNumber(func(v *Values) *int { return &v.Keys.By })},
	{KeyConflictSetting, text, "reject", 0, 0, dynamic, "", "What happens to a record with a known idempotency key and another payload. drop: it is acknowledged and not stored. reject: its batch fails with INVALID_RECORD (87). dead-letter: it is written to __dedup_conflicts and then acknowledged.",
		putNumber(func(v *Values) *int { return &v.Keys.Conflict })},
	{keyHeaderSetting, text, "idempotency-key", 0, 0, dynamic, "", "Name of the header with the idempotency key. The last header of this name counts. With any dedup.by, the header also tells a retry from a batch that reuses its sequences.",
		putText},
	{KeyHeaderMatchSetting, text, IgnoreCase, 0, 0, dynamic, "", "How header names are compared with dedup.header. ignore-case: ASCII letters match in either case, and the exact spelling wins if both occur.",
		func(v *Values, n int64) { v.Keys.IgnoreCase = n == 1 }},
	{KeysMaxSetting, long, "-1", -1, 10_000_000_000, dynamic, "", "Maximum number of idempotency keys per partition. The oldest keys are evicted first, even within their window. -1 means no limit, and needs cluster version 6; dedup.memory.bytes still bounds the memory.",
		putKeysMax},
	{KeyMissingSetting, text, "reject", 0, 0, dynamic, "", "What happens to a record whose idempotency key is absent or empty. store: it is stored unchecked. reject: its batch fails with INVALID_RECORD (87).",
		func(v *Values, n int64) { v.Keys.RejectMissing = n == 1 }},
	{PlacementSetting, text, "auto", 0, 0, dynamic, "", "Where the partitions are placed. together: all have the same replicas and preferred leader, so that dedup.scope=topic checks keys within one node. spread: they are spread over the nodes. auto: together if the topic was created with dedup.scope=topic, and no manual assignment spread it; otherwise as for any topic. The next rebalance applies a change, including the automatic one after a node joins. Leaders that a failover has split are gathered only with auto.leader.rebalance.enable, or by oncemq cluster rebalance --wait.",
		func(v *Values, n int64) { v.Keys.Placement = Placement(n) }},
	{KeyScopeSetting, text, TopicScope, 0, 0, dynamic, "", "Where an idempotency key holds. partition: a copy that is sent to another partition is stored. topic: a key holds in all partitions, and no new key is accepted while one of them is unavailable. topic limits keys to 1,024 bytes. With dedup.by=content, partition is the default and the only value.",
		func(v *Values, n int64) { v.Keys.TopicScope = n == 1 }},
	{KeyWindowMinSetting, long, "900000", 0, keyWindowMaxMillis, dynamic, "", "Minimum age of a key that dedup.keys.max may evict. While all keys are younger, new ones get NOT_ENOUGH_REPLICAS (19). It cannot exceed dedup.window.ms.",
		putDuration(func(v *Values) *time.Duration { return &v.Keys.WindowMin }, time.Millisecond)},
	{KeyWindowSetting, long, "2592000000", 60_000, keyWindowMaxMillis, dynamic, "", "Time for which a partition holds an idempotency key, not counting downtime. With dedup.by=key or content, the default is 86400000 (24 hours).",
		putDuration(func(v *Values) *time.Duration { return &v.Keys.Window }, time.Millisecond)},
}

func putKeysMax(v *Values, n int64) {
	v.Keys.Max = n
	if n < 0 {
		v.Keys.Max = NoKeysMax
	}
}

var defaultKeys = func() Keys {
	var v Values
	for _, s := range keySettings {
		mustSet(s, &v)
	}
	return v.Keys
}()

// TopicKeys returns the settings of idempotency keys of a topic with the given overrides.
func TopicKeys(own map[string]string) Keys {
	if len(own) == 0 {
		return defaultKeys
	}
	return Values{Keys: defaultKeys}.apply(keySettings, own).Keys
}

// Source returns By as it is written in dedup.by.
func (k Keys) Source() string { return keySources[k.By] }

// AcrossPartitions reports whether the topic has idempotency keys that hold in all its partitions.
// CheckKeys rejects topic scope with dedup.by=content. The metadata does not interpret settings, so
// if it holds that combination all the same, the keys hold per partition.
func (k Keys) AcrossPartitions() bool {
	return k.TopicScope && (k.By == KeyByHeader || k.By == KeyByKey)
}

// Scope returns the dedup.scope in effect, or "" if the topic has no idempotency keys.
func (k Keys) Scope() string {
	switch {
	case k.By == KeyByNone:
		return ""
	case k.AcrossPartitions():
		return TopicScope
	default:
		return partitionScope
	}
}

// MissingProtections returns the overrides without which a topic with these settings would store a
// copy or lose a conflict. --idempotency-keys adds them where a topic has earlier defaults.
func (k Keys) MissingProtections() map[string]string {
	missing := map[string]string{}
	if k.Conflict == KeyConflictDrop {
		missing[KeyConflictSetting] = DeadLetter
	}
	if !k.IgnoreCase {
		missing[KeyHeaderMatchSetting] = IgnoreCase
	}
	if !k.TopicScope && k.By != KeyByContent {
		missing[KeyScopeSetting] = TopicScope
	}
	return missing
}

// NoteDefaults adds notes to a topic's overrides for those of its defaults, as a broker describes them,
// that this release would not assume. TopicKeys and ForTopic then give a client the effective values.
func NoteDefaults(own, defaults map[string]string) {
	for name, value := range defaults {
		if s, known := find(topics, name); known && value != s.TopicDefault(own) {
			own[defaultPrefix+name] = value
		}
	}
}

// AllDefaultNotes is DefaultNotes with further notes for the defaults that follow from dedup.by.
func AllDefaultNotes(stored map[string]string) map[string]string {
	notes := map[string]string{}
	for name, value := range sourceDefaults[stored[KeyBySetting]] {
		notes[defaultPrefix+name] = value
	}
	maps.Copy(notes, DefaultNotes(stored))
	return notes
}

// EarlierKeyDefaults returns by name the defaults of idempotency keys that a topic with these stored
// settings has from before cluster version 6. It is nil if there are none.
func EarlierKeyDefaults(stored map[string]string) (earlier map[string]string) {
	for _, d := range earlierDefaults {
		if IsKeySetting(d.Name) && stored[defaultPrefix+d.Name] == d.Value {
			if earlier == nil {
				earlier = map[string]string{}
			}
			earlier[d.Name] = d.Value
		}
	}
	return earlier
}

// MissesHeader reports whether only the case of its name keeps a header from being the idempotency
// key.
func (k Keys) MissesHeader(name string) bool {
	return k.By == KeyByHeader && !k.IgnoreCase && name != k.Header && strings.EqualFold(name, k.Header)
}

// ForbidsCompaction reports whether an update of a record could be taken for a duplicate: by key
// always, and by content when a key returns to an earlier value.
func (k Keys) ForbidsCompaction() bool { return k.By == KeyByKey || k.By == KeyByContent }

// CheckKeys returns an error if a topic's settings of idempotency keys conflict with each other or
// with its cleanup policy. v holds the broker settings, and own the topic's overrides.
func (v Values) CheckKeys(own map[string]string) error {
	k := TopicKeys(own)
	if _, set := own[KeyWindowMinSetting]; set && k.WindowMin > k.Window {
		return fmt.Errorf("%s (%d) must be at most %s (%d)",
			KeyWindowMinSetting, k.WindowMin.Milliseconds(), KeyWindowSetting, k.Window.Milliseconds())
	}
	if k.TopicScope && k.By == KeyByContent {
		return fmt.Errorf("%s=%s cannot be combined with %s=content: use %[3]s=header or key, or %[1]s=partition",
			KeyScopeSetting, TopicScope, KeyBySetting)
	}
	if !k.ForbidsCompaction() {
		return nil
	}
	if policy := v.ForTopic(own).CleanupPolicy; policy.Contains(PolicyCompact) {
		source := "cleanup.policy"
		if _, set := own[source]; !set {
			source = "the broker default log.cleanup.policy"
		}
		return fmt.Errorf("%s=%s would drop updates under %s=%s: a compacted topic allows only %[1]s=header",
			KeyBySetting, keySources[k.By], source, policy)
	}
	return nil
}

// IsKeySetting reports whether a setting affects a topic's idempotency keys.
func IsKeySetting(name string) bool {
	return strings.HasPrefix(name, KeyPrefix) && name != PlacementSetting
}

const keyHeaderAllowed = "1 to 255 printable ASCII characters"

func checkKeyHeader(name string) error {
	if name == "" || len(name) > keyHeaderBytesMax || strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' }) {
		return errors.New("must be " + keyHeaderAllowed)
	}
	return nil
}
