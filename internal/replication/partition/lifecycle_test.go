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
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// held is how many bytes the mailbox holds.
func (s *stack) held() int {
	return s.partition.loop.TestHooks().HeldBytes()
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

func wait(t *testing.T, what string, ended <-chan struct{}) {
	t.Helper()
	select {
	case <-ended:
	case <-time.After(30 * time.Second):
		t.Fatalf("%s does not come", what)
	}
}

// Whatever becomes of a submission, its bytes are given back.
func TestEveryByteIsGivenBack(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	open := gate.Block()
	s.start(func(error) {})
	<-gate.Blocked
	early := s.produce(batchOf(7, 0, 0, 1, []byte("not ready")))
	open()
	must(t, s.partition.WaitOpen(t.Context()))
	must(t, s.produce(batchOf(7, 0, 0, 1, []byte("a"))).Err)
	answers := []Ack{
		early,
		s.produce(batchOf(7, 0, 0, 1, []byte("applied, a retry"))),
		s.produce(batchOf(7, 0, 5, 1, []byte("gap"))),
		s.produce(batchOf(7, 0, 1, 1, make([]byte, testMaxMessageBytes))),
	}
	open = gate.Block()
	first := s.submit(batchOf(8, 0, 0, 1, []byte("b")))
	<-gate.Blocked
	retry := s.submit(batchOf(8, 0, 0, 1, []byte("b, on its way")))
	wait(t, "the retry", retry.taken)
	if want := first.size + retry.size + 2*submissionBytes; s.held() != want {
		t.Fatalf("%d bytes are held while %d wait", s.held(), want)
	}
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	open()
	answers = append(answers, first.wait(t), retry.wait(t), s.produce(batchOf(7, 0, 1, 1, []byte("offline"))))
	for i, want := range []error{raftgroup.ErrNotLeader, nil, ErrRejected, ErrTooLarge, raftgroup.ErrStopped, raftgroup.ErrStopped, raftgroup.ErrOffline} {
		if !errors.Is(answers[i].Err, want) {
			t.Errorf("answer %d: %+v, want %v", i, answers[i], want)
		}
	}
	_ = s.partition.Close()
	if s.held() != 0 || len(s.partition.sm.flight.queue) != 0 {
		t.Fatalf("%d bytes are held, and %d batches, when all is answered", s.held(), len(s.partition.sm.flight.queue))
	}
	s.flushers.Close()
}

// Who waits for a replica to open hears of it when it is closed before.
func TestClosedBeforeReady(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	open := gate.Block()
	s.start(s.noFatal)
	<-gate.Blocked // the vote
	ended := background(func() { must(t, s.partition.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := s.partition.WaitOpen(ctx); !errors.Is(err, raftgroup.ErrStopped) {
		t.Errorf("opened: %v", err)
	}
	open()
	wait(t, "the end of Close", ended)
	s.flushers.Close()
	must(t, s.state.Close())
}

// A replica that went offline still has entries on their way to the disk. Its log stays open until they are there: a
// flusher that finds the file closed would take it for a broken disk, and end the process.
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
	wait(t, "the second batch", b.taken)
	// What is applied next does not follow the rule; the loop waits for the disk and looks at the table afterwards.
	h, _ := batch.ParseHeader(batchOf(7, 0, 0, 1, nil))
	s.do(func(time.Time) { s.partition.sm.table.Record(h.Identity(), 0) })
	second := gate.Block()
	first()
	for _, p := range []*pending{a, b} {
		if got := p.wait(t); !errors.Is(got.Err, raftgroup.ErrStopped) {
			t.Fatalf("answer of a partition that went offline: %+v", got)
		}
	}
	<-gate.Blocked // the second batch is written and in its fdatasync
	ended := background(func() { must(t, s.partition.Close()) })
	synctest.Wait()
	select {
	case <-ended:
		t.Error("closed while the flusher works")
	default:
	}
	second()
	wait(t, "the end of Close", ended)
	s.flushers.Close()
	if err := fatal.Load(); err != nil {
		t.Fatalf("fatal: %v", *err)
	}
	must(t, s.state.Close())
}

// The disk fails while a partition is being closed, with batches on their way and submitters at the door.
func TestFailureWhileClosing(t *testing.T) {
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
		return s.partition.loop.TestHooks().Closed()
	})
	select {
	case <-ended:
		t.Fatal("closed with a batch on its way")
	case <-p.done:
		t.Fatal("answered before the sync")
	default:
	}
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	open()
	if a := p.wait(t); !errors.Is(a.Err, raftgroup.ErrStopped) {
		t.Fatalf("answer after a failed sync: %+v", a)
	}
	wait(t, "the end of Close", ended)
	replicatest.WaitFor(t, fatal.Load)
	if s.held() != 0 {
		t.Fatalf("%d bytes held", s.held())
	}
	s.flushers.Close()
}

// Closing turns away those who wait for room and lets the others end.
func TestCloseWhileSubmittersWait(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openStack(t, gate, 1)
	open := gate.Block()
	payload := make([]byte, 1<<20-batch.HeaderSize-submissionBytes)
	var in []*pending
	for id := range batch.ProducerID(raftgroup.MaxHeldBytes >> 20) {
		in = append(in, s.submit(batchOf(id, 0, 0, 1, payload)))
	}
	<-gate.Blocked
	var turnedAway atomic.Int64
	var waiting sync.WaitGroup
	for id := range batch.ProducerID(5) {
		b := batchOf(100+id, 0, 0, 1, payload)
		h, _ := batch.CheckProduce(b)
		waiting.Go(func() {
			p := newPending()
			if err := s.partition.Submit(&Submission{Batch: b, Header: h, Done: p}); !errors.Is(err, raftgroup.ErrStopped) {
				t.Errorf("submitted to a partition that is being closed: %v", err)
			}
			turnedAway.Add(1)
		})
	}
	ended := background(func() { must(t, s.partition.Close()) })
	wait(t, "the end of those who wait", background(waiting.Wait))
	open()
	for _, p := range in {
		must(t, p.wait(t).Err)
	}
	wait(t, "the end of Close", ended)
	if s.held() != 0 {
		t.Fatalf("%d bytes held", s.held())
	}
	// After the end: no read, no write, and a reader that waits is told.
	if st := s.partition.Status(); st.Ready || st.HighWatermark != batch.Offset(len(in)) {
		t.Errorf("status after the end: %+v", st)
	}
	if _, err := s.partition.Read(nil, 0, 1, true); err == nil || errors.Is(err, fs.ErrClosed) {
		t.Errorf("read after the end: %v", err)
	}
	s.flushers.Close()
	must(t, s.state.Close())
}

// A base snapshot may stand long after the first clock entry. Its log time goes on from there with the time that passes
// here, and does not count what passed before.
func TestLogTimeGoesOnFromTheBase(t *testing.T) {
	table := dedupe.New(dedupe.RulesVersion, 0)
	table.SetClock(5000)
	s := openFilesWith(t, memfs.New(), 1, raftlog.Snapshot{Body: table.AppendTo(nil)}).opened()
	defer s.close()
	must(t, s.produce(batchOf(7, 0, 0, 1, []byte("a"))).Err)
	if got := s.clocks(); len(got) != 0 {
		t.Fatalf("clock entries %v, and no time has passed", got)
	}
	s.clock.Advance(61 * time.Second)
	must(t, s.produce(batchOf(7, 0, 1, 1, []byte("b"))).Err)
	if got := s.clocks(); !slices.Equal(got, []int64{66_000}) {
		t.Fatalf("clock entries %v", got)
	}
}

// More is in flight, and later in the log, than Raft gives out at once to apply.
func TestPagesOfCommittedEntries(t *testing.T) {
	fs := memfs.New()
	s := openStack(t, fs, 1)
	const batches = 2 * raftgroup.TestMaxMessageBytes / (batch.HeaderSize + 10) // of stubs
	var all []*pending
	for range batches / 3 {
		all = append(all, s.submit(batchOf(-1, -1, -1, 3, nil)))
	}
	for i, p := range all {
		if a := p.wait(t); a.Err != nil || a.Base != batch.Offset(3*i) {
			t.Fatalf("answer %d: %+v", i, a)
		}
	}
	for range 2 * batches / 3 {
		all = append(all, s.submit(batchOf(-1, -1, -1, 3, nil)))
	}
	for _, p := range all {
		must(t, p.wait(t).Err)
	}
	s.close()
	s = openStack(t, fs, 1)
	defer s.close()
	if st := s.partition.Status(); st.HighWatermark != batch.Offset(3*len(all)) || st.NextOffset != st.HighWatermark {
		t.Fatalf("status after a restart: %+v, stored were %d", st, 3*len(all))
	}
	if a := s.produce(batchOf(7, 0, 0, 1, nil)); a.Err != nil || a.Base != batch.Offset(3*len(all)) {
		t.Fatalf("%+v", a)
	}
}

// A batch that does not stand at the next offset is not what this replica's rule stored, wherever it stands.
func TestAppliedAtAnotherOffset(t *testing.T) {
	for at := range batch.Offset(3) {
		table := dedupe.New(dedupe.RulesVersion, 0)
		p := &stateMachine{Core: &raftgroup.Core{}, table: table, head: dedupe.NewPendingState(table), highWatermark: 1}
		b := batchOf(7, 0, 0, 1, nil)
		batch.SetOffsetAndTerm(b, at, 1)
		err := p.Apply(time.Time{}, &pb.Entry{Index: new(uint64(2)), Data: b})
		if _, mismatch := errors.AsType[*MismatchError](err); mismatch != (at != 1) || mismatch && (p.highWatermark != 1 || table.Producers() != 0) {
			t.Errorf("at offset %d: %v, high watermark %d", at, err, p.highWatermark)
		}
	}
}

// A partition whose log begins at a later offset says so in every answer.
func TestAnswersNameTheLogStart(t *testing.T) {
	s := openFilesWith(t, memfs.New(), 1, raftlog.Snapshot{LogStart: 5, NextOffset: 5, Body: newborn().Body}).opened()
	defer s.close()
	for _, what := range []string{"batch", "retry"} {
		if a := s.produce(batchOf(7, 0, 0, 3, nil)); a.Base != 5 || a.LogStart != 5 || a.Err != nil {
			t.Errorf("%s: %+v", what, a)
		}
	}
	if a := s.produce(batchOf(7, 0, 9, 1, nil)); a.Base != -1 || a.LogStart != 5 || !errors.Is(a.Err, ErrRejected) {
		t.Errorf("refusal: %+v", a)
	}
	if _, err := s.partition.Read(nil, 4, 1, true); !errors.Is(err, ErrOutOfRange) {
		t.Errorf("read below the log start: %v", err)
	}
	if _, err := s.partition.FindTime(4, 8, 0); !errors.Is(err, ErrOutOfRange) {
		t.Errorf("search below the log start: %v", err)
	}
	newest, err := s.partition.NewestTime(6, 8)
	if found, missing := s.partition.FindTime(6, 8, newest); err != nil || missing != nil || found != 5 {
		t.Errorf("the newest time is %d, %v, and at offset %d, %v", newest, err, found, missing)
	}
	if st := s.partition.Status(); st.LogStart != 5 || st.HighWatermark != 8 {
		t.Errorf("status %+v", st)
	}
}

// observer is a submission that looks at the partition at the moment of its answer.
type observer struct {
	*pending
	partition *Replica
	status    Status
}

func (o *observer) Done(a Ack) {
	o.status = o.partition.Status()
	o.pending.Done(a)
}

// What a status says, and when: the high watermark before the answers that follow from it; what is proposed and not
// committed lies inside the log and is not given to readers; and readers that wait hear when there is no leader any more.
func TestStatusAndReaders(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	open := gate.Block()
	s.start(func(error) {})
	wake := make(waking, 1)
	s.partition.Watch(wake)
	open()
	must(t, s.partition.WaitOpen(t.Context()))
	wait(t, "the waking of a reader when the partition is ready", wake1(wake))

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
		t.Errorf("read of what is not committed: %d bytes, %v", len(data), err)
	}
	if _, err := s.partition.Read(nil, 2, 100, true); !errors.Is(err, ErrOutOfRange) {
		t.Errorf("read behind the log end: %v", err)
	}
	open()
	must(t, o.wait(t).Err)
	if o.status.HighWatermark != 1 {
		t.Errorf("status at the answer: %+v", o.status)
	}
	s.partition.Watch(wake)
	for len(wake) > 0 {
		<-wake
	}
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	s.produce(batchOf(7, 0, 1, 1, nil))
	wait(t, "the waking of a reader when the partition is offline", wake1(wake))
	_ = s.partition.Close()
	s.flushers.Close()
}

// wake1 is closed when wake has got a value.
func wake1(wake <-chan struct{}) <-chan struct{} { return background(func() { <-wake }) }
