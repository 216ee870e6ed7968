package partition

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func oneHourRetention(c *Settings) { c.Retention = time.Hour }

// appendUntimed writes a batch without a timestamp.
func (s *stack) appendUntimed(sequence batch.Sequence) {
	s.t.Helper()
	s.accepted(withTimestamp(batchOf(7, 0, sequence, 1, nil), time.UnixMilli(-1)))
}

// wantLogStartAfter advances the clock, runs a retention check, and checks the log start offset,
// both the one that the partition reaches and the one that its node would allow.
func (s *stack) wantLogStartAfter(d time.Duration, want batch.Offset) {
	s.t.Helper()
	s.clock.Advance(d)
	s.partition.ScheduleMaintenance(raftgroup.TaskRetention)
	s.settle()
	extent, _ := s.partition.Extent()
	limit := max(extent.ExpiredBefore(s.settings, s.clock.Now()), s.partition.Status().LogStart)
	s.maintain(raftgroup.TaskRetention)
	if got := s.partition.Status().LogStart; got != want || limit != want {
		s.t.Fatalf("after %v: log start offset = %d, limit = %d, want %d", d, got, limit, want)
	}
}

func TestSegmentsWithoutTimestampsExpireByAppendTime(t *testing.T) {
	s := openWith(t, memfs.New(), 1, oneHourRetention)
	defer s.close()
	s.appendUntimed(0)
	s.roll()
	s.clock.Advance(2 * time.Minute)
	s.fill(7, 1, 1) // follows a clock entry, which dates the first segment
	s.roll()
	s.clock.Advance(28 * time.Minute)
	s.appendUntimed(2)
	s.wantLogStartAfter(0, 0)
	s.wantLogStartAfter(2*time.Minute, 0) // writes the clock entry that dates the active segment
	s.wantLogStartAfter(30*time.Minute, 0)
	s.wantLogStartAfter(time.Millisecond, 2)
	s.wantLogStartAfter(30*time.Minute-time.Millisecond, 2)
	s.wantLogStartAfter(time.Millisecond, 3)
	before := s.kinds()
	if s.wantLogStartAfter(time.Hour, 3); !slices.Equal(s.kinds(), before) {
		t.Fatalf("entries = %v, want %v: nothing is left to expire", s.kinds(), before)
	}
}

func TestLastBatchSetsTheAppendTime(t *testing.T) {
	s := openWith(t, memfs.New(), 1, oneHourRetention)
	defer s.close()
	s.appendUntimed(0)
	s.wantLogStartAfter(0, 0)
	s.clock.Advance(59 * time.Minute)
	s.appendUntimed(1)
	s.wantLogStartAfter(0, 0)
	s.wantLogStartAfter(time.Hour, 0)
	s.wantLogStartAfter(time.Millisecond, 2)
}

// The age accumulates over restarts, and a wall clock that is years off adds nothing to it.
func TestAppendTimeSurvivesRestartsAndWrongClocks(t *testing.T) {
	const year = 365 * 24 * time.Hour
	fs := memfs.New()
	for boot, skew := range []time.Duration{-10 * year, 10 * year, 0} {
		s := openFiles(t, fs, byte(boot+1))
		oneHourRetention(s.settings)
		s.clock.Advance(skew)
		s = s.opened()
		if boot == 0 {
			s.appendUntimed(0)
		}
		s.wantLogStartAfter(0, 0)
		s.wantLogStartAfter(20*time.Minute, 0)
		if boot == 2 {
			s.wantLogStartAfter(time.Millisecond, 1)
		}
		s.close()
	}
}
