package settings

import (
	"fmt"
	"math"
)

// The items of Values.CleanupPolicy. With neither, a topic keeps all records.
const (
	PolicyCompact = "compact"
	PolicyDelete  = "delete"
)

// NeedsVersion2 reports whether a canonical value needs cluster version 2, because release 0.1.0
// would ignore it. Under any other cleanup policy than delete, it would delete by retention.
func (s Setting) NeedsVersion2(value string) bool {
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

// CheckCompactionLags returns an error if the maximum compaction lag is below the minimum.
func (v Values) CheckCompactionLags() error {
	if v.CompactionMaxLag < v.CompactionMinLag {
		return fmt.Errorf("max.compaction.lag.ms (%d) must be at least min.compaction.lag.ms (%d)",
			v.CompactionMaxLag.Milliseconds(), v.CompactionMinLag.Milliseconds())
	}
	return nil
}

// putCleanerRate stores log.cleaner.io.max.bytes.per.second, which Kafka defines as a double.
func putCleanerRate(v *Values, bits int64) {
	v.CleanerRate = Unthrottled
	if rate := math.Float64frombits(uint64(bits)); rate < 1<<62 {
		v.CleanerRate = max(int64(rate), 1)
	}
}

func putMinDirtyRatio(v *Values, bits int64) { v.MinDirtyRatio = math.Float64frombits(uint64(bits)) }
