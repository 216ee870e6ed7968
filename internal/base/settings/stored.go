package settings

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Old metadata may store a value outside a setting's original range in two parts. The closest value in
// that range, the stand-in, is under the setting's name, and the value as it was set is under
// exactPrefix plus the name. For retention.ms=2^63-1 the stand-in is -1. New values have one part.
const exactPrefix = "exact:"

// standIns holds the stand-in function of each dynamic setting whose range was widened.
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

// standIn returns the stand-in for a canonical value.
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

// StoredNames returns the names under which the metadata may store a setting. The first is its
// own. A change must remove all that it does not set.
func StoredNames(name string) []string {
	if _, widened := standIns[name]; widened {
		return []string{name, exactPrefix + name}
	}
	return []string{name}
}

// loadValue returns a stored setting as it was set. The exact value may have outlasted a change of
// the setting, so it counts only while its stand-in is stored.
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

// NeedsVersion6 reports whether the metadata may store a canonical value only from that cluster
// version on. A node without it would ignore the value.
func (s Setting) NeedsVersion6(value string) bool {
	switch s.Name {
	case KeysMaxSetting:
		return value == s.Default
	case ShareDeliveriesSetting:
		return value == "-1"
	}
	return s.Name == ShareOrderSetting || s.Name == SharePausedSetting || s.Name == RetryTopicsSetting
}
