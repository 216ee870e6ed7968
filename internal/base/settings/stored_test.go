package settings

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// releasedRanges is a frozen copy of the ranges that release 0.1.0 applies from the metadata, by
// broker setting. It ignores other values, and 0 where the range starts at -1.
var releasedRanges = map[string][2]int64{
	"log.message.timestamp.after.max.ms":  {0, math.MaxInt64},
	"log.message.timestamp.before.max.ms": {0, math.MaxInt64},
	"log.retention.bytes":                 {-1, math.MaxInt64},
	"log.retention.ms":                    {-1, 3153600000000},
	"log.roll.ms":                         {1, 3153600000000},
	"log.segment.bytes":                   {65536, math.MaxInt32},
	"message.max.bytes":                   {1024, 67108864},
	"min.insync.replicas":                 {1, 32767},
	"producer.id.eviction.min.age.ms":     {0, 3153600000000},
	"producer.id.expiration.ms":           {1, 3153600000000},
	"producer.id.max.per.partition":       {1, 5000000},
}

// ignoredSafely are the settings that release 0.1.0 ignores without harm: it stores batches as
// received, and moves no replicas. LogAppendTime, idempotency keys, transactions, the rejection of
// reused sequences and any cleanup policy but delete are rejected while that release may run.
var ignoredSafely = []string{
	"compression.gzip.level", "compression.lz4.level", "compression.type", "compression.zstd.level",
	"follower.replication.throttled.rate", "leader.replication.throttled.rate", "replica.catchup.rate",
	FollowerThrottledReplicas, LeaderThrottledReplicas, "log.message.timestamp.type", "log.cleanup.policy",
	TransactionsSetting, SequenceReuseSetting, PlacementSetting,
}

// Release 0.1.0 applies the stored form of every valid value, and retains no less than was asked
// for. This build reads the exact value back.
func TestStoredValuesAreSafeForFirstRelease(t *testing.T) {
	check := func(s Setting, brokerName string) {
		if !s.Effective() || !s.Dynamic || s.MinVersion("other") == 4 || s.MinVersion(s.Default) > 1 || slices.Contains(ignoredSafely, brokerName) || strings.HasPrefix(brokerName, "log.cleaner.") || IsKeySetting(s.Name) {
			return
		}
		limits, known := releasedRanges[brokerName]
		if !known {
			t.Fatalf("%s: release 0.1.0 ignores this setting", s.Name)
		}
		for _, n := range []int64{s.Min, -2, -1, 0, 1, limits[0] - 1, limits[0], limits[1], limits[1] + 1, s.Max} {
			value, stored := fmt.Sprint(n), map[string]string{}
			if s.Validate(value) != nil {
				continue
			}
			Store(stored, s.Name, value)
			seen, err := ParseInt(stored[s.Name], limits[0], limits[1])
			if err != nil || seen == 0 && limits[0] == -1 {
				t.Errorf("%s=%d is stored as %v, which release 0.1.0 ignores", s.Name, n, stored)
			}
			if retention := limits[0] == -1; retention && seen != -1 && (n < 0 || seen < n) {
				t.Errorf("%s=%d is stored as %v, which retains less", s.Name, n, stored)
			}
			if got := Load(stored); !maps.Equal(got, map[string]string{s.Name: value}) {
				t.Errorf("%s=%d is loaded as %v", s.Name, n, got)
			}
		}
	}
	for _, s := range brokers {
		check(s, s.Name)
	}
	for _, s := range topics {
		check(s, cmp.Or(s.Fallback, s.Name))
	}
}

// What release 0.1.0 sets or removes wins over the exact value that it leaves behind.
func TestChangeByFirstReleaseOverridesExactValue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		stored := map[string]string{}
		Store(stored, "retention.ms", strconv.FormatInt(rapid.SampledFrom([]int64{0, math.MaxInt64}).Draw(t, "exact"), 10))
		later := rapid.Int64Range(2, maxDurationMillis).Draw(t, "later")
		stored["retention.ms"] = strconv.FormatInt(later, 10)
		if got := Defaults().ForTopic(stored).Retention; got != time.Duration(later)*time.Millisecond {
			t.Fatalf("%v: retention = %v", stored, got)
		}
		delete(stored, "retention.ms")
		if got := Defaults().ForTopic(stored); got != Defaults() || len(Load(stored)) != 0 {
			t.Fatalf("%v: retention = %v, want the default", stored, got.Retention)
		}
	})
}

func TestExtremeValuesHaveTheirEffect(t *testing.T) {
	const century = maxDurationMillis * time.Millisecond
	for given, want := range map[string]func(*Values){
		"log.retention.ms=9223372036854775807":         func(v *Values) { v.Retention = -1 },
		"log.retention.ms=3153600000000":               func(v *Values) { v.Retention = century },
		"log.retention.ms=-9223372036854775808":        func(v *Values) { v.Retention = -1 },
		"log.retention.hours=2147483647":               func(v *Values) { v.Retention = -1 },
		"log.retention.hours=-2147483648":              func(v *Values) { v.Retention = -1 },
		"log.retention.minutes=2147483647":             func(v *Values) { v.Retention = -1 },
		"log.retention.bytes=0":                        func(v *Values) { v.RetentionBytes = 0 },
		"log.roll.ms=9223372036854775807":              func(v *Values) { v.SegmentAge = century },
		"log.roll.hours=2147483647":                    func(v *Values) { v.SegmentAge = century },
		"offsets.retention.minutes=2147483647":         func(v *Values) { v.OffsetsRetention = century },
		"connections.max.idle.ms=9223372036854775807":  func(v *Values) { v.ConnectionIdleMax = century },
		"connections.max.idle.ms=-9223372036854775808": func(v *Values) { v.ConnectionIdleMax = -1 },
		"message.max.bytes=0":                          func(v *Values) { v.MessageBytes = 0 },
		"message.max.bytes=2147483647":                 func(v *Values) { v.MessageBytes = 64 << 20 },
		"queued.max.request.bytes=0":                   func(v *Values) { v.QueuedRequestBytes = -1 },
		"group.initial.rebalance.delay.ms=-5":          func(v *Values) { v.GroupInitialDelay = 0 },
		"log.flush.interval.messages=1":                func(*Values) {},
	} {
		expected := Defaults()
		want(&expected)
		if got, err := parseValues([]string{given}); err != nil || effect(got) != expected {
			t.Errorf("%s: parseValues() = %+v, %v,\nwant %+v", given, got, err, expected)
		}
	}
}

func TestUnlimitedBrokerRetentionIsDescribedAsMinusOne(t *testing.T) {
	s, _ := Topic("retention.ms")
	for _, name := range []string{"log.retention.hours", "log.retention.ms"} {
		if got := (Layers{FromStatic: {name: "-5"}}).ResolveTopic(s, nil)[0].TextFor(s); got != "-1" {
			t.Errorf("%s=-5: retention.ms = %s, want -1", name, got)
		}
	}
}
