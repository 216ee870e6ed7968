package partition

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2. A
// key without a value is a tombstone. In what a consumer reads, "3:a=1" is the record at offset 3.

const testDeleteRetention = 2 * time.Second

// compacted sets cleanup.policy=compact, with every sealed segment due.
func compacted(s *Settings) {
	s.Compaction = Compaction{Compact: true, NoDelete: true, DeleteRetention: testDeleteRetention, MaxLag: 100 * 365 * 24 * time.Hour}
}

// passOptions make Clean call Pace for every batch.
func passOptions(pace func() error) cleaner.Options {
	o := cleaner.Options{MapBytes: 1 << 12, FileBytes: 1 << 20, StepBytes: func() int { return batch.HeaderSize }}
	if pace != nil {
		o.Pace = func(int, int) error { return pace() }
	}
	return o
}

// put stores anonymous batches with the current time.
func (s *stack) put(batches ...string) {
	s.t.Helper()
	for _, records := range batches {
		must(s.t, s.produce(keyed(-1, 0, s.clock.Now(), records)).Err)
	}
}

// wantRecords checks that a consumer gets want from the log start offset, and reaches the log end.
func wantRecords(t testing.TB, p *Replica, want string) {
	t.Helper()
	s := p.Status()
	if got, next, err := consume(p, s.LogStart); got != want || next != s.HighWatermark || err != nil {
		t.Fatalf("records = %q up to offset %d, %v; want %q up to %d", got, next, err, want, s.HighWatermark)
	}
}

func cleanFully(t testing.TB, p *Replica) {
	t.Helper()
	for p.Cleaning().Due {
		_, err := p.Clean(t.Context(), passOptions(nil))
		must(t, err)
	}
}

// decide runs a compaction check that the other nodes do not limit.
func (s *stack) decide() sections.Compaction {
	s.t.Helper()
	s.partition.ApplyCompaction(math.MaxInt64, 0)
	s.settle()
	return s.partition.Status().Compaction
}

// compact moves all records into the prefix.
func (s *stack) compact() {
	s.t.Helper()
	s.roll()
	s.decide()
	cleanFully(s.t, s.partition)
	s.settle()
}

func (s *stack) reopen(change func(*Settings)) *stack {
	s.t.Helper()
	s.close()
	next := openFiles(s.t, s.fs, 1)
	next.clock = s.clock
	change(next.settings)
	return next.opened()
}

func (s *stack) reconfigure(change func(*Settings)) {
	settings := *s.settings
	change(&settings)
	s.settings = &settings
	s.partition.ApplyConfig(func() *Settings { return &settings })
}

func TestCompactedPartitionIsReadFromEveryOffset(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer func() { s.close() }()
	s.put("a=1 b=1 c=1", "a=2", "c=2 d=1 a=3", "d=2")
	size := s.partition.Size()
	s.compact()
	s.checkFiles(1)
	if got, prefix := s.partition.Size(), s.partition.Cleaning().PrefixBytes; prefix == 0 || got != prefix+s.log.Segments().Segments()[0].Bytes {
		t.Errorf("size = %d with a prefix of %d bytes, and was %d", got, prefix, size)
	}
	s.put("b=2")
	all := strings.Fields("1:b=1 4:c=2 6:a=3 7:d=2 8:b=2")
	for range 2 {
		if status := s.partition.Status(); status.LogStart != 0 || status.HighWatermark != 9 {
			t.Fatalf("status = %+v, want offsets 0 to 9", status)
		}
		for from, skipped := range []int{0, 0, 1, 1, 1, 2, 2, 3, 4, 5} {
			from := batch.Offset(from)
			if got, next, err := consume(s.partition, from); got != strings.Join(all[skipped:], " ") || next != 9 || err != nil {
				t.Errorf("from offset %d: %q up to %d, %v", from, got, next, err)
			}
			data, err := s.partition.Read(nil, from, 1<<20, false)
			a, aErr := s.partition.Available(from, 1<<20)
			first, ok := batch.ParseHeader(data)
			if want := (Availability{Bytes: len(data), More: from < 8, Sealed: from < 8, Inside: ok && first.BaseOffset < from}); a != want || err != nil || aErr != nil {
				t.Errorf("from offset %d: available %+v, %v, want %+v, %v", from, a, aErr, want, err)
			}
			if from < 8 && s.partition.Fresh(from, 1<<20) != nil {
				t.Errorf("offset %d of the prefix is offered for sendfile", from)
			}
		}
		if data, err := s.partition.Read(nil, 0, 10, false); len(data) != 0 || err != nil {
			t.Errorf("read with too small a limit = %d bytes, %v", len(data), err)
		}
		s = s.reopen(compacted)
	}
}

// The restart must lose no more of the mark's age than one clock interval.
func TestTombstoneLastsForDeleteRetentionAcrossRestarts(t *testing.T) {
	settings := func(s *Settings) { compacted(s); s.Compaction.DeleteRetention = time.Hour }
	s := openWith(t, memfs.New(), 1, settings)
	defer func() { s.close() }()
	s.put("a=1 b=1", "a", "c=1")
	s.clock.Advance(7 * 24 * time.Hour) // the mark must bring its own clock entry
	s.compact()
	if c := s.decide(); c.Floor != 0 || c.Mark != 4 {
		t.Fatalf("after the pass: %+v, want a mark at 4", c)
	}
	for minute := 10; minute < 60; minute += 10 {
		s.clock.Advance(10 * time.Minute)
		if c := s.decide(); c.Floor != 0 || s.partition.Cleaning().Due {
			t.Fatalf("after %d minutes: %+v", minute, c)
		}
		s = s.reopen(settings)
	}
	s.clock.Advance(10 * time.Minute)
	s.partition.ApplyCompaction(math.MaxInt64, time.Hour+time.Millisecond) // the majority's is longer
	s.settle()
	cleanFully(t, s.partition)
	wantRecords(t, s.partition, "1:b=1 2:a 3:c=1")

	s.decide()
	cleanFully(t, s.partition)
	wantRecords(t, s.partition, "1:b=1 3:c=1")
	last := s.log.Segments().LastIndex()
	s.clock.Advance(24 * time.Hour)
	if s.decide(); s.log.Segments().LastIndex() != last {
		t.Errorf("idle partition without tombstones got the entries %v", s.kinds())
	}
}

func TestCompactionNeedsSettingsMajorityAndMetadata(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	s.put("a=1", "a=2")
	s.roll()
	e, _ := s.partition.Extent()
	s.decide()
	if limit := e.CleanableBefore(s.settings, s.clock.Now()); limit != 0 {
		t.Errorf("limit under policy delete = %d", limit)
	}
	s.reconfigure(compacted)
	s.partition.ApplyCompaction(0, 0)
	s.settle()
	s.host.stale.Store(true)
	if s.decide(); slices.Contains(s.kinds(), seglog.KindCompact) || len(s.files(".manifest")) > 0 {
		t.Fatalf("log has the entries %v", s.kinds())
	}
	s.host.stale.Store(false)
	if limit, c := e.CleanableBefore(s.settings, s.clock.Now()), s.decide(); limit != 2 || c.Target != 2 {
		t.Fatalf("limit = %d, compaction %+v, want 2", limit, c)
	}
}

func TestCompactionLagsOnIdlePartition(t *testing.T) {
	for _, timed := range []bool{true, false} {
		s := openWith(t, memfs.New(), 1, func(s *Settings) {
			compacted(s)
			s.Compaction.MinDirtyRatio, s.Compaction.MinLag, s.Compaction.MaxLag = 1, time.Hour, time.Hour
		})
		at := s.clock.Now()
		if !timed {
			at = time.UnixMilli(-1)
		}
		must(t, s.produce(keyed(-1, 0, at, "a=1 a=2")).Err)
		check := func(after time.Duration) batch.Offset {
			s.clock.Advance(after)
			s.decide() // may roll
			s.maintain(raftgroup.TaskRetention)
			return s.decide().Target
		}
		if early, late := check(0)+check(59*time.Minute), check(time.Minute); early != 0 || late != 2 {
			t.Errorf("with timestamps %t: target = %d before and %d after an hour, want 0 and 2", timed, early, late)
		}
		s.close()
	}
}

func TestApplyRejectsImpossibleCompaction(t *testing.T) {
	applied := sections.Compaction{Floor: 2, Mark: 4, Target: 6}
	for _, c := range []sections.Compaction{
		{Floor: 1, Mark: 4, Target: 6}, {Floor: 5, Mark: 4, Target: 6}, {Floor: 2, Mark: 7, Target: 6},
		{Floor: 2, Mark: 4, Target: 5}, {Floor: 2, Mark: 4, Target: 9},
	} {
		p := &stateMachine{raft: &raftgroup.Core{}, highWatermark: 8, compaction: applied}
		err := p.Apply(time.Now(), entryOf(2, raftlog.EncodeCommand(seglog.KindCompact, c.AppendTo(nil))))
		if _, mismatch := errors.AsType[*MismatchError](err); !mismatch || p.compaction != applied {
			t.Errorf("%+v: error %v, state %+v", c, err, p.compaction)
		}
		if err := p.Apply(time.Now(), entryOf(2, raftlog.EncodeCommand(seglog.KindCompact, c.AppendTo([]byte{0})))); !errors.Is(err, raftgroup.ErrNewerLog) {
			t.Errorf("longer payload: %v", err)
		}
	}
}

func TestLookupByTimeSpansPrefixAndLog(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer s.close()
	put := func(ms int64, records string) { must(t, s.produce(keyed(-1, 0, time.UnixMilli(ms), records)).Err) }
	put(900, "a=1") // compacted away
	put(100, "a=2")
	put(300, "b=1")
	put(200, "c=1")
	s.compact()
	put(250, "d=1")
	put(400, "e=1")
	for _, c := range []struct {
		from, limit  batch.Offset
		time, newest int64
		want         batch.Offset
	}{
		{0, 6, 0, 400, 1}, {0, 6, 101, 400, 2}, {3, 6, 201, 400, 4}, {0, 6, 301, 400, 5}, {0, 6, 401, 400, 6},
		{0, 5, 301, 300, 5}, {0, 4, 301, 300, 4}, {0, 2, 101, 100, 2}, {0, 1, 0, -1, 1}, {6, 6, 0, -1, 6},
	} {
		found, err := s.partition.FindTime(c.from, c.limit, c.time)
		newest, newestErr := s.partition.NewestTime(c.from, c.limit)
		if found != c.want || newest != c.newest || err != nil || newestErr != nil {
			t.Errorf("%+v: found offset %d, %v; newest time %d, %v", c, found, err, newest, newestErr)
		}
	}
}

// A consumer's position in an epoch that has left the Raft log must not look like a divergence.
func TestEpochEndInPrefix(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer func() { s.close() }()
	first := int32(s.partition.Status().Term)
	for i := range 3 {
		s.put(fmt.Sprintf("k%d=1 a=1", i))
		s = s.reopen(compacted)
	}
	s.compact()
	s.put("a=2")
	s = s.reopen(compacted)
	for epoch, want := range []batch.Offset{6, 6, 6, 7, 7} {
		epoch := first + int32(epoch)
		if last, end, err := s.partition.EpochEnd(epoch); last != epoch || end != want || err != nil {
			t.Errorf("end of epoch %d = epoch %d, offset %d, %v; want offset %d", epoch, last, end, err, want)
		}
	}
}

func TestRetentionOfPrefix(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(s *Settings) { compacted(s); s.Retention, s.RetentionBytes = time.Hour, 1 })
	defer func() { s.close() }()
	for _, records := range []string{"a=1 x=1", "b=1", "c=1 d=1 e=1", "x=2"} {
		s.put(records)
		s.maintain(raftgroup.TaskRetention)
		s.clock.Advance(time.Hour)
	}
	s.compact()
	s.maintain(raftgroup.TaskRetention)
	wantRecords(t, s.partition, "0:a=1 2:b=1 3:c=1 4:d=1 5:e=1 6:x=2") // compact alone

	both := func(s *Settings) {
		compacted(s)
		s.Compaction.NoDelete, s.Retention, s.RetentionBytes = false, 150*time.Minute, -1
	}
	s.reconfigure(both)
	if e, _ := s.partition.Extent(); e.ExpiredBefore(s.settings, s.clock.Now()) != 3 {
		t.Errorf("expired before %d, want 3", e.ExpiredBefore(s.settings, s.clock.Now()))
	}
	s.partition.ApplyRetention(2) // the majority's limit
	s.settle()
	wantRecords(t, s.partition, "2:b=1 3:c=1 4:d=1 5:e=1 6:x=2")
	s.maintain(raftgroup.TaskRetention)
	wantRecords(t, s.partition, "3:c=1 4:d=1 5:e=1 6:x=2")

	_, err := s.partition.DeleteRecords(t.Context(), 4)
	must(t, err)
	s.settle()
	s = s.reopen(func(s *Settings) { s.Retention = 150 * time.Minute }) // back to delete
	wantRecords(t, s.partition, "4:d=1 5:e=1 6:x=2")
	if _, err := s.partition.Read(nil, 3, 100, true); !errors.Is(err, ErrOutOfRange) || s.log.Prefix().Manifest().Start != 4 {
		t.Errorf("read below the log start: %v; manifest %+v", err, s.log.Prefix().Manifest())
	}
	s.put("y=1")
	s.clock.Advance(2 * time.Hour)
	s.maintain(raftgroup.TaskRetention)
	wantRecords(t, s.partition, "7:y=1")
	if files := s.files(".prefix"); len(files) > 0 {
		t.Errorf("files %v are left", files)
	}
}

func TestRetentionBySizeCountsPrefix(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(s *Settings) { compacted(s); s.Compaction.NoDelete, s.RetentionBytes = false, 3000 })
	defer s.close()
	long := strings.Repeat("v", 2000)
	s.put("a=" + long)
	s.compact()
	s.put("b=" + long)
	if s.maintain(raftgroup.TaskRetention); s.partition.Status().LogStart != 0 {
		t.Fatalf("log start = %d, though the segments alone are below the limit", s.partition.Status().LogStart)
	}
	s.put("c=" + long)
	if s.maintain(raftgroup.TaskRetention); s.partition.Status().LogStart != 1 || len(s.files(".prefix")) > 0 {
		t.Fatalf("log start = %d with the files %v, want 1 and none", s.partition.Status().LogStart, s.files(".prefix"))
	}
}

// While the clean point is within a segment, the records below it are stored twice.
func TestRetentionBySizeCountsCompactedRecordsOnce(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(s *Settings) { compacted(s); s.Compaction.NoDelete, s.RetentionBytes = false, 4000 })
	defer s.close()
	for _, key := range "abcdef" {
		s.put(string(key) + "=" + strings.Repeat("v", 500))
	}
	s.roll()
	s.decide()
	cleanPoints := map[batch.Offset]bool{}
	options := passOptions(func() error {
		e, _ := s.partition.Extent()
		cleanPoints[e.clean] = true
		if end := e.ExpiredBefore(s.settings, s.clock.Now()); end > 0 {
			t.Errorf("clean point %d: expired before %d, although the records are below the limit", e.clean, end)
		}
		return nil
	})
	options.FileBytes = 1
	_, err := s.partition.Clean(t.Context(), options)
	if err != nil || !cleanPoints[4] {
		t.Errorf("Clean = %v with the clean points %v, want one at 4", err, cleanPoints)
	}
}

func TestPrefixWithoutTimestampsExpiresByLogTime(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(s *Settings) { compacted(s); s.Compaction.NoDelete, s.Retention = false, time.Hour })
	defer s.close()
	must(t, s.produce(keyed(-1, 0, time.UnixMilli(-1), "a=1")).Err)
	s.compact()
	for _, want := range []batch.Offset{0, 0, 1} {
		if s.maintain(raftgroup.TaskRetention); s.partition.Status().LogStart != want {
			t.Fatalf("log start = %d, want %d", s.partition.Status().LogStart, want)
		}
		s.clock.Advance(40 * time.Minute)
	}
}

func TestReadsRaceSafelyWithPasses(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer s.close()
	s.put("first=1")
	var stop atomic.Bool
	read := background(func() {
		for !stop.Load() {
			high := s.partition.Status().HighWatermark
			got, next, err := consume(s.partition, 0)
			for err == nil && next < high { // a pass has overtaken the last read's high watermark
				_, next, err = consume(s.partition, next)
			}
			_, timeErr := s.partition.FindTime(0, high, math.MaxInt64)
			if err != nil || timeErr != nil || !strings.HasPrefix(got, "0:first=1") {
				t.Errorf("read %q up to offset %d of %d: %v, %v", got, next, high, err, timeErr)
				return
			}
		}
	})
	for range 30 {
		s.put("a=1", "b=1")
		s.compact()
	}
	stop.Store(true)
	wait(t, "the reader to stop", read)
}

// The segments go between the read's look at the manifest and its read of the log.
func TestSearchRestartsWhenPassDropsSegments(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer s.close()
	s.put("a=1")
	var limit batch.Offset
	err := s.partition.search(0, 1, func(end batch.Offset) (bool, error) {
		limit = end
		return true, nil
	}, func(from batch.Offset) error {
		s.compact()
		_, err := s.log.Segments().Locate(from, 1, 100, true, nil)
		return err
	})
	if err != nil || limit != 1 {
		t.Fatalf("search = %v after reading the prefix up to %d", err, limit)
	}
}

func TestCorruptPrefixIsReported(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer s.close()
	s.put("a=1", "b=1")
	s.compact()
	must(t, s.fs.Remove("data/groups/7/"+s.files(".prefix")[0]))
	s.put("a=2", "c=1", "d=1")
	s.roll()
	s.decide()
	_, read := s.partition.Read(nil, 0, 100, true)
	_, found := s.partition.FindTime(0, 2, 0)
	_, cleaned := s.partition.Clean(t.Context(), passOptions(nil))
	for _, err := range []error{read, found, cleaned} {
		if !errors.Is(err, ErrCorrupt) {
			t.Errorf("error = %v, want ErrCorrupt", err)
		}
	}
	if got, _, err := consume(s.partition, 2); len(s.host.corruptions()) != 3 || got != "2:a=2 3:c=1 4:d=1" {
		t.Errorf("reported %v; the log has %q, %v", s.host.corruptions(), got, err)
	}
}

func TestPassIsInterrupted(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	s.put("a=1", "a=2")
	s.roll()
	s.decide()
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := s.partition.Clean(ctx, passOptions(func() error { cancel(); return nil })); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled pass: %v", err)
	}
	var closed <-chan struct{}
	_, err := s.partition.Clean(t.Context(), passOptions(func() error {
		if closed == nil {
			closed = background(s.close)
			replicatest.WaitFor(t, s.partition.passes.closed.Load)
		}
		return nil
	}))
	wait(t, "Close", closed)
	if _, again := s.partition.Clean(t.Context(), passOptions(nil)); !errors.Is(err, ErrInterrupted) || !errors.Is(again, ErrInterrupted) {
		t.Errorf("pass during Close: %v; after it: %v", err, again)
	}
	s = openWith(t, s.fs, 1, compacted)
	defer s.close()
	cleanFully(t, s.partition)
	wantRecords(t, s.partition, "1:a=2")
}

func TestFailedSyncInPassIsFatal(t *testing.T) {
	fs := memfs.New()
	s := openFiles(t, fs, 1)
	compacted(s.settings)
	fatal := make(chan struct{})
	s.start(func(error) { close(fatal) })
	must(t, s.partition.WaitOpen(t.Context()))
	s.put("a=1", "a=2")
	s.roll()
	s.decide()
	s.partition.passError(fmt.Errorf("sync directory: %w", vfs.ErrSync)) //nolint:errcheck // returns its argument
	wait(t, "the fatal error", fatal)
	_ = s.partition.Close()
	s.flushers.Close()
	must(t, s.state.Close())
}

func TestRetryOfCompactedBatchAfterRestart(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer func() { s.close() }()
	s.put("x=1")
	original := keyed(7, 0, s.clock.Now(), "a=1 b=1")
	s.accepted(original)
	s.put("a=2 b=2")
	s.compact()
	for range 2 {
		if a := s.produce(original); a.Err != nil || a.Base != 1 || a.Decision.Outcome != dedupe.Duplicate {
			t.Fatalf("retry = %+v, want a duplicate at offset 1", a)
		}
		wantRecords(t, s.partition, "0:x=1 3:a=2 4:b=2")
		s = s.reopen(compacted)
	}
}

// A replica whose metadata is stale may have missed a change of the cleanup policy.
func TestPassWaitsForCurrentMetadata(t *testing.T) {
	s := openWith(t, memfs.New(), 1, compacted)
	defer s.close()
	s.put("a=1", "a=2")
	s.roll()
	s.decide()
	for _, when := range []string{"during", "before"} {
		if _, err := s.partition.Clean(t.Context(), passOptions(func() error { s.host.stale.Store(true); return nil })); !errors.Is(err, ErrInterrupted) {
			t.Fatalf("stale metadata %s the pass: %v, want ErrInterrupted", when, err)
		}
		wantRecords(t, s.partition, "0:a=1 1:a=2")
	}
	s.host.stale.Store(false)
	cleanFully(t, s.partition)
	wantRecords(t, s.partition, "1:a=2")
}

// A full follower deletes segments before its log start rises, so a pass can miss records on either
// side of it.
func TestDeletedRecordsOnlyInterruptThePlanningOfAPass(t *testing.T) {
	p := &Replica{status: Status{LogStart: 5}}
	for _, from := range []batch.Offset{4, 5} {
		if err := p.passError(p.readError(from, seglog.ErrOutOfRange)); !errors.Is(err, ErrInterrupted) {
			t.Errorf("lookup from offset %d: the pass ends with %v, want ErrInterrupted", from, err)
		}
	}
}
