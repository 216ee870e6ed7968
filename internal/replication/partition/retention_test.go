package partition

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// files returns the names in the partition's directory that end in suffix.
func (s *stack) files(suffix string) []string {
	s.t.Helper()
	names, err := s.fs.List("data/groups/7")
	must(s.t, err)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) })
}

// fill writes n batches of about 1 KB starting at sequence first, and returns the next offset.
func (s *stack) fill(id batch.ProducerID, first, n batch.Sequence) (next batch.Offset) {
	s.t.Helper()
	for k := first; k < first+n; k++ {
		b := withTimestamp(batchOf(id, 0, k, 1, make([]byte, 1000)), s.clock.Now())
		next = s.accepted(b) + 1
	}
	return next
}

// checkFiles checks the number of segments, and that each has one index and one snapshot.
func (s *stack) checkFiles(segments int) {
	s.t.Helper()
	logs := s.files(".log")
	if len(logs) != segments {
		s.t.Fatalf("segments %v, want %d", logs, segments)
	}
	for i, suffix := range []string{".idx", ".base"} {
		other := s.files(suffix)
		for k := range other {
			other[k] = strings.TrimSuffix(other[k], suffix) + ".log"
		}
		if !slices.Equal(other, logs) {
			s.t.Fatalf("segments %v, %s %v", logs, []string{"indexes", "snapshots"}[i], other)
		}
	}
}

func TestRetentionByBytes(t *testing.T) {
	setSegmentBytes(t, 5000)
	fs := memfs.New()
	s := openWith(t, fs, 1, func(c *Settings) { c.RetentionBytes = 12_000 })
	end := s.fill(7, 0, 40)
	s.settle()
	s.checkFiles(len(s.log.Segments().Segments()))
	s.maintain(raftgroup.TaskRetention)
	st := s.partition.Status()
	var bytes int64
	segments := s.log.Segments().Segments()
	for _, segment := range segments {
		bytes += segment.Bytes
	}
	if st.HighWatermark != end || st.LogStart != segments[0].FirstOffset || bytes < 12_000 || bytes-segments[0].Bytes >= 12_000 {
		t.Fatalf("unexpected status %+v, %d bytes in %+v", st, bytes, segments)
	}
	s.checkFiles(len(segments))
	if _, err := s.partition.Read(nil, st.LogStart-1, 100, true); !errors.Is(err, ErrOutOfRange) {
		t.Fatalf("read below the log start: %v", err)
	}
	// Producer state outlives the deleted records, also across a restart.
	for range 2 {
		for k := batch.Sequence(35); k < 40; k++ {
			if !s.remembered(batchOf(7, 0, k, 1, nil)) {
				t.Fatalf("sequence %d is not deduplicated", k)
			}
		}
		s.close()
		s = openWith(t, fs, 1, func(c *Settings) { c.RetentionBytes = 12_000 })
		if again := s.partition.Status(); again.LogStart != st.LogStart || again.HighWatermark != end {
			t.Fatalf("status after a restart %+v", again)
		}
	}
	s.close()
}

// When all records are expired, the active segment is deleted too. Offsets and sequences continue.
func TestRetentionByTime(t *testing.T) {
	setSegmentBytes(t, 5000)
	s := openWith(t, memfs.New(), 1, func(c *Settings) { c.Retention = time.Hour })
	defer s.close()
	s.fill(7, 0, 10)
	s.maintain(raftgroup.TaskRetention)
	s.clock.Advance(30 * time.Minute)
	end := s.fill(7, 10, 2)
	s.clock.Advance(30*time.Minute + time.Millisecond)
	s.maintain(raftgroup.TaskRetention)
	st := s.partition.Status()
	first := s.log.Segments().Segments()[0]
	if st.LogStart == 0 || st.LogStart >= end || st.LogStart != first.FirstOffset || first.MaxTimestamp < s.clock.Now().Add(-time.Hour).UnixMilli() {
		t.Fatalf("unexpected status %+v, first segment %+v", st, first)
	}
	s.clock.Advance(time.Hour)
	s.maintain(raftgroup.TaskRetention)
	if st := s.partition.Status(); st.LogStart != end || st.HighWatermark != end {
		t.Fatalf("status = %+v, want all records expired", st)
	}
	s.checkFiles(1)
	if segments := s.log.Segments().Segments(); segments[0].FirstOffset != end {
		t.Fatalf("unexpected remaining segments %+v", segments)
	}
	before := len(s.kinds())
	s.maintain(raftgroup.TaskRetention)
	if kinds := s.kinds(); len(kinds) != before || len(s.files(".log")) != 1 {
		t.Fatalf("retention with nothing to do changed the log: %v", kinds)
	}
	if a := s.produce(batchOf(7, 0, 11, 1, nil)); a.Base != end-1 || a.LogStart != end || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry of a deleted batch = %+v, want a duplicate", a)
	}
	if got := s.fill(7, 12, 1); got != end+1 {
		t.Fatalf("the next offset is %d", got)
	}
}

func TestSegmentRollsByAge(t *testing.T) {
	fs := memfs.New()
	day := func(c *Settings) { c.SegmentAge = 24 * time.Hour }
	s := openWith(t, fs, 1, day)
	s.clock.Advance(48 * time.Hour)
	s.maintain(raftgroup.TaskRetention) // the segment is empty
	s.fill(7, 0, 1)
	s.clock.Advance(23 * time.Hour)
	s.maintain(raftgroup.TaskRetention)
	s.checkFiles(1)
	s = s.reopen(day) // the age counts from the first batch, across a restart
	s.fill(7, 1, 1)
	s.clock.Advance(time.Hour - time.Millisecond)
	s.maintain(raftgroup.TaskRetention)
	s.checkFiles(1)
	s.clock.Advance(time.Millisecond)
	s.maintain(raftgroup.TaskRetention)
	s.checkFiles(2)
	s.clock.Advance(48 * time.Hour)
	s.maintain(raftgroup.TaskRetention)
	s.checkFiles(2)
	s.fill(7, 2, 1)
	s.maintain(raftgroup.TaskRetention)
	s.checkFiles(2)
	s.close()
}

// A deposed leader's truncation removes the segment that it had rolled to. The previous segment is
// active again, and must roll a second time.
func TestSegmentRollsAgainAfterTruncation(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.leader()
	roll := func(want batch.Offset) {
		t.Helper()
		old.p.loop.Post(func(time.Time) { old.p.sm.raft.RequestRoll() })
		c.Run()
		if got := old.Log.Segments().ActiveOffset(); got != want {
			t.Fatalf("active segment starts at offset %d, want %d", got, want)
		}
	}
	old.stored(sequence(0))
	old.Isolate(true)
	lost := old.submit(sequence(1), -1)
	c.Run()
	roll(2)
	c.leader(old.ID)
	old.Isolate(false)
	c.Until("the truncation", lost.ended)
	roll(1)
}

// expiredBeforeInKafka models Kafka: one pass by time and one by size, repeated until nothing
// changes.
func expiredBeforeInKafka(s *Settings, wall int64, segments []seglog.SegmentInfo) batch.Offset {
	end := batch.Offset(0)
	for before := -1; before != len(segments); {
		before = len(segments)
		for len(segments) > 0 {
			g := segments[0]
			if g.NextOffset > g.FirstOffset && (s.Retention < 0 || g.MaxTimestamp < 0 || wall-g.MaxTimestamp <= s.Retention.Milliseconds()) {
				break
			}
			end, segments = g.NextOffset, segments[1:]
		}
		var size int64
		for _, g := range segments {
			size += g.Bytes
		}
		surplus := size - s.RetentionBytes
		for len(segments) > 0 && s.RetentionBytes >= 0 && surplus-segments[0].Bytes >= 0 {
			surplus -= segments[0].Bytes
			end, segments = segments[0].NextOffset, segments[1:]
		}
	}
	return end
}

func TestRetentionMatchesKafka(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 4))
	for range 20_000 {
		var segments []seglog.SegmentInfo
		offset := batch.Offset(rng.IntN(10))
		for range rng.IntN(6) + 1 {
			g := seglog.SegmentInfo{FirstOffset: offset, NextOffset: offset, Bytes: rng.Int64N(10) + 1, MaxTimestamp: -1}
			if rng.IntN(4) > 0 {
				g.NextOffset += batch.Offset(rng.IntN(3) + 1)
				g.MaxTimestamp = rng.Int64N(20) - 1
			}
			offset = g.NextOffset
			segments = append(segments, g)
		}
		s := &Settings{Retention: time.Duration(rng.Int64N(12)-1) * time.Millisecond, RetentionBytes: rng.Int64N(20) - 1}
		if got, want := s.expiredBefore(20, segments), expiredBeforeInKafka(s, 20, segments); got != want {
			t.Fatalf("expiredBefore = %d, want %d: %+v, %+v", got, want, s, segments)
		}
	}
}

// deletions returns the number of waiting DeleteRecords calls.
func (s *stack) deletions() (n int) {
	s.t.Helper()
	s.do(func(time.Time) { n = len(s.partition.sm.deletions) })
	return n
}

func TestDeleteRecordsAdvancesLogStartOffset(t *testing.T) {
	fs := memfs.New()
	s := openStack(t, fs, 1)
	if start, err := s.partition.DeleteRecords(t.Context(), -1); start != 0 || err != nil {
		t.Fatalf("DeleteRecords on an empty partition = %d, %v; want 0", start, err)
	}
	s.accepted(batchOf(7, 0, 0, 5, []byte("five")))
	wake := make(chanWatcher, 1)
	s.partition.Watch(wake)
	for _, c := range []struct {
		before, start batch.Offset
		err           error
	}{
		{6, -1, ErrOutOfRange}, {-2, -1, ErrOutOfRange}, {2, 2, nil}, {1, 2, nil}, {0, 2, nil}, {2, 2, nil}, {-1, 5, nil}, {5, 5, nil},
	} {
		start, err := s.partition.DeleteRecords(t.Context(), c.before)
		if start != c.start || !errors.Is(err, c.err) {
			t.Fatalf("before %d: %d, %v", c.before, start, err)
		}
		if st := s.partition.Status(); c.err == nil && st.LogStart != c.start {
			t.Fatalf("status = %+v after DeleteRecords returned %d", st, c.start)
		}
		if c.before == 2 { // the batch that contains the log start offset is read whole
			if data, err := s.partition.Read(nil, 2, 1000, true); err != nil || len(data) != batch.HeaderSize+4 {
				t.Fatalf("read from the log start: %d bytes, %v", len(data), err)
			}
		}
	}
	if len(wake) == 0 {
		t.Fatal("watcher was not woken")
	}
	s.settle()
	if n := countKind(s.kinds(), seglog.KindLogStart); n != 0 { // their segment is deleted
		t.Fatalf("unexpected entries %v", s.kinds())
	}
	s.checkFiles(1)

	// Offsets and sequences continue, and an unknown producer must start at 0.
	for range 2 {
		for _, b := range [][]byte{batchOf(7, 0, 5, 1, []byte("next")), batchOf(7, 0, 5, 1, []byte("next"))} {
			if a := s.produce(b); a.Err != nil || a.Base != 5 || a.LogStart != 5 {
				t.Fatalf("unexpected response %+v", a)
			}
		}
		for _, b := range [][]byte{batchOf(7, 0, 9, 1, nil), batchOf(8, 0, 40, 1, nil)} {
			if a := s.produce(b); !errors.Is(a.Err, ErrRejected) || a.Decision.Outcome != dedupe.OutOfOrder {
				t.Fatalf("unexpected response %+v", a)
			}
		}
		s.close()
		s = openStack(t, fs, 1)
	}
	ended, cancel := context.WithCancelCause(t.Context())
	errTimeout := errors.New("caller timed out")
	cancel(errTimeout)
	if _, err := s.partition.DeleteRecords(ended, -1); err != nil && !errors.Is(err, errTimeout) {
		t.Fatalf("DeleteRecords with a canceled context: %v", err)
	}
	s.close()
	if _, err := s.partition.DeleteRecords(t.Context(), -1); !errors.Is(err, raftgroup.ErrStopped) {
		t.Fatalf("DeleteRecords after Close = %v, want ErrStopped", err)
	}
}

// DeleteRecords returns once the log start offset is durable, or reports an unknown outcome.
func TestDeleteRecordsWaitsForFsync(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	s.start(func(error) {})
	must(t, s.partition.WaitOpen(t.Context()))
	s.accepted(next(7, 0))
	s.accepted(next(7, 1))
	open := gate.Block()
	responses := make(chan error, 2)
	for before := range batch.Offset(2) {
		go func() {
			_, err := s.partition.DeleteRecords(t.Context(), before+1)
			responses <- err
		}()
		if before == 0 {
			<-gate.Blocked
		}
	}
	replicatest.WaitFor(t, func() bool { return s.deletions() == 2 })
	if st := s.partition.Status(); st.LogStart != 0 || len(responses) != 0 {
		t.Fatalf("before the fsync: status %+v and %d responses, want no effect", st, len(responses))
	}
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	open()
	for range 2 {
		if err := <-responses; !errors.Is(err, raftgroup.ErrStopped) {
			t.Fatalf("DeleteRecords after a failed fsync = %v, want ErrStopped", err)
		}
	}
	_ = s.partition.Close()
	s.flushers.Close()
}

// A segment is deleted only once the next one has its snapshot. Deletions that a shutdown prevented
// happen after the restart.
func TestSegmentDeletionWaitsForSnapshot(t *testing.T) {
	setSegmentBytes(t, 5000)
	fs := memfs.New()
	s := openStack(t, fs, 1)
	release := s.host.hold()
	s.fill(7, 0, 20)
	segments := len(s.files(".log"))
	if _, err := s.partition.DeleteRecords(t.Context(), -1); err != nil {
		t.Fatal(err)
	}
	maintain(s.partition, raftgroup.TaskRetention|raftgroup.TaskRetrySnapshots)
	s.do(func(time.Time) {})
	if n := len(s.files(".log")); n < segments || len(s.files(".base")) != 1 {
		t.Fatalf("%d of %d segments, snapshots %v; want no deletion and one snapshot", n, segments, s.files(".base"))
	}
	s.close()
	release() // too late: the log is closed
	if n := len(s.files(".log")); n < segments || len(s.files(".base")) != 1 {
		t.Fatalf("%d of %d segments, snapshots %v; want no deletion and one snapshot", n, segments, s.files(".base"))
	}

	s = openStack(t, fs, 1)
	defer s.close()
	s.settle()
	s.checkFiles(1)
	if st := s.partition.Status(); st.LogStart != 20 || st.HighWatermark != 20 {
		t.Fatalf("unexpected status %+v", st)
	}
}

// A failed deletion is retried by a maintenance task or at the next start. A segment with a record
// at or above the log start offset stays.
func TestFailedSegmentDeletionIsRetried(t *testing.T) {
	setSegmentBytes(t, 5000)
	mem := memfs.New()
	inject := &faultInjector{part: ".log"}
	s := openStack(t, errfs.Wrap(mem, errfs.On(errfs.OpRemove, inject)), 1)
	s.fill(7, 0, 30)
	s.settle()
	segments := s.log.Segments().Segments()
	remove := func(before batch.Offset) {
		t.Helper()
		_, err := s.partition.DeleteRecords(t.Context(), before)
		must(t, err)
		s.settle()
	}
	remove(segments[2].FirstOffset - 1)
	s.checkFiles(len(segments) - 1)
	if data, err := s.partition.Read(nil, segments[2].FirstOffset-1, 1, true); err != nil || len(data) == 0 {
		t.Fatalf("cannot read the first record: %v", err)
	}
	inject.on(syscall.EIO)
	remove(segments[2].FirstOffset)
	s.maintain(raftgroup.TaskRetention | raftgroup.TaskRetrySnapshots)
	if n := len(s.files(".log")); n != len(segments)-1 {
		t.Fatalf("%d segments left, want no deletion while removals fail", n)
	}
	inject.off()
	s.maintain(raftgroup.TaskRetrySnapshots)
	s.checkFiles(len(segments) - 2)
	inject.on(syscall.EIO)
	remove(segments[4].FirstOffset)
	s.close()
	if n := len(s.files(".log")); n != len(segments)-2 {
		t.Fatalf("%d segments left, want no deletion while removals fail", n)
	}
	s = openStack(t, mem, 1)
	defer s.close()
	s.settle()
	s.checkFiles(len(segments) - 4)
}

// A read that races with a deletion returns the data or ErrOutOfRange.
func TestReadsRaceSafelyWithSegmentDeletion(t *testing.T) {
	setSegmentBytes(t, 5000)
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	stop := make(chan struct{})
	read := background(func() {
		for from := batch.Offset(0); ; {
			data, err := s.partition.Read(nil, from, 10_000, true)
			switch {
			case errors.Is(err, ErrOutOfRange):
				from = s.partition.Status().LogStart
			case err != nil:
				t.Errorf("read from %d: %v", from, err)
				return
			case len(data) > 0:
				h, err := batch.CheckStored(data)
				if err != nil || h.BaseOffset > from || h.NextOffset() <= from {
					t.Errorf("read from %d: %+v, %v", from, h, err)
					return
				}
				if from = h.NextOffset(); from%7 == 0 {
					from = 0
				}
			}
			select {
			case <-stop:
				return
			default:
			}
		}
	})
	for k := batch.Sequence(0); k < 300; k += 10 {
		s.fill(7, k, 10)
		if _, err := s.partition.DeleteRecords(t.Context(), batch.Offset(k)); err != nil {
			t.Fatal(fmt.Errorf("delete before %d: %w", k, err))
		}
	}
	close(stop)
	wait(t, "the reader to stop", read)
	s.settle()
	if n := len(s.files(".log")); n > 6 {
		t.Fatalf("%d segments are left", n)
	}
}

// While the disk is blocked, any number of DeleteRecords calls have one log start entry in flight.
// Canceled calls are dropped.
func TestDeletionsShareAnEntry(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openStack(t, gate, 1)
	s.fill(7, 0, 20)
	open := gate.Block()
	canceled, cancel := context.WithCancel(t.Context())
	var ended []chan error
	remove := func(ctx context.Context, before batch.Offset) {
		done := make(chan error, 1)
		ended = append(ended, done)
		n := s.deletions()
		go func() {
			start, err := s.partition.DeleteRecords(ctx, before)
			if err == nil && start < before {
				err = fmt.Errorf("log start offset = %d, want at least %d", start, before)
			}
			done <- err
		}()
		replicatest.WaitFor(t, func() bool { return s.deletions() > n })
	}
	remove(t.Context(), 3)
	<-gate.Blocked
	for before := batch.Offset(18); before > 4; before -= 2 {
		remove(canceled, before)
	}
	remove(t.Context(), 2)
	cancel()
	for _, done := range ended[1:8] {
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Fatalf("canceled DeleteRecords = %v, want context.Canceled", err)
		}
	}
	go func() { // a new call drops the canceled ones
		_, err := s.partition.DeleteRecords(t.Context(), 7)
		ended[1] <- err
	}()
	replicatest.WaitFor(t, func() bool { return s.deletions() == 3 })
	open()
	for _, done := range []chan error{ended[0], ended[8], ended[1]} {
		must(t, <-done)
	}
	s.settle()
	if st := s.partition.Status(); st.LogStart != 7 || countKind(s.kinds(), seglog.KindLogStart) != 2 {
		t.Fatalf("unexpected status %+v, entries %v", st, s.kinds())
	}
	s.close()
}

// A follower rolls by segment.ms, and also if its own segment.ms is far longer than the leader's. It
// deletes only what the leader has deleted, whatever its own retention.ms.
func TestFollowersHoldAboutAsManyBytesAsTheLeader(t *testing.T) {
	c := newCluster(t, 221, nil)
	l := c.leader()
	same, other := c.others(l)
	for n, age := range map[*clusterNode]time.Duration{l: time.Minute, same: time.Minute, other: time.Hour} {
		settings := testSettings()
		if settings.SegmentAge, settings.Retention = age, 0; n == l {
			settings.Retention = 5 * time.Minute
		}
		n.p.ApplyConfig(func() *Settings { return settings })
	}
	minute := func() {
		c.Skip(time.Minute)
		for _, n := range c.nodes {
			maintain(n.p, raftgroup.TaskRetention)
		}
		c.Run()
	}
	for range 40 {
		l.stored(withTimestamp(batchOf(-1, -1, -1, 1, make([]byte, 10_000)), c.Clock.Now()))
		minute()
		for n, most := range map[*clusterNode]int64{same: l.p.Size() * 11 / 10, other: 3 * l.p.Size()} {
			if n.p.Size() > most || n.Log.Segments().FirstOffset() > l.p.Status().LogStart {
				t.Fatalf("node %d holds %d bytes from offset %d, the leader %d from %d",
					n.ID, n.p.Size(), n.Log.Segments().FirstOffset(), l.p.Size(), l.p.Status().LogStart)
			}
		}
	}
	for range 7 {
		minute()
	}
	for _, n := range c.nodes {
		if first := n.Log.Segments().FirstOffset(); first != 40 {
			t.Errorf("node %d: idle log starts at offset %d, want 40", n.ID, first)
		}
	}
}
