package partition

import (
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

func TestCompactionRules(t *testing.T) {
	const (
		minute = int64(60_000)
		wall   = 1000 * minute
		never  = 100 * 365 * 24 * time.Hour
	)
	type state = raftlog.Compaction
	type decision = compactionDecision
	// The prefix ends at offset 100. Two sealed segments and the active one follow.
	base := func() compactionInput {
		return compactionInput{
			settings: Compaction{Compact: true, DeleteRetention: time.Hour, MaxLag: never, MinDirtyRatio: 0.5},
			applied:  state{Target: 100},
			wall:     wall, logTime: 500 * minute,
			segments: []seglog.SegmentInfo{
				{FirstOffset: 100, NextOffset: 200, Bytes: 1000, MaxTimestamp: wall - 30*minute},
				{FirstOffset: 200, NextOffset: 300, Bytes: 1000, MaxTimestamp: wall - 20*minute},
				{FirstOffset: 300, NextOffset: 350, Bytes: 500, MaxTimestamp: wall - 10*minute},
			},
			highWatermark: 350, limit: math.MaxInt64,
			oldestDirty: wall - 40*minute, oldestActive: wall - 15*minute,
			cleanPoint: 100, prefixBytes: 2000,
		}
	}
	waiting := func(in *compactionInput, minutes int64) {
		in.applied = state{Floor: 20, Mark: 80, Target: 100, MarkTime: in.logTime - minutes*minute}
	}
	unchanged := decision{next: state{Target: 100}}
	for _, c := range []struct {
		name   string
		change func(*compactionInput)
		want   decision
	}{
		{"at the ratio", func(*compactionInput) {}, unchanged},
		{"above the ratio", func(in *compactionInput) { in.prefixBytes-- }, decision{next: state{Target: 300}}},
		{"ratio 1 is never exceeded", func(in *compactionInput) { in.prefixBytes, in.settings.MinDirtyRatio = 0, 1 }, unchanged},
		{"ratio 0 takes any sealed segment", func(in *compactionInput) { in.settings.MinDirtyRatio = 0 }, decision{next: state{Target: 300}}},
		{"bytes that wait for a pass are not dirty", func(in *compactionInput) {
			in.applied.Target, in.prefixBytes = 200, 0
		}, decision{next: state{Target: 200}}},
		{"a segment that holds the target counts in part", func(in *compactionInput) {
			in.applied.Target, in.cleanPoint, in.prefixBytes = 150, 150, 1600
		}, decision{next: state{Target: 150}}},
		{"deleted records are not dirty", func(in *compactionInput) { in.logStart, in.prefixBytes = 300, 0 }, unchanged},
		{"uncommitted segments stay", func(in *compactionInput) { in.highWatermark, in.prefixBytes = 299, 0 }, decision{next: state{Target: 200}}},
		{"the majority's limit", func(in *compactionInput) { in.limit, in.prefixBytes = 200, 0 }, decision{next: state{Target: 200}}},
		{"no majority", func(in *compactionInput) { in.limit, in.prefixBytes = 0, 0 }, unchanged},
		{"a follower waits for a snapshot", func(in *compactionInput) { in.needed = 200 }, decision{next: state{Target: 300}}},
		{"a snapshot does not override min lag", func(in *compactionInput) { in.needed, in.settings.MinLag = 200, time.Hour }, unchanged},
		{"policy delete", func(in *compactionInput) {
			in.settings.Compact, in.prefixBytes, in.tombstones, in.settings.MaxLag = false, 0, true, 1
		}, unchanged},

		{"min lag keeps young segments", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes = 30*time.Minute, 0
		}, decision{next: state{Target: 200}}},
		{"min lag stops at the first young segment", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes, in.segments[0].MaxTimestamp = time.Minute, 0, wall
		}, unchanged},
		{"young segments do not count toward the ratio", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes = 30*time.Minute, 1500
		}, unchanged},
		{"min lag keeps a segment of unknown age", func(in *compactionInput) {
			in.settings.MinLag, in.prefixBytes, in.segments[0].MaxTimestamp = 1, 0, -1
		}, unchanged},
		{"without min lag future timestamps are cleanable", func(in *compactionInput) {
			in.prefixBytes, in.segments[0].MaxTimestamp = 0, wall+minute
		}, decision{next: state{Target: 300}}},

		{"before max lag", func(in *compactionInput) { in.settings.MaxLag = 41 * time.Minute }, unchanged},
		{"max lag overrides the ratio", func(in *compactionInput) { in.settings.MaxLag = 40 * time.Minute }, decision{next: state{Target: 300}}},
		{"max lag behind a future timestamp", func(in *compactionInput) {
			in.settings.MaxLag, in.oldestDirty, in.segments[0].MaxTimestamp = 20*time.Minute, wall+minute, wall+minute
		}, decision{next: state{Target: 300}}},
		{"max lag rolls the active segment", func(in *compactionInput) {
			in.settings.MaxLag = 15 * time.Minute
		}, decision{next: state{Target: 300}, roll: true}},
		{"max lag rolls no segment without records", func(in *compactionInput) {
			in.settings.MaxLag, in.segments[2].NextOffset, in.oldestActive = time.Minute, 300, -1
		}, decision{next: state{Target: 300}}},

		{"tombstones set the mark", func(in *compactionInput) { in.tombstones = true }, decision{next: state{Mark: 100, Target: 100}, newMark: true}},
		{"the mark follows the clean point, not the target", func(in *compactionInput) {
			in.tombstones, in.prefixBytes = true, 0
		}, decision{next: state{Mark: 100, Target: 300}, newMark: true}},
		{"the last record is an expired tombstone", func(in *compactionInput) {
			in.tombstones, in.applied = true, state{Floor: 100, Mark: 100, Target: 100}
		}, decision{next: state{Floor: 100, Mark: 100, Target: 100}}},
		{"the prefix is ahead of the target", func(in *compactionInput) {
			in.tombstones, in.applied.Target = true, 50
		}, decision{next: state{Mark: 100, Target: 100}, newMark: true}},
		{"a waiting mark stays and needs the clock", func(in *compactionInput) {
			waiting(in, 59)
			in.tombstones = true
		}, decision{next: state{Floor: 20, Mark: 80, Target: 100, MarkTime: 441 * minute}, clockInterval: 10 * time.Minute}},
		{"a short retention needs the clock sooner", func(in *compactionInput) {
			waiting(in, 0)
			in.settings.DeleteRetention = time.Minute
		}, decision{next: state{Floor: 20, Mark: 80, Target: 100, MarkTime: 500 * minute}, clockInterval: 15 * time.Second}},
		{"the floor rises after the retention", func(in *compactionInput) { waiting(in, 60) }, decision{next: state{Floor: 80, Mark: 80, Target: 100}}},
		{"the floor waits for stale replicas", func(in *compactionInput) {
			waiting(in, 60)
			in.staleness = time.Minute
		}, decision{next: state{Floor: 20, Mark: 80, Target: 100, MarkTime: 440 * minute}, clockInterval: 10 * time.Minute}},
		{"stale replicas at most double the retention", func(in *compactionInput) {
			waiting(in, 2)
			in.settings.DeleteRetention, in.staleness = time.Minute, time.Hour
		}, decision{next: state{Floor: 80, Mark: 80, Target: 100}}},
		{"the longest retention does not overflow", func(in *compactionInput) {
			waiting(in, 400)
			in.settings.DeleteRetention, in.staleness = math.MaxInt64, time.Minute
		}, decision{next: state{Floor: 20, Mark: 80, Target: 100, MarkTime: 100 * minute}, clockInterval: 10 * time.Minute}},
		{"the floor stays under policy delete", func(in *compactionInput) {
			waiting(in, 400)
			in.settings.Compact = false
		}, decision{next: state{Floor: 20, Mark: 80, Target: 100, MarkTime: 100 * minute}}},

		{"a slow leader lowers the mark", func(in *compactionInput) {
			waiting(in, 1)
			in.cleanPoint = 50
		}, decision{next: state{Floor: 20, Mark: 50, Target: 100, MarkTime: 499 * minute}, clockInterval: 10 * time.Minute}},
		{"the floor rises only to the lowered mark", func(in *compactionInput) {
			waiting(in, 60)
			in.cleanPoint = 50
		}, decision{next: state{Floor: 50, Mark: 50, Target: 100}}},
		{"the mark stays at the floor or above", func(in *compactionInput) {
			waiting(in, 60)
			in.cleanPoint, in.tombstones = 10, true
		}, decision{next: state{Floor: 20, Mark: 20, Target: 100}}},
		{"the mark is lowered under policy delete", func(in *compactionInput) {
			waiting(in, 1)
			in.cleanPoint, in.settings.Compact = 0, false
		}, decision{next: state{Floor: 20, Mark: 20, Target: 100}}},
		{"deleted records need no cleaning", func(in *compactionInput) {
			waiting(in, 60)
			in.cleanPoint, in.logStart = 0, 90
		}, decision{next: state{Floor: 80, Mark: 80, Target: 100}}},
	} {
		in := base()
		c.change(&in)
		if got := decideCompaction(in); got != c.want {
			t.Errorf("%s: decision = %+v, want %+v", c.name, got, c.want)
		}
	}
}
