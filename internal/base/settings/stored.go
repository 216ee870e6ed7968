package settings

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Release 0.1.0 has narrower ranges, and ignores a stored value outside them. After a rollback it
// would apply its default of 7 days to a topic with retention.ms=2^63-1. So the metadata stores the
// closest value that it accepts, the stand-in, under the setting's name: here retention.ms=-1. The
// value as it was set goes under exactPrefix plus the name, which that release does not read.
const exactPrefix = "exact:"

// standIns holds the stand-in function of each dynamic setting whose range is wider than in 0.1.0.
var standIns = map[string]func(int64) int64{
	"log.retention.bytes": retentionStandIn(math.MaxInt64),
	"retention.bytes":     retentionStandIn(math.MaxInt64),
	"log.retention.ms":    retentionStandIn(maxDurationMillis),
	"retention.ms":        retentionStandIn(maxDurationMillis),
	"log.roll.ms":         closestIn(1, maxDurationMillis),
	"segment.ms":          closestIn(1, maxDurationMillis),
	"message.max.bytes":   closestIn(1024, 64<<20),
	"max.message.bytes":   closestIn(1024, 64<<20),
	"min.insync.replicas": closestIn(1, math.MaxInt16),
}

func closestIn(low, high int64) func(int64) int64 {
	return func(n int64) int64 { return min(max(n, low), high) }
}

// retentionStandIn never retains less than was set: beyond high it is unlimited.
func retentionStandIn(high int64) func(int64) int64 {
	return func(n int64) int64 {
		if n < 0 || n > high {
			return -1
		}
		return max(n, 1)
	}
}

// standIn returns what the metadata stores under name for a canonical value.
func standIn(name, value string) string {
	closest, widened := standIns[name]
	if !widened {
		return value
	}
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil {
		return value
	}
	return strconv.FormatInt(closest(n), 10)
}

// Store adds a canonical value to stored, a map for the cluster metadata, under some of
// StoredNames(name). A change must remove the other names.
func Store(stored map[string]string, name, value string) {
	delete(stored, exactPrefix+name)
	stored[name] = standIn(name, value)
	if stored[name] != value {
		stored[exactPrefix+name] = value
	}
}

// StoredNames returns the names under which the metadata may store a setting.
func StoredNames(name string) []string {
	if _, widened := standIns[name]; widened {
		return []string{name, exactPrefix + name}
	}
	return []string{name}
}

// loadValue returns a stored setting as it was set. Release 0.1.0 leaves the exact value behind
// when it changes or removes the setting, so the exact value counts only while its stand-in is
// stored.
func loadValue(stored map[string]string, name string) (value string, isSet bool) {
	value, isSet = stored[name]
	if !isSet {
		return "", false
	}
	if exact, ok := stored[exactPrefix+name]; ok && standIn(name, exact) == value {
		return exact, true
	}
	return value, true
}

// Load returns stored settings as they were set, without the names that have a colon, which are no
// settings. Values.With, Values.ForTopic and Layers take the stored form directly.
func Load(stored map[string]string) map[string]string {
	set := make(map[string]string, len(stored))
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if !strings.Contains(name, ":") {
			set[name], _ = loadValue(stored, name)
		}
	}
	return set
}

// MinVersion returns the cluster version from which the metadata may store a canonical value. Older
// releases would ignore it.
func (s Setting) MinVersion(value string) int {
	switch {
	case s.Name == KeysMaxSetting && value == s.Default, s.Name == ShareDeliveriesSetting && value == "-1":
		return 6
	case s.KnownSince() == 5:
		return 5
	case s.needsVersion4(value):
		return 4
	case s.needsVersion3(value):
		return 3
	case s.needsVersion2(value):
		return 2
	}
	return 1
}

// KnownSince returns the cluster version from which every node accepts the name of a topic or group
// setting.
func (s Setting) KnownSince() int {
	switch s.Name {
	case ShareBackoffSetting, ShareBackoffMaxSetting, ShareFetchRecordsSetting:
		return 5
	case SequenceReuseSetting, PlacementSetting:
		return 4
	case KeyScopeSetting, KeyHeaderMatchSetting:
		return 3
	}

	if isShareGroupSetting(s.Name) {
		return 4
	}
	return 1
}

// needsVersion4 reports whether release 0.3.0 would ignore a canonical value.
func (s Setting) needsVersion4(value string) bool {
	switch {
	case isShareGroupSetting(s.Name):
		return true
	case s.Name == SequenceReuseSetting:
		return value != s.TopicDefault(earlierBrokerNotes)
	case s.KnownSince() == 4, s.Name == DeadLetterQueueSetting, s.Name == deadLetterPrefixSetting:
		return value != s.Default
	default:
		return false
	}
}

// needsVersion3 reports whether release 0.2.0 would ignore a canonical value. It also ignores the
// defaults of the settings that it lacks, but behaves as they say.
func (s Setting) needsVersion3(value string) bool {
	switch {
	case s.KnownSince() == 3, s.Name == TransactionsSetting:
		return value != s.TopicDefault(earlierTopicNotes)
	case s.Name == KeyConflictSetting:
		return value == DeadLetter
	default:
		return IsConnectionLimit(s.Name)
	}
}

// needsVersion2 reports whether release 0.1.0 would ignore a canonical value. Under any other cleanup
// policy than delete, it would delete by retention.
func (s Setting) needsVersion2(value string) bool {
	switch s.Name {
	case "cleanup.policy", "log.cleanup.policy":
		return value != PolicyDelete
	case KeyBySetting:
		return value != s.Default
	case keyHeaderSetting: // any text
		return false
	default:
		return value == LogAppendTime
	}
}
