package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// A full disk rejects new batches but still acknowledges retries. Every pipelined batch gets the
// disk error, not a sequence gap. DeleteRecords and expiry keep working.
func TestFullDiskRejectsNewBatches(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	s.accepted(next(7, 0))
	s.host.full.Store(true)
	before := s.log.Segments().LastIndex()
	for _, b := range [][]byte{
		next(7, 1), next(7, 2), next(8, 0), batchOf(-1, -1, -1, 1, nil), batchOf(7, 0, 1, 1, make([]byte, testMaxMessageBytes)),
	} {
		if a := s.produce(b); !errors.Is(a.Err, ErrDiskFull) || a.Base != -1 {
			t.Fatalf("unexpected response %+v", a)
		}
	}
	if a := s.produce(next(7, 0)); a.Err != nil || a.Base != 0 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry = %+v, want a duplicate at offset 0", a)
	}
	if last := s.log.Segments().LastIndex(); last != before || s.host.counted() != 1 {
		t.Fatalf("last index went from %d to %d, or a producer was added", before, last)
	}
	if data, err := s.partition.Read(nil, 0, 1000, true); len(data) == 0 || err != nil {
		t.Fatalf("read: %d bytes, %v", len(data), err)
	}
	if start, err := s.partition.DeleteRecords(t.Context(), -1); start != 1 || err != nil {
		t.Fatalf("DeleteRecords: %d, %v", start, err)
	}
	s.clock.Advance(48 * time.Hour)
	s.maintain(raftgroup.TaskExpireProducers)
	if s.remembered(next(7, 0)) {
		t.Fatal("producer did not expire on a full disk")
	}
	s.host.full.Store(false)
	if a := s.produce(next(7, 1)); a.Err != nil || a.Base != 1 {
		t.Fatalf("after space was freed: response = %+v, want offset 1", a)
	}
}

// openNearlyFull opens a partition with one batch on a disk with room bytes free. parked receives a
// value each time the writer waits for space.
func openNearlyFull(t *testing.T, room int64) (s *stack, fs *memfs.FS, parked <-chan struct{}) {
	t.Helper()
	fs = memfs.New()
	s = openFiles(t, fs, 1)
	full := make(chan struct{}, 100)
	s.startWith(raftlog.Events{Fatal: s.noFatal, Full: func(error) { full <- struct{}{} }})
	must(t, s.partition.WaitOpen(t.Context()))
	s.accepted(next(7, 0))
	free, total, err := fs.Space("data")
	must(t, err)
	fs.SetCapacity(total - free + room)
	return s, fs, full
}

// An accepted batch that hits a full disk waits, as do later ones. Once there is space, each is
// stored once at its assigned offset.
func TestAcceptedBatchWaitsForDiskSpace(t *testing.T) {
	s, fs, parked := openNearlyFull(t, 4<<10)
	var all []*pending
	for k := batch.Sequence(1); k < 6; k++ {
		all = append(all, s.submit(batchOf(7, 0, k, 1, make([]byte, 10_000))))
	}
	<-parked
	retry := s.submit(batchOf(7, 0, 1, 1, make([]byte, 10_000)))
	s.flushers.Retry() // still no space
	<-parked
	for i, p := range append(all, retry) {
		select {
		case <-p.done:
			t.Fatalf("unexpected response %d on a full disk: %+v", i, p.ack)
		default:
		}
	}
	if st := s.partition.Status(); !st.Ready || st.HighWatermark != 1 {
		t.Fatalf("unexpected status %+v", st)
	}
	fs.SetCapacity(0)
	s.flushers.Retry()
	for i, p := range all {
		if a := p.wait(t); a.Err != nil || a.Base != batch.Offset(i+1) {
			t.Fatalf("unexpected response %d: %+v", i, a)
		}
	}
	if a := retry.wait(t); a.Err != nil || a.Base != 1 {
		t.Fatalf("retry: %+v", a)
	}
	if n := len(s.stored()); n != 6 {
		t.Fatalf("%d batches stored", n)
	}
	s.close()
	checkRebuilt(t, s)
}

// Close works on a full disk. Accepted batches that were not written end with an unknown outcome,
// which a retry resolves.
func TestCloseDoesNotWaitForDiskSpace(t *testing.T) {
	s, fs, parked := openNearlyFull(t, 0)
	b := batchOf(7, 0, 1, 1, make([]byte, 10_000))
	p := s.submit(b)
	<-parked
	deleted := make(chan error, 1)
	go func() {
		_, err := s.partition.DeleteRecords(t.Context(), 1)
		deleted <- err
	}()
	replicatest.WaitFor(t, func() bool {
		var starting batch.Offset
		s.do(func(time.Time) { starting = s.partition.sm.proposedLogStart })
		return starting == 1
	})
	ended := background(func() { must(t, s.partition.Close()) })
	if a := p.wait(t); !errors.Is(a.Err, raftgroup.ErrStopped) {
		t.Fatalf("unexpected response %+v", a)
	}
	if err := <-deleted; !errors.Is(err, raftgroup.ErrStopped) {
		t.Fatalf("DeleteRecords: %v", err)
	}
	wait(t, "Close to return", ended)
	s.flushers.Close()
	must(t, s.state.Close())
	if s.held() != 0 {
		t.Fatalf("held bytes = %d, want 0", s.held())
	}
	fs.SetCapacity(0)
	s = openStack(t, fs, 1)
	defer s.close()
	if a := s.produce(b); a.Err != nil || a.Base != 1 {
		t.Fatalf("retry: %+v", a)
	}
	if n := len(s.stored()); n != 2 {
		t.Fatalf("%d batches stored", n)
	}
}

// Every request to a partition that failed to open gets the cause.
func TestOpenOfflineFailsEveryRequest(t *testing.T) {
	corruption := errors.New("segment is corrupt at byte 7")
	p := OpenOffline(3, corruption)
	done := newPending()
	b := next(7, 0)
	h, _ := batch.CheckProduce(b)
	must(t, p.Submit(&Submission{Batch: b, Header: h, Done: done}))
	select {
	case <-done.done:
	default:
		t.Fatal("no response when Submit returned")
	}
	if a := done.ack; !errors.Is(a.Err, raftgroup.ErrOffline) || !errors.Is(a.Err, corruption) || a.Base != -1 {
		t.Fatalf("unexpected response %+v", a)
	}
	if err := p.WaitOpen(t.Context()); !errors.Is(err, corruption) {
		t.Errorf("WaitOpen: %v", err)
	}
	if _, err := p.Read(nil, 0, 1, true); !errors.Is(err, raftgroup.ErrOffline) {
		t.Errorf("read: %v", err)
	}
	if _, err := p.Available(0, 1); !errors.Is(err, raftgroup.ErrOffline) {
		t.Errorf("available: %v", err)
	}
	if _, err := p.FindTime(0, 1, 0); !errors.Is(err, raftgroup.ErrOffline) {
		t.Errorf("FindTime: %v", err)
	}
	if _, err := p.NewestTime(0, 1); !errors.Is(err, raftgroup.ErrOffline) {
		t.Errorf("NewestTime: %v", err)
	}
	if _, err := p.DeleteRecords(t.Context(), -1); !errors.Is(err, raftgroup.ErrOffline) {
		t.Errorf("DeleteRecords: %v", err)
	}
	maintain(p, raftgroup.TaskExpireProducers|raftgroup.TaskRetention|raftgroup.TaskRetrySnapshots)
	p.EvictIdle(0, 1)
	wake := make(chanWatcher, 1)
	p.Watch(wake)
	p.Unwatch(wake)
	if st := p.Status(); st.Ready || st.Term != 3 || st.Offline != corruption || st.OldestIdle != 0 {
		t.Errorf("unexpected status %+v", st)
	}
	must(t, p.Close())
}

// A read never returns corrupt data. The node is notified, and the rest of the partition stays
// readable.
func TestCorruptDataIsNotServed(t *testing.T) {
	setSegmentBytes(t, 5000)
	fs := memfs.New()
	s := openStack(t, fs, 1)
	defer s.close()
	s.fill(7, 0, 10)
	vfstest.FlipBit(t, fs, "data/groups/7/"+s.files(".log")[0], 1500)
	before, err := s.partition.Read(nil, 0, 5000, true)
	if err != nil || len(before) == 0 {
		t.Fatalf("read before the corruption: %d bytes, %v", len(before), err)
	}
	last, err := batch.CheckStored(before)
	if err != nil || last.Size != len(before) {
		t.Fatalf("the %d bytes before the corruption are not one whole batch: %v", len(before), err)
	}
	for range 2 {
		data, err := s.partition.Read([]byte("before"), last.NextOffset(), 5000, true)
		if !errors.Is(err, ErrCorrupt) || string(data) != "before" {
			t.Fatalf("read %d bytes, %v", len(data), err)
		}
	}
	if d := s.host.corruptions(); len(d) != 2 {
		t.Fatalf("unexpected corruption reports %v", d)
	}
	if data, err := s.partition.Read(nil, 8, 5000, true); err != nil || len(data) == 0 {
		t.Fatalf("read elsewhere: %d bytes, %v", len(data), err)
	}
	s.fill(7, 10, 1)
}
