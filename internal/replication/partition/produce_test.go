package partition

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestRetryGetsOriginalOffset(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	first := batchOf(7, 0, 0, 3, []byte("abc"))
	if a := s.produce(first); a.Err != nil || a.Base != 0 {
		t.Fatalf("first batch: %+v", a)
	}
	if a := s.produce(batchOf(7, 0, 3, 2, []byte("de"))); a.Err != nil || a.Base != 3 {
		t.Fatalf("second batch: %+v", a)
	}
	if a := s.produce(first); a.Err != nil || a.Base != 0 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry of the first batch: %+v", a)
	}
	if a := s.produce(batchOf(7, 0, 9, 1, []byte("gap"))); !errors.Is(a.Err, ErrRejected) || a.Decision.Reason != dedupe.SequenceGap || a.Base != -1 {
		t.Fatalf("gap: %+v", a)
	}
	if a := s.produce(batchOf(-1, -1, -1, 1, []byte("x"))); a.Err != nil || a.Base != 5 {
		t.Fatalf("batch without a producer: %+v", a)
	}
	if n := len(s.stored()); n != 3 {
		t.Fatalf("%d batches stored, want 3", n)
	}
	if st := s.partition.Status(); st.HighWatermark != 6 || st.NextOffset != 6 || !st.Ready {
		t.Fatalf("unexpected status %+v", st)
	}
}

func TestDuplicateCheckPrecedesSizeLimit(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	small := batchOf(7, 0, 0, 1, []byte("a"))
	s.produce(small)
	large := batchOf(7, 0, 0, 1, make([]byte, testMaxMessageBytes))
	if a := s.produce(large); a.Err != nil || a.Base != 0 {
		t.Fatalf("large retry: %+v", a)
	}
	larger := batchOf(7, 0, 1, 1, make([]byte, testMaxMessageBytes))
	if a := s.produce(larger); !errors.Is(a.Err, ErrTooLarge) {
		t.Fatalf("large batch: %+v", a)
	}
	if a := s.produce(batchOf(7, 0, 1, 1, []byte("b"))); a.Err != nil || a.Base != 1 {
		t.Fatalf("rejected batch consumed a sequence number: %+v", a)
	}
}

func TestNoResponseBeforeFsync(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openStack(t, fs, 1)
	defer s.close()
	gate := make(chan struct{})
	fs.Gate.Store(&gate)

	first := batchOf(7, 0, 0, 1, []byte("a"))
	original := s.submit(first)
	<-fs.Blocked // written, and blocked in fdatasync
	retry := s.submit(first)
	second := s.submit(batchOf(7, 0, 1, 1, []byte("b")))
	s.awaitRetryComparison(retry)
	s.awaitAdmission(second)
	for name, p := range map[string]*pending{"original": original, "retry": retry, "second": second} {
		select {
		case <-p.done:
			t.Fatalf("%s got a response before the fsync: %+v", name, p.ack)
		default:
		}
	}
	if st := s.partition.Status(); st.HighWatermark != 0 {
		t.Fatalf("batch is visible before the fsync: %+v", st)
	}
	fs.Gate.Store(nil)
	close(gate)
	if a, b, c := original.wait(t), retry.wait(t), second.wait(t); a.Base != 0 || b.Base != 0 || c.Base != 1 || a.Err != nil || b.Err != nil || c.Err != nil {
		t.Fatalf("unexpected responses %+v %+v %+v", a, b, c)
	}
}

func TestWaitingBatchesShareOneFsync(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openStack(t, fs, 1)
	defer s.close()
	gate := make(chan struct{})
	fs.Gate.Store(&gate)
	all := []*pending{s.submit(batchOf(1, 0, 0, 1, []byte("a")))}
	<-fs.Blocked
	for id := range batch.ProducerID(50) {
		all = append(all, s.submit(batchOf(id+2, 0, 0, 1, []byte("b"))))
	}
	s.awaitAdmission(all...)
	before := fs.Syncs.Load()
	fs.Gate.Store(nil)
	close(gate)
	for _, p := range all {
		if a := p.wait(t); a.Err != nil {
			t.Fatal(a.Err)
		}
	}
	if n := fs.Syncs.Load() - before; n != 2 {
		t.Fatalf("%d fsyncs, want 2: the running one and one for all waiting batches", n)
	}
}

// Applying entries reads nothing from the segments, neither for new proposals nor at startup. The
// test counts all file reads after the log is opened.
func TestNoPayloadIsReadToApply(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openStack(t, fs, 1)
	for i := range batch.Sequence(100) {
		s.produce(batchOf(7, 0, i, 1, bytes.Repeat([]byte("p"), 1000)))
	}
	if n := fs.Reads.Load(); n > 20 {
		t.Fatalf("%d reads to append and apply 100 batches, want at most 20", n)
	}
	s.close()

	s = openFiles(t, fs, 1)
	s.start(s.noFatal)
	defer s.close()
	opened := fs.Reads.Load()
	must(t, s.partition.WaitOpen(t.Context()))
	s.produce(batchOf(7, 0, 100, 1, []byte("p")))
	if n := fs.Reads.Load() - opened; n != 0 {
		t.Fatalf("%d reads between opening the log and serving, want 0", n)
	}
	if st := s.partition.Status(); st.HighWatermark != 101 {
		t.Fatalf("unexpected status %+v", st)
	}
}

func TestFailedFsyncAcknowledgesNothing(t *testing.T) {
	fs := replicatest.NewGateFS()
	var fatal atomic.Bool
	s := openFiles(t, fs, 1)
	s.start(func(error) { fatal.Store(true) })
	must(t, s.partition.WaitOpen(t.Context()))
	broken := errors.New("input/output error")
	fs.SyncErr.Store(&broken)
	if a := s.produce(batchOf(7, 0, 0, 1, []byte("a"))); !errors.Is(a.Err, raftgroup.ErrStopped) {
		t.Fatalf("response after a failed fsync = %+v, want ErrStopped", a)
	}
	if a := s.produce(batchOf(7, 0, 1, 1, []byte("b"))); !errors.Is(a.Err, raftgroup.ErrOffline) {
		t.Fatalf("response once offline = %+v, want ErrOffline", a)
	}
	replicatest.WaitFor(t, fatal.Load) // a failed fsync ends the process
	if st := s.partition.Status(); st.Ready {
		t.Fatalf("unexpected status %+v", st)
	}
	_ = s.partition.Close()
	s.flushers.Close()
}

func TestNothingIsDecidedBeforeReady(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openStack(t, fs, 1)
	s.produce(batchOf(7, 0, 0, 1, []byte("a")))
	s.close()

	s = openFiles(t, fs, 1)
	open := fs.Block()
	s.start(s.noFatal)
	defer s.close()
	for _, at := range []string{"the vote", "the first entry of the term"} {
		// it becomes leader between the two
		<-fs.Blocked
		if a := s.produce(batchOf(7, 0, 5, 1, []byte("gap"))); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
			t.Fatalf("response while writing %s = %+v, want ErrNotLeader", at, a)
		}
		if _, err := s.partition.Read(nil, 0, 100, true); !errors.Is(err, raftgroup.ErrNotLeader) {
			t.Fatalf("Read while writing %s = %v, want ErrNotLeader", at, err)
		}
		before := open
		open = fs.Block()
		before()
	}
	open()
	must(t, s.partition.WaitOpen(t.Context()))
	if a := s.produce(batchOf(7, 0, 0, 1, []byte("a"))); a.Err != nil || a.Base != 0 {
		t.Fatalf("retry after restart: %+v", a)
	}
}

func TestMailboxLimitBlocksSubmitters(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openStack(t, fs, 1)
	defer s.close()
	gate := make(chan struct{})
	fs.Gate.Store(&gate)
	big := make([]byte, 1<<20)
	var submitted atomic.Int64
	var all sync.WaitGroup
	const n = 40
	for id := range batch.ProducerID(n) {
		b := batchOf(id, 0, 0, 1, big[:1<<20-batch.HeaderSize-submissionBytes])
		all.Go(func() {
			p := s.submit(b)
			submitted.Add(1)
			if a := p.wait(t); a.Err != nil {
				t.Error(a.Err)
			}
		})
	}
	replicatest.WaitFor(t, func() bool { return submitted.Load() == raftgroup.MaxHeldBytes/(1<<20) })
	held := s.partition.loop.HeldBytes()
	if held > raftgroup.MaxHeldBytes || submitted.Load() >= n {
		t.Fatalf("%d bytes held, %d of %d submitted", held, submitted.Load(), n)
	}
	fs.Gate.Store(nil)
	close(gate)
	all.Wait()
	replicatest.WaitFor(t, func() bool {
		return s.partition.loop.HeldBytes() == 0
	})
}

func TestWatchWakesOnCommit(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	defer s.close()
	wake := make(chanWatcher, 1)
	s.partition.Watch(wake)
	s.produce(batchOf(7, 0, 0, 1, []byte("a")))
	<-wake // sent before the response
	s.produce(batchOf(7, 0, 1, 1, []byte("a")))
	s.partition.Watch(wake)
	s.partition.Unwatch(wake)
	s.produce(batchOf(7, 0, 2, 1, []byte("a")))
	select {
	case <-wake:
		t.Fatal("woken a second time, or after Unwatch")
	default:
	}
}

// chanWatcher is a Watcher that signals a channel without blocking.
type chanWatcher chan struct{}

func (w chanWatcher) Changed() {
	select {
	case w <- struct{}{}:
	default:
	}
}

func TestClockEntryPrecedesBatchOncePerInterval(t *testing.T) {
	fs := memfs.New()
	s := openStack(t, fs, 1)
	s.clock.Advance(10 * time.Minute) // no clock entry without a batch
	s.produce(batchOf(7, 0, 0, 1, []byte("a")))
	wall := s.clock.Now().UnixMilli()
	s.clock.Advance(59 * time.Second)
	s.produce(batchOf(7, 0, 1, 1, []byte("b")))
	s.clock.Advance(2 * time.Second)
	s.produce(batchOf(7, 0, 2, 1, []byte("c")))
	if got := s.clocks(); !slices.Equal(got, []int64{wall, wall + 61_000}) {
		t.Fatalf("clock entries %v, want %d and 61 s more", got, wall)
	}
	s.close()

	// Time without a leader does not count: late expiry is safe, early expiry is not.
	s = openStack(t, fs, 1)
	defer s.close()
	s.clock.Advance(time.Hour)
	s.produce(batchOf(7, 0, 3, 1, []byte("d")))
	if got := s.clocks(); got[len(got)-1] != wall+61_000+3_600_000 {
		t.Fatalf("clock entries %v", got)
	}
}

// clocks returns the payloads of the clock entries in the log.
func (s *stack) clocks() []int64 {
	var times []int64
	for i := s.log.Segments().FirstIndex(); i <= s.log.Segments().LastIndex(); i++ {
		e, err := s.log.Segments().Entry(i)
		must(s.t, err)
		if e.Kind == seglog.KindClock {
			var ms int64
			for _, b := range e.Data {
				ms = ms<<8 | int64(b)
			}
			times = append(times, ms)
		}
	}
	return times
}

// A committed batch that deduplication would have rejected takes the partition offline with a
// detailed error.
func TestMismatchTakesThePartitionOffline(t *testing.T) {
	fs := memfs.New()
	s := openStack(t, fs, 1)
	s.produce(batchOf(7, 0, 0, 1, []byte("a")))
	last := s.log.Segments().LastIndex()
	s.close()

	// Bypass the decision, as only a bug could.
	cfg := stackConfig(fs, nil, true)
	log, _, err := seglog.Open(seglog.Config{FS: fs, Dir: cfg.Dir, Identity: cfg.Identity}, seglog.OpenOptions{SameBoot: true})
	must(t, err)
	term, err := log.Term(last)
	must(t, err)
	b := batchOf(7, 0, 5, 1, []byte("gap"))
	batch.SetOffsetAndTerm(b, 1, term)
	must(t, log.Append([]seglog.Entry{{Kind: seglog.KindBatch, Term: term, Data: b}}))
	must(t, log.Sync())
	must(t, log.Close())

	s = openFiles(t, fs, 1)
	s.start(s.noFatal)
	defer s.close()
	err = s.partition.WaitOpen(t.Context())
	m, ok := errors.AsType[*MismatchError](err)
	if !ok || m.Header.BaseSequence != 5 || m.Decision.Reason != dedupe.SequenceGap {
		t.Fatalf("WaitOpen: %v", err)
	}
	if a := s.produce(batchOf(7, 0, 1, 1, []byte("b"))); !errors.Is(a.Err, raftgroup.ErrOffline) {
		t.Fatalf("response of an offline partition = %+v, want ErrOffline", a)
	}
}

// dropProposal is what Raft does with a proposal during a leadership transfer.
func dropProposal([]*pb.Entry) (raftid.Index, error) { return 0, raft.ErrProposalDropped }

// A proposal that Raft drops consumes no offset and no sequence number.
func TestDroppedProposalLeavesNoTrace(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	l.stored(sequence(0))
	sm := l.p.sm
	before := fmt.Sprintf("%+v", sm.status())

	sm.propose = dropProposal
	b := sequence(1)
	original, retry := l.submit(b, -1), l.submit(b, -1)
	c.Run()
	sm.propose = sm.raft.Propose

	wantAckError(t, original, raftgroup.ErrNotLeader)
	wantAckError(t, retry, raftgroup.ErrNotLeader)
	if after := fmt.Sprintf("%+v", sm.status()); after != before {
		t.Fatalf("status %s, before %s", after, before)
	}
	h, _ := batch.CheckProduce(b)
	if d := sm.pending.Decide(h.Identity()); d.Outcome != dedupe.Append {
		t.Fatalf("dropped batch is in the pending state: %+v", d)
	}
}

// retained is what a producer in the crash test knows about one of its batches.
type retained struct {
	bytes []byte
	base  batch.Offset
	acked bool
}

// Producers write while the disk is cloned at random points, as a crash would leave it. Every
// acknowledged batch must be stored once at its offset, retries of each producer's last five
// batches must get their original offsets, and the table must equal a replay of the log.
func TestCrashesLoseNothing(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 1))
	t.Logf("seed %d", seed)
	fs := memfs.New()
	history := make(map[batch.ProducerID][]retained)
	boot := byte(1)
	for crash := range 25 {
		s := openStack(t, fs, boot)
		checkHistory(t, s, history)
		clone := make(chan *memfs.FS)
		stop := make(chan struct{})
		go func() {
			<-stop
			if crash%3 == 0 {
				clone <- fs.KillClone()
			} else {
				boot++
				clone <- fs.CrashClone(rng.IntN(101), rand.New(rand.NewPCG(seed, uint64(crash))))
			}
		}()
		runProducers(s, history, rng.IntN(60)+1, rng.IntN(10)+1, func() { close(stop) })
		fs = <-clone
		s.close()
	}
	s := openStack(t, fs, boot)
	checkHistory(t, s, history)
	s.close()
	checkRebuilt(t, s)
}

// runProducers sends batches and calls crash after n responses. Later responses do not count as
// acknowledged.
func runProducers(s *stack, history map[batch.ProducerID][]retained, n, producers int, crash func()) {
	type sent struct {
		id batch.ProducerID
		at int
		p  *pending
	}
	var flight []sent
	acked := 0
	for acked < n || len(flight) > 0 {
		if acked < n && len(flight) < 3*producers {
			id := batch.ProducerID(len(flight)%producers) + 100
			list := history[id]
			next := batch.Sequence(0)
			if len(list) > 0 {
				h, _ := batch.ParseHeader(list[len(list)-1].bytes)
				next = batch.AddSequence(h.BaseSequence, h.Count)
			}
			b := batchOf(id, 0, next, int32(len(list)%4+1), fmt.Appendf(nil, "%d/%d", id, next))
			history[id] = append(list, retained{bytes: b, base: -1})
			flight = append(flight, sent{id: id, at: len(list), p: s.submit(b)})
			continue
		}
		a := flight[0].p.wait(s.t)
		must(s.t, a.Err)
		if acked < n {
			history[flight[0].id][flight[0].at].base = a.Base
			history[flight[0].id][flight[0].at].acked = true
		}
		flight = flight[1:]
		if acked++; acked == n {
			crash()
		}
	}
}

// checkHistory compares the partition with the acknowledgments and retries each producer's last
// batches.
func checkHistory(t *testing.T, s *stack, history map[batch.ProducerID][]retained) {
	t.Helper()
	at := make(map[string]batch.Offset)
	for _, b := range s.stored() {
		h, _ := batch.ParseHeader(b)
		key := string(b[batch.HeaderSize:])
		if before, twice := at[key]; twice {
			t.Fatalf("batch %q is stored at %d and at %d", key, before, h.BaseOffset)
		}
		at[key] = h.BaseOffset
	}
	for id, list := range history {
		for i, r := range list {
			base, stored := at[string(r.bytes[batch.HeaderSize:])]
			if r.acked && (!stored || base != r.base) {
				t.Fatalf("producer %d batch %d was acknowledged with offset %d; stored %v at %d", id, i, r.base, stored, base)
			}
			if stored {
				list[i].base, list[i].acked = base, true
			}
		}
		// Unacknowledged batches may be lost from some point on. The producer retries them in
		// order.
		from := max(0, len(list)-8)
		for i := max(from, len(list)-5); i < len(list); i++ {
			if list[i].acked && i >= storedEnd(list)-5 {
				if a := s.produce(list[i].bytes); a.Err != nil || a.Base != list[i].base || a.Decision.Outcome != dedupe.Duplicate {
					t.Fatalf("producer %d: retry of batch %d stored at %d: %+v", id, i, list[i].base, a)
				}
			}
		}
		for i := storedEnd(list); i < len(list); i++ {
			a := s.produce(list[i].bytes)
			must(t, a.Err)
			list[i].base, list[i].acked = a.Base, true
		}
	}
}

func storedEnd(list []retained) int {
	n := 0
	for n < len(list) && list[n].acked {
		n++
	}
	return n
}
