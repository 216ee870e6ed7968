package partition

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// held returns the bytes held in the mailbox.
func (s *stack) held() int {
	return s.partition.loop.HeldBytes()
}

// background runs f and closes the channel when it returns.
func background(f func()) <-chan struct{} {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f()
	}()
	return ended
}

func wait(t testing.TB, what string, ended <-chan struct{}) {
	t.Helper()
	select {
	case <-ended:
	case <-time.After(30 * time.Second):
		t.Fatalf("timed out waiting for %s", what)
	}
}

func TestEveryOutcomeReleasesMailboxBytes(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	open := gate.Block()
	s.start(func(error) {})
	<-gate.Blocked
	early := s.produce(batchOf(7, 0, 0, 1, []byte("not ready")))
	open()
	must(t, s.partition.WaitOpen(t.Context()))
	must(t, s.produce(batchOf(7, 0, 0, 1, []byte("a"))).Err)
	responses := []Ack{
		early,
		s.produce(batchOf(7, 0, 0, 1, []byte("applied, a retry"))),
		s.produce(batchOf(7, 0, 5, 1, []byte("gap"))),
		s.produce(batchOf(7, 0, 1, 1, make([]byte, testMaxMessageBytes))),
	}
	open = gate.Block()
	first := s.submit(batchOf(8, 0, 0, 1, []byte("b")))
	<-gate.Blocked
	retry := s.submit(batchOf(8, 0, 0, 1, []byte("b, in flight")))
	s.awaitRetryComparison(retry)
	if got, want := s.held(), first.size+retry.size+2*submissionBytes; got != want {
		t.Fatalf("held bytes = %d, want %d", got, want)
	}
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	open()
	responses = append(responses, first.wait(t), retry.wait(t), s.produce(batchOf(7, 0, 1, 1, []byte("offline"))))
	for i, want := range []error{raftgroup.ErrNotLeader, nil, ErrRejected, ErrTooLarge, raftgroup.ErrStopped, raftgroup.ErrStopped, raftgroup.ErrOffline} {
		if !errors.Is(responses[i].Err, want) {
			t.Errorf("unexpected response %d: %+v, want %v", i, responses[i], want)
		}
	}
	_ = s.partition.Close()
	if s.held() != 0 || len(s.partition.sm.flight.queue) != 0 {
		t.Fatalf("%d bytes and %d batches are held after all responses, want none", s.held(), len(s.partition.sm.flight.queue))
	}
	s.flushers.Close()
}

func TestCloseBeforeReadyEndsWaitOpen(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	open := gate.Block()
	s.start(s.noFatal)
	<-gate.Blocked // the vote
	ended := background(func() { must(t, s.partition.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := s.partition.WaitOpen(ctx); !errors.Is(err, raftgroup.ErrStopped) {
		t.Errorf("WaitOpen: %v", err)
	}
	open()
	wait(t, "Close to return", ended)
	s.flushers.Close()
	must(t, s.state.Close())
}

// An offline replica may still have writes pending. Its log must stay open until they finish, or
// the flusher would mistake the closed file for a disk failure and end the process.
func TestCloseWaitsForTheFlusher(t *testing.T) { synctest.Test(t, closeWhileFlushing) }

func closeWhileFlushing(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	var fatal atomic.Pointer[error]
	s.start(func(err error) { fatal.Store(&err) })
	must(t, s.partition.WaitOpen(t.Context()))
	first := gate.Block()
	a := s.submit(batchOf(7, 0, 0, 1, []byte("a")))
	<-gate.Blocked
	b := s.submit(batchOf(7, 0, 1, 1, []byte("b")))
	s.awaitAdmission(b)
	// Make the next applied entry contradict the table. The loop reads the table only after the
	// fsync.
	h, _ := batch.ParseHeader(batchOf(7, 0, 0, 1, nil))
	s.do(func(time.Time) { s.partition.sm.table.Record(h.Identity(), 0, 0) })
	second := gate.Block()
	first()
	for _, p := range []*pending{a, b} {
		if got := p.wait(t); !errors.Is(got.Err, raftgroup.ErrStopped) {
			t.Fatalf("response after going offline = %+v, want ErrStopped", got)
		}
	}
	<-gate.Blocked // the second batch is written and in its fdatasync
	ended := background(func() { must(t, s.partition.Close()) })
	synctest.Wait()
	select {
	case <-ended:
		t.Error("Close returned during a flush")
	default:
	}
	second()
	wait(t, "Close to return", ended)
	s.flushers.Close()
	if err := fatal.Load(); err != nil {
		t.Fatalf("fatal: %v", *err)
	}
	must(t, s.state.Close())
}

func TestFsyncFailureDuringCloseFailsBatchesInFlight(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	var fatal atomic.Bool
	s.start(func(error) { fatal.Store(true) })
	must(t, s.partition.WaitOpen(t.Context()))
	open := gate.Block()
	p := s.submit(batchOf(7, 0, 0, 1, []byte("a")))
	<-gate.Blocked
	ended := background(func() { _ = s.partition.Close() })
	replicatest.WaitFor(t, func() bool {
		return !s.partition.loop.Post(func(time.Time) {}) // Close has begun
	})
	select {
	case <-ended:
		t.Fatal("Close returned with a batch in flight")
	case <-p.done:
		t.Fatal("response before the fsync")
	default:
	}
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	open()
	if a := p.wait(t); !errors.Is(a.Err, raftgroup.ErrStopped) {
		t.Fatalf("response after a failed fsync = %+v, want ErrStopped", a)
	}
	wait(t, "Close to return", ended)
	replicatest.WaitFor(t, fatal.Load)
	if s.held() != 0 {
		t.Fatalf("held bytes = %d, want 0", s.held())
	}
	s.flushers.Close()
}

// Close rejects the submitters that are blocked on the mailbox limit, and completes the accepted
// batches.
func TestCloseRejectsBlockedSubmitters(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openStack(t, gate, 1)
	open := gate.Block()
	payload := make([]byte, 1<<20-batch.HeaderSize-submissionBytes)
	var in []*pending
	for id := range batch.ProducerID(raftgroup.MaxHeldBytes >> 20) {
		in = append(in, s.submit(batchOf(id, 0, 0, 1, payload)))
	}
	<-gate.Blocked
	var rejected atomic.Int64
	var waiting sync.WaitGroup
	for id := range batch.ProducerID(5) {
		b := batchOf(100+id, 0, 0, 1, payload)
		h, _ := batch.CheckProduce(b)
		waiting.Go(func() {
			p := newPending()
			if err := s.partition.Submit(&Submission{Batch: b, Header: h, Done: p}); !errors.Is(err, raftgroup.ErrStopped) {
				t.Errorf("Submit during Close = %v, want ErrStopped", err)
			}
			rejected.Add(1)
		})
	}
	ended := background(func() { must(t, s.partition.Close()) })
	wait(t, "blocked submitters to return", background(waiting.Wait))
	open()
	for _, p := range in {
		must(t, p.wait(t).Err)
	}
	wait(t, "Close to return", ended)
	if s.held() != 0 {
		t.Fatalf("held bytes = %d, want 0", s.held())
	}
	// A closed partition is not ready and cannot be read.
	if st := s.partition.Status(); st.Ready || st.HighWatermark != batch.Offset(len(in)) {
		t.Errorf("unexpected status after Close: %+v", st)
	}
	if _, err := s.partition.Read(nil, 0, 1, true); err == nil || errors.Is(err, fs.ErrClosed) {
		t.Errorf("Read after Close = %v, want an error other than fs.ErrClosed", err)
	}
	s.flushers.Close()
	must(t, s.state.Close())
}

// A snapshot may be taken long after the first clock entry. Log time continues from the snapshot's
// clock and counts only the time since it was loaded.
func TestLogTimeResumesFromSnapshot(t *testing.T) {
	table := dedupe.New(dedupe.RulesVersion, 0)
	table.SetClock(5000)
	s := openFilesWith(t, memfs.New(), 1, snapshot.Snapshot{Body: table.AppendTo(nil)}).opened()
	defer s.close()
	must(t, s.produce(batchOf(7, 0, 0, 1, []byte("a"))).Err)
	if got := s.clocks(); len(got) != 0 {
		t.Fatalf("clock entries = %v, want none before time passes", got)
	}
	s.clock.Advance(61 * time.Second)
	must(t, s.produce(batchOf(7, 0, 1, 1, []byte("b"))).Err)
	if got := s.clocks(); !slices.Equal(got, []int64{66_000}) {
		t.Fatalf("clock entries = %v, want [66000]", got)
	}
}

func TestBatchAtWrongOffsetIsAMismatch(t *testing.T) {
	for at := range batch.Offset(3) {
		table := dedupe.New(dedupe.RulesVersion, 0)
		p := &stateMachine{raft: &raftgroup.Core{}, table: table, pending: dedupe.NewPendingState(table), highWatermark: 1}
		b := batchOf(7, 0, 0, 1, nil)
		batch.SetOffsetAndTerm(b, at, 1)
		err := p.Apply(time.Time{}, &pb.Entry{Index: new(uint64(2)), Data: b})
		if _, mismatch := errors.AsType[*MismatchError](err); mismatch != (at != 1) || mismatch && (p.highWatermark != 1 || table.Producers() != 0) {
			t.Errorf("at offset %d: %v, high watermark %d", at, err, p.highWatermark)
		}
	}
}

func TestResponsesIncludeLogStartOffset(t *testing.T) {
	s := openFilesWith(t, memfs.New(), 1, snapshot.Snapshot{LogStart: 5, NextOffset: 5, Body: initialSnapshot().Body}).opened()
	defer s.close()
	for _, what := range []string{"batch", "retry"} {
		if a := s.produce(batchOf(7, 0, 0, 3, nil)); a.Base != 5 || a.LogStart != 5 || a.Err != nil {
			t.Errorf("%s: %+v", what, a)
		}
	}
	if a := s.produce(batchOf(7, 0, 9, 1, nil)); a.Base != -1 || a.LogStart != 5 || !errors.Is(a.Err, ErrRejected) {
		t.Errorf("unexpected rejection %+v", a)
	}
	if _, err := s.partition.Read(nil, 4, 1, true); !errors.Is(err, ErrOutOfRange) {
		t.Errorf("read below the log start: %v", err)
	}
	if _, err := s.partition.FindTime(4, 8, 0); !errors.Is(err, ErrOutOfRange) {
		t.Errorf("search below the log start: %v", err)
	}
	newest, err := s.partition.NewestTime(6, 8)
	if found, missing := s.partition.FindTime(6, 8, newest); err != nil || missing != nil || found != 5 {
		t.Errorf("NewestTime = %d, %v; FindTime = %d, %v; want offset 5", newest, err, found, missing)
	}
	if st := s.partition.Status(); st.LogStart != 5 || st.HighWatermark != 8 {
		t.Errorf("unexpected status %+v", st)
	}
}

// observer is a Completion that records the partition's status at the time of the response.
type observer struct {
	*pending
	partition *Replica
	status    Status
}

func (o *observer) Done(a Ack) {
	o.status = o.partition.Status()
	o.pending.Done(a)
}

// The high watermark is published before the responses that depend on it. Uncommitted batches are
// inside the log but not readable. Watchers wake when readiness changes.
func TestStatusIsPublishedBeforeResponses(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	open := gate.Block()
	s.start(func(error) {})
	wake := make(chanWatcher, 1)
	s.partition.Watch(wake)
	open()
	must(t, s.partition.WaitOpen(t.Context()))
	wait(t, "a watcher to wake when the partition is ready", wake1(wake))

	open = gate.Block()
	b := batchOf(7, 0, 0, 1, nil)
	h, _ := batch.CheckProduce(b)
	o := &observer{partition: s.partition, pending: newPending()}
	must(t, s.partition.Submit(&Submission{Batch: b, Header: h, Done: o}))
	<-gate.Blocked
	replicatest.WaitFor(t, func() bool { return s.partition.Status().NextOffset == 1 })
	if data, err := s.partition.Read(nil, 1, 100, true); err != nil || len(data) != 0 {
		t.Errorf("read at the log end: %d bytes, %v", len(data), err)
	}
	if data, err := s.partition.Read(nil, 0, 100, true); err != nil || len(data) != 0 {
		t.Errorf("read of an uncommitted batch: %d bytes, %v", len(data), err)
	}
	if _, err := s.partition.Read(nil, 2, 100, true); !errors.Is(err, ErrOutOfRange) {
		t.Errorf("read past the log end = %v, want ErrOutOfRange", err)
	}
	open()
	must(t, o.wait(t).Err)
	if o.status.HighWatermark != 1 {
		t.Errorf("status at the response = %+v, want high watermark 1", o.status)
	}
	s.partition.Watch(wake)
	for len(wake) > 0 {
		<-wake
	}
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	s.produce(batchOf(7, 0, 1, 1, nil))
	wait(t, "a watcher to wake when the partition goes offline", wake1(wake))
	_ = s.partition.Close()
	s.flushers.Close()
}

// wake1 returns a channel that is closed once wake receives a value.
func wake1(wake <-chan struct{}) <-chan struct{} { return background(func() { <-wake }) }
