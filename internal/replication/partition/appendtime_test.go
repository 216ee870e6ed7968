package partition

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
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
	s.wantLogStartAfter(0, 0)
	s.clock.Advance(28 * time.Minute)
	s.appendUntimed(2)
	s.wantLogStartAfter(0, 0)
	s.wantLogStartAfter(2*time.Minute, 0)
	s.wantLogStartAfter(30*time.Minute, 0)
	s.wantLogStartAfter(time.Millisecond, 2)
	s.wantLogStartAfter(28*time.Minute-time.Millisecond, 2)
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

// lastWeek is older than any retention in these tests.
func (s *stack) lastWeek() time.Time { return s.clock.Now().Add(-8 * 24 * time.Hour) }

func (s *stack) putBackdated(records string) {
	s.t.Helper()
	must(s.t, s.produce(keyed(-1, 0, s.lastWeek(), records)).Err)
}

// restartAfter restarts the replica after a downtime.
func (s *stack) restartAfter(downtime time.Duration, boot byte, change func(*Settings)) *stack {
	s.t.Helper()
	at := s.clock.Now().Add(downtime)
	s.close()

	restarted := openFiles(s.t, s.fs, boot)
	change(restarted.settings)
	restarted.host.version5.Store(s.host.version5.Load())
	restarted.clock.Advance(at.Sub(restarted.clock.Now()))
	return restarted.opened()
}

func TestBackdatedRecordAgesFromItsAppend(t *testing.T) {
	for _, version5 := range []bool{false, true} {
		s := openWith(t, memfs.New(), 1, oneHourRetention)
		s.host.version5.Store(version5)
		s.putBackdated("a=1")
		s.roll()
		s.wantLogStartAfter(0, 0)

		s.clock.Advance(30 * time.Minute)
		s.putBackdated("b=1")
		s.wantLogStartAfter(0, 0)
		s.wantLogStartAfter(30*time.Minute, 0)
		if n := countKind(s.kinds(), seglog.KindAppendTime); (n == 0) != version5 {
			t.Errorf("version 5 = %t: %d append time entries", version5, n)
		}

		s.wantLogStartAfter(time.Millisecond, 1)
		s.wantLogStartAfter(30*time.Minute-time.Millisecond, 1)
		s.wantLogStartAfter(time.Millisecond, 2)
		s.close()
	}
}

func TestPostdatedRecordAgesFromItsTimestamp(t *testing.T) {
	s := openWith(t, memfs.New(), 1, oneHourRetention)
	defer s.close()
	must(t, s.produce(keyed(-1, 0, s.clock.Now().Add(time.Hour), "a=1")).Err)
	s.wantLogStartAfter(0, 0)
	s.wantLogStartAfter(2*time.Hour, 0)
	s.wantLogStartAfter(time.Millisecond, 1)
}

// The retention is set only after the restart, so the time must have been recorded without one.
func TestRecordedAppendTimeCountsDowntime(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	s.putBackdated("a=1")
	s.clock.Advance(5 * time.Minute)
	s.maintain(raftgroup.TaskRetention)

	before := s.kinds()
	if s.maintain(raftgroup.TaskRetention); !slices.Equal(s.kinds(), before) {
		t.Errorf("entries of an idle partition = %v, want %v", s.kinds(), before)
	}

	s = s.restartAfter(50*time.Minute, 2, oneHourRetention)
	defer s.close()
	s.wantLogStartAfter(5*time.Minute, 0)
	s.wantLogStartAfter(time.Millisecond, 1)
}

// A log of cluster version 5 has only clock entries. Its records neither expire early after the
// upgrade, nor start again at age 0.
func TestUpgradedLogKeepsItsAges(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	s.host.version5.Store(true)
	s.putBackdated("a=1")
	s.roll()
	for _, d := range []time.Duration{time.Minute, 40 * time.Minute} {
		s.clock.Advance(d)
		s.putBackdated("b=1")
	}

	s = s.restartAfter(0, 2, oneHourRetention)
	defer s.close()
	s.host.version5.Store(false)
	s.wantLogStartAfter(0, 0)
	s.wantLogStartAfter(20*time.Minute, 0)
	s.wantLogStartAfter(time.Millisecond, 1)
	s.wantLogStartAfter(40*time.Minute-time.Millisecond, 1)
	s.wantLogStartAfter(time.Millisecond, 3)
}

func TestBackdatedRecordAgesAcrossRestartsAtVersion5(t *testing.T) {
	s := openWith(t, memfs.New(), 1, oneHourRetention)
	s.host.version5.Store(true)
	s.putBackdated("a=1")
	for boot := range byte(3) {
		s.wantLogStartAfter(0, 0)
		s.wantLogStartAfter(20*time.Minute, 0)
		s = s.restartAfter(0, boot+2, oneHourRetention)
	}
	defer s.close()
	s.wantLogStartAfter(time.Millisecond, 1)
}

// Compaction merges the records into one file, and removes the entries that dated them.
func TestCompactedRecordsKeepTheirAppendTimes(t *testing.T) {
	both := func(s *Settings) {
		compacted(s)
		s.Compaction.NoDelete, s.Retention = false, time.Hour
	}
	s := openWith(t, memfs.New(), 1, both)
	for _, records := range []string{"a=1", "b=1"} {
		s.putBackdated(records)
		s.wantLogStartAfter(0, 0)
		s.compact()
		s.wantLogStartAfter(20*time.Minute, 0)
	}
	if files, kinds := s.files(".prefix"), s.kinds(); len(files) != 1 || slices.Contains(kinds, seglog.KindAppendTime) {
		t.Fatalf("files %v and entries %v, want one file and no append time entry", files, kinds)
	}

	s = s.restartAfter(0, 2, both)
	defer s.close()
	s.wantLogStartAfter(20*time.Minute, 0)
	s.wantLogStartAfter(time.Millisecond, 1)
	s.wantLogStartAfter(20*time.Minute-time.Millisecond, 1)
	s.wantLogStartAfter(time.Millisecond, 2)
}

func TestMinCompactionLagCountsFromTheAppend(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(s *Settings) { compacted(s); s.Compaction.MinLag = time.Hour })
	defer s.close()
	s.putBackdated("a=1")
	s.putBackdated("a=2")

	s.clock.Advance(time.Hour - time.Millisecond)
	s.compact()
	wantRecords(t, s.partition, "0:a=1 1:a=2")

	s.clock.Advance(time.Millisecond)
	s.compact()
	wantRecords(t, s.partition, "1:a=2")
}

// The target is set while the lag is 0, and the pass comes after the lag is raised.
func TestRaisedCompactionLagKeepsRecordsWithOldTimestamps(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer s.close()
	s.putBackdated("a=1")
	s.putBackdated("a=2")
	s.roll()
	if target := s.decide().Target; target != 2 {
		t.Fatalf("target = %d, want 2", target)
	}
	s.maintain(raftgroup.TaskRetention) // records the append time

	s.reconfigure(func(s *Settings) { s.Compaction.MinLag = time.Hour })
	s.clock.Advance(time.Hour - time.Millisecond)
	s.putBackdated("b=1") // a later batch must not keep the earlier ones
	if _, err := s.partition.Clean(t.Context(), passOptions(nil)); !errors.Is(err, ErrPostponed) {
		t.Fatalf("pass within the lag: error = %v, want ErrPostponed", err)
	}

	s.clock.Advance(time.Millisecond)
	cleanFully(t, s.partition)
	wantRecords(t, s.partition, "1:a=2 2:b=1")
}
