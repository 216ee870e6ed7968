package partition

import (
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	minuteMs = int64(60_000)
	wallMs   = 1000 * minuteMs
	never    = 100 * 365 * 24 * time.Hour
)

type (
	offsets  = sections.Compaction
	decision = compactionDecision
)

var targetStays = decision{next: offsets{Target: 100}}

// ruleCase changes the input of compactedInput.
type ruleCase struct {
	name   string
	change func(*compactionInput)
	want   decision
}

// compactedInput has a prefix that ends at offset 100. Two sealed segments and the active one follow.
func compactedInput() compactionInput {
	return compactionInput{
		settings: Compaction{Compact: true, DeleteRetention: time.Hour, MaxLag: never, MinDirtyRatio: 0.5},
		applied:  offsets{Target: 100},
		wall:     wallMs, logTime: 500 * minuteMs,
		segments: []seglog.SegmentInfo{
			{FirstOffset: 100, NextOffset: 200, Bytes: 1000, MaxTimestamp: wallMs - 30*minuteMs},
			{FirstOffset: 200, NextOffset: 300, Bytes: 1000, MaxTimestamp: wallMs - 20*minuteMs},
			{FirstOffset: 300, NextOffset: 350, Bytes: 500, MaxTimestamp: wallMs - 10*minuteMs},
		},
		lastStable: 350, limit: math.MaxInt64,
		oldestDirty: wallMs - 40*minuteMs, oldestActive: wallMs - 15*minuteMs,
		cleanPoint: 100, prefixBytes: 2000,
	}
}

// withMark sets a mark that is some minutes old.
func withMark(in *compactionInput, minutes int64) {
	in.applied = offsets{Floor: 20, Mark: 80, Target: 100, MarkTime: in.logTime - minutes*minuteMs}
}

func checkRules(t *testing.T, cases []ruleCase) {
	t.Helper()
	for _, c := range cases {
		in := compactedInput()
		c.change(&in)
		if got := decideCompaction(in); got != c.want {
			t.Errorf("%s: decision = %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestCompactionRulesForTarget(t *testing.T) {
	checkRules(t, []ruleCase{
		{"at the ratio", func(*compactionInput) {}, targetStays},
		{"above the ratio", func(in *compactionInput) { in.prefixBytes-- }, decision{next: offsets{Target: 300}}},
		{"ratio 1 is never exceeded", func(in *compactionInput) { in.prefixBytes, in.settings.MinDirtyRatio = 0, 1 }, targetStays},
		{"ratio 0 takes any sealed segment", func(in *compactionInput) { in.settings.MinDirtyRatio = 0 }, decision{next: offsets{Target: 300}}},
		{"bytes that wait for a pass are not dirty", func(in *compactionInput) {
			in.applied.Target, in.prefixBytes = 200, 0
		}, decision{next: offsets{Target: 200}}},
		{"a segment that holds the target counts in part", func(in *compactionInput) {
			in.applied.Target, in.cleanPoint, in.prefixBytes = 150, 150, 1600
		}, decision{next: offsets{Target: 150}}},
		{"deleted records are not dirty", func(in *compactionInput) { in.logStart, in.prefixBytes = 300, 0 }, targetStays},
		{"uncommitted segments stay", func(in *compactionInput) { in.lastStable, in.prefixBytes = 299, 0 }, decision{next: offsets{Target: 200}}},
		{"the majority's limit", func(in *compactionInput) { in.limit, in.prefixBytes = 200, 0 }, decision{next: offsets{Target: 200}}},
		{"no majority", func(in *compactionInput) { in.limit, in.prefixBytes = 0, 0 }, targetStays},
		{"a follower waits for a snapshot", func(in *compactionInput) { in.needed = 200 }, decision{next: offsets{Target: 300}}},
		{"a snapshot does not override min lag", func(in *compactionInput) { in.needed, in.settings.MinLag = 200, time.Hour }, targetStays},
		{"policy delete", func(in *compactionInput) {
			in.settings.Compact, in.prefixBytes, in.tombstones, in.settings.MaxLag = false, 0, true, 1
		}, targetStays},

		{"min lag keeps young segments", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes = 30*time.Minute, 0
		}, decision{next: offsets{Target: 200}}},
		{"min lag stops at the first young segment", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes, in.segments[0].MaxTimestamp = time.Minute, 0, wallMs
		}, targetStays},
		{"young segments do not count toward the ratio", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes = 30*time.Minute, 1500
		}, targetStays},
		{"min lag keeps a segment of unknown age", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes, in.segments[0].MaxTimestamp = 1, 0, -1
		}, targetStays},
		{"without min lag future timestamps are cleanable", func(in *compactionInput) {
			in.prefixBytes, in.segments[0].MaxTimestamp = 0, wallMs+minuteMs
		}, decision{next: offsets{Target: 300}}},

		{"before max lag", func(in *compactionInput) { in.settings.MaxLag = 41 * time.Minute }, targetStays},
		{"max lag overrides the ratio", func(in *compactionInput) { in.settings.MaxLag = 40 * time.Minute }, decision{next: offsets{Target: 300}}},
		{"max lag behind a future timestamp", func(in *compactionInput) {
			in.settings.MaxLag, in.oldestDirty, in.segments[0].MaxTimestamp = 20*time.Minute, wallMs+minuteMs, wallMs+minuteMs
		}, decision{next: offsets{Target: 300}}},
		{"max lag rolls the active segment", func(in *compactionInput) {
			in.settings.MaxLag = 15 * time.Minute
		}, decision{next: offsets{Target: 300}, roll: true}},
		{"max lag rolls no segment without records", func(in *compactionInput) {
			in.settings.MaxLag, in.segments[2].NextOffset, in.oldestActive = time.Minute, 300, -1
		}, decision{next: offsets{Target: 300}}},
	})
}

func TestCompactionRulesForMarkAndFloor(t *testing.T) {
	checkRules(t, []ruleCase{
		{"tombstones set the mark", func(in *compactionInput) { in.tombstones = true }, decision{next: offsets{Mark: 100, Target: 100}, newMark: true}},
		{"the mark follows the clean point, not the target", func(in *compactionInput) {
			in.tombstones, in.prefixBytes = true, 0
		}, decision{next: offsets{Mark: 100, Target: 300}, newMark: true}},
		{"the last record is an expired tombstone", func(in *compactionInput) {
			in.tombstones, in.applied = true, offsets{Floor: 100, Mark: 100, Target: 100}
		}, decision{next: offsets{Floor: 100, Mark: 100, Target: 100}}},
		{"the prefix is ahead of the target", func(in *compactionInput) {
			in.tombstones, in.applied.Target = true, 50
		}, decision{next: offsets{Mark: 100, Target: 100}, newMark: true}},
		{"a waiting mark stays and needs the clock", func(in *compactionInput) {
			withMark(in, 59)
			in.tombstones = true
		}, decision{next: offsets{Floor: 20, Mark: 80, Target: 100, MarkTime: 441 * minuteMs}, clockInterval: 10 * time.Minute}},
		{"a short retention needs the clock sooner", func(in *compactionInput) {
			withMark(in, 0)
			in.settings.DeleteRetention = time.Minute
		}, decision{next: offsets{Floor: 20, Mark: 80, Target: 100, MarkTime: 500 * minuteMs}, clockInterval: 15 * time.Second}},
		{"the floor rises after the retention", func(in *compactionInput) { withMark(in, 60) }, decision{next: offsets{Floor: 80, Mark: 80, Target: 100}}},
		{"the floor waits for stale replicas", func(in *compactionInput) {
			withMark(in, 60)
			in.staleness = time.Minute
		}, decision{next: offsets{Floor: 20, Mark: 80, Target: 100, MarkTime: 440 * minuteMs}, clockInterval: 10 * time.Minute}},
		{"stale replicas at most double the retention", func(in *compactionInput) {
			withMark(in, 2)
			in.settings.DeleteRetention, in.staleness = time.Minute, time.Hour
		}, decision{next: offsets{Floor: 80, Mark: 80, Target: 100}}},
		{"the longest retention does not overflow", func(in *compactionInput) {
			withMark(in, 400)
			in.settings.DeleteRetention, in.staleness = math.MaxInt64, time.Minute
		}, decision{next: offsets{Floor: 20, Mark: 80, Target: 100, MarkTime: 100 * minuteMs}, clockInterval: 10 * time.Minute}},
		{"the floor stays under policy delete", func(in *compactionInput) {
			withMark(in, 400)
			in.settings.Compact = false
		}, decision{next: offsets{Floor: 20, Mark: 80, Target: 100, MarkTime: 100 * minuteMs}}},

		{"a slow leader lowers the mark", func(in *compactionInput) {
			withMark(in, 1)
			in.cleanPoint = 50
		}, decision{next: offsets{Floor: 20, Mark: 50, Target: 100, MarkTime: 499 * minuteMs}, clockInterval: 10 * time.Minute}},
		{"the floor rises only to the lowered mark", func(in *compactionInput) {
			withMark(in, 60)
			in.cleanPoint = 50
		}, decision{next: offsets{Floor: 50, Mark: 50, Target: 100}}},
		{"the mark stays at the floor or above", func(in *compactionInput) {
			withMark(in, 60)
			in.cleanPoint, in.tombstones = 10, true
		}, decision{next: offsets{Floor: 20, Mark: 20, Target: 100}}},
		{"the mark is lowered under policy delete", func(in *compactionInput) {
			withMark(in, 1)
			in.cleanPoint, in.settings.Compact = 0, false
		}, decision{next: offsets{Floor: 20, Mark: 20, Target: 100}}},
		{"deleted records need no cleaning", func(in *compactionInput) {
			withMark(in, 60)
			in.cleanPoint, in.logStart = 0, 90
		}, decision{next: offsets{Floor: 80, Mark: 80, Target: 100}}},
	})
}
