package partition

import (
	"errors"
	"io"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

const (
	testReplica = raftid.Replica(1<<32 | 1)
	testGroup   = raftid.Group(7)
)

var testIdentity = seglog.Identity{Cluster: [16]byte{1}, Group: testGroup, Replica: testReplica, Topic: [16]byte{2}, Partition: 0}

// testMaxMessageBytes is max.message.bytes in the tests.
const testMaxMessageBytes = 1048588

func testSettings() *Settings {
	return &Settings{
		MaxMessageBytes:    testMaxMessageBytes,
		TimestampBeforeMax: math.MaxInt64, TimestampAfterMax: math.MaxInt64,
		ProducerExpiration: 24 * time.Hour, ProducerEvictionMinAge: 15 * time.Minute, ProducersMax: 100_000,
		Retention: -1, RetentionBytes: -1, SegmentAge: 7 * 24 * time.Hour,
	}
}

// testHost is the Host of one replica.
type testHost struct {
	testTopic
	testCoordinator
	shares testShareHost

	full     atomic.Bool
	version3 atomic.Bool   // the cluster is not finalized to version 4
	version4 atomic.Bool   // the cluster is not finalized to version 5
	version5 atomic.Bool   // the cluster is not finalized to version 6
	rules    atomic.Uint32 // 0 keeps the version of the log

	mu         sync.Mutex
	stale      atomic.Bool
	producers  int
	cap        int // producer limit; 0 for none
	corruption []error
	held       bool // background jobs wait in jobs
	jobs       []func()

	jobsStarted, jobsEnded atomic.Int64
	resends                atomic.Int64

	keyBudget *keyindex.Budget
	keyCounts keydedup.Counts
}

func (h *testHost) DiskFull() bool { return h.full.Load() }

func (h *testHost) DiskLow() bool { return h.full.Load() }

func (h *testHost) ClaimSpace(int) bool { return !h.full.Load() }

func (h *testHost) MetadataStale() bool { return h.stale.Load() }

func (h *testHost) RecoveringReplicas() int { return 0 }

func (h *testHost) Rules() uint16 { return uint16(h.rules.Load()) }

func (h *testHost) RecordsAppendTimes() bool { return !h.version5.Load() }

func (h *testHost) ProducerExpirationMin() time.Duration { return 0 }

func (h *testHost) Background(work func()) {
	h.jobsStarted.Add(1)
	job := func() {
		work()
		h.jobsEnded.Add(1)
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.held {
		h.jobs = append(h.jobs, job)
		return
	}
	go job()
}

// hold queues background jobs from now on. release runs them and stops queueing.
func (h *testHost) hold() (release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.held = true
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.held = false
		for _, job := range h.jobs {
			go job()
		}
		h.jobs = nil
	}
}

func (h *testHost) ReserveProducer() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.cap > 0 && h.producers >= h.cap {
		return false
	}
	h.producers++
	return true
}

func (h *testHost) Conditions(leads bool) raftgroup.Conditions {
	h.mu.Lock()
	defer h.mu.Unlock()
	return raftgroup.ProducerLimit.If(!leads && h.cap > 0 && h.producers >= h.cap)
}

func (h *testHost) ClockCorrection() time.Duration { return 0 }

func (h *testHost) CountProducers(n int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.producers += n
}

func (h *testHost) ProducersRemoved(int, bool) {}

func (h *testHost) CountResend() { h.resends.Add(1) }

func (h *testHost) LeadershipChanged(raftgroup.Leadership) {}

func (h *testHost) ReportCorruption(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.corruption = append(h.corruption, err)
}

// counted returns the node's producer count.
func (h *testHost) counted() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.producers
}

func (h *testHost) corruptions() []error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.corruption)
}

// stack is one partition on a real log, state file and flushers.
type stack struct {
	t         testing.TB
	fs        vfs.FS
	state     *statefile.File
	flushers  *raftlog.Flushers
	log       *raftlog.Log
	clock     *replicatest.Clock
	settings  *Settings
	host      *testHost
	partition *Replica
}

// segmentBytes is the segment size of the tests' logs.
var segmentBytes = int64(64 << 10)

// setSegmentBytes changes segmentBytes for one test.
func setSegmentBytes(t testing.TB, n int64) {
	before := segmentBytes
	segmentBytes = n
	t.Cleanup(func() { segmentBytes = before })
}

func stackConfig(fs vfs.FS, state *statefile.File, sameBoot bool) raftlog.Config {
	return raftlog.Config{
		FS:           fs,
		Dir:          "data/groups/7",
		Identity:     testIdentity,
		State:        state,
		SameBoot:     sameBoot,
		SegmentBytes: segmentBytes,
		Sections:     sections.Schema,
	}
}

// openStack opens a partition, creating it if needed, and waits until it is ready.
func openStack(t testing.TB, fs vfs.FS, boot byte) *stack {
	t.Helper()
	return openFiles(t, fs, boot).opened()
}

// openWith is openStack with modified settings.
func openWith(t testing.TB, fs vfs.FS, boot byte, change func(*Settings)) *stack {
	t.Helper()
	s := openFiles(t, fs, boot)
	change(s.settings)
	return s.opened()
}

// openFiles opens a partition's files; opened or start then starts it. boot is the machine's boot
// ID. If it differs from the one that wrote the files, the machine has rebooted.
func openFiles(t testing.TB, fs vfs.FS, boot byte) *stack {
	t.Helper()
	return openFilesWith(t, fs, boot, initialSnapshot())
}

// openFilesWith is openFiles, but creates a missing partition with the offsets and table of base.
func openFilesWith(t testing.TB, fs vfs.FS, boot byte, base snapshot.Snapshot) *stack {
	t.Helper()
	state, log, err := openLog(fs, boot, base)
	must(t, err)
	return newStack(t, fs, state, log)
}

func newStack(t testing.TB, fs vfs.FS, state *statefile.File, log *raftlog.Log) *stack {
	return &stack{t: t, fs: fs, state: state, log: log, clock: replicatest.NewClock(), settings: testSettings(), host: &testHost{}}
}

// initialSnapshot returns the snapshot of a partition without producers.
func initialSnapshot() snapshot.Snapshot {
	return snapshot.Snapshot{Body: dedupe.New(dedupe.RulesVersion, 0).AppendTo(nil)}
}

// openLog opens the files. On an error it closes what it has opened.
func openLog(fs vfs.FS, boot byte, base snapshot.Snapshot) (_ *statefile.File, _ *raftlog.Log, err error) {
	if err := errors.Join(fs.MkdirAll("data/groups"), fs.SyncDir("data"), fs.SyncDir(".")); err != nil {
		return nil, nil, err
	}
	state, report, err := statefile.Open(fs, "data", [16]byte{boot})
	if errors.Is(err, statefile.ErrNotExist) {
		report.SameBoot = true
		state, err = statefile.Create(fs, "data", statefile.NodeIdentity{Cluster: testIdentity.Cluster, Node: 1}, [16]byte{boot})
	}
	if err != nil {
		return nil, nil, err
	}
	cfg := stackConfig(fs, state, report.SameBoot)
	if _, err := raftlog.ReplayWAL(state, func(raftid.Group) string { return cfg.Dir }, cfg.Sections); err != nil {
		return nil, nil, errors.Join(err, state.Close())
	}
	if _, exists := state.Group(testGroup); !exists {
		base.Cluster, base.Group, base.Index, base.Term = testIdentity.Cluster, testGroup, 1, 1
		base.Members.Voters = []uint64{uint64(testReplica)}
		if err := raftlog.CreateGroup(cfg, base); err != nil {
			return nil, nil, errors.Join(err, state.Close())
		}
	}
	log, _, err := raftlog.OpenGroup(cfg)
	if err != nil {
		return nil, nil, errors.Join(err, state.Close())
	}
	if err := state.FinishRecovery(); err != nil {
		return nil, nil, errors.Join(err, log.Close(), state.Close())
	}
	return state, log, nil
}

// opened starts the partition and waits until it is ready. A fatal error fails the test.
func (s *stack) opened() *stack {
	s.t.Helper()
	s.start(s.noFatal)
	must(s.t, s.partition.WaitOpen(s.t.Context()))
	return s
}

func (s *stack) noFatal(err error) { s.t.Errorf("fatal: %v", err) }

func (s *stack) start(fatal func(error)) {
	s.t.Helper()
	s.startWith(raftlog.Events{Fatal: fatal, Full: func(error) {}})
}

func (s *stack) startWith(events raftlog.Events) {
	s.t.Helper()
	s.flushers = raftlog.NewFlushers(2, s.state, events)
	var err error
	s.partition, err = Open(testReplica, s.config(), s.host, s.settings)
	must(s.t, err)
}

func (s *stack) config() raftgroup.Config {
	return raftgroup.Config{Log: s.log, Flushers: s.flushers, Clock: s.clock, Logger: quiet()}
}

func (s *stack) close() {
	s.t.Helper()
	must(s.t, s.partition.Close())
	s.flushers.Close()
	must(s.t, s.state.Close())
}

// do runs f on the loop goroutine and returns after that turn is published.
func (s *stack) do(f func(now time.Time)) {
	s.t.Helper()
	ran := make(chan struct{})
	if !s.partition.loop.Post(func(now time.Time) {
		f(now)
		s.partition.sm.afterTurn = append(s.partition.sm.afterTurn, func() { close(ran) })
	}) {
		s.t.Fatal("partition is closed")
	}
	select {
	case <-ran:
	case <-time.After(30 * time.Second):
		s.t.Fatal("timed out waiting for the loop to run a task")
	}
}

// awaitAdmission waits until the turns that took the batches have ended. Only then are their
// entries with the flushers, and the bytes of retries released.
func (s *stack) awaitAdmission(batches ...*pending) {
	s.t.Helper()
	for _, p := range batches {
		wait(s.t, "the loop to take a batch", p.taken)
	}
	s.do(func(time.Time) {})
}

// awaitRetryComparison waits until the loop has taken a retry, which keeps its buffer until its
// original is written.
func (s *stack) awaitRetryComparison(retry *pending) {
	s.t.Helper()
	for waits := false; !waits && !retry.ended(); {
		s.do(func(time.Time) {
			c := s.partition.sm.retryComparisons
			waits = c != nil && slices.ContainsFunc(c.waiting, func(w *retryComparison) bool { return w.s.Done == retry })
		})
	}
}

// settle waits until no entry, task, snapshot or deletion is pending.
func (s *stack) settle() {
	s.t.Helper()
	replicatest.WaitFor(s.t, s.staysIdle)
}

// staysIdle reports whether several turns pass without a proposal, a flush or a background job. One
// turn is not enough: the result of a flush or job arrives in the next turn, which may defer a task
// to a third, whose work only a fourth can see.
func (s *stack) staysIdle() bool {
	s.t.Helper()
	core := s.partition.sm.raft
	jobs := s.host.jobsEnded.Load()
	var applied raftid.Index
	s.do(func(time.Time) { applied = core.Applied() })

	idle := true
	for turn := 0; idle && turn < 5; turn++ {
		s.do(func(time.Time) {
			busy := core.LastIndex() > applied || s.partition.loop.Flushing() || s.host.jobsStarted.Load() > jobs ||
				s.partition.sm.digestJob.running
			idle = !busy || core.Offline() != nil
		})
	}
	return idle
}

// maintain runs maintenance tasks and waits until they are done.
func (s *stack) maintain(tasks raftgroup.MaintenanceTask) {
	s.t.Helper()
	maintain(s.partition, tasks)
	s.settle()
}

// maintain schedules maintenance tasks. TaskRetention deletes all that the partition itself
// considers expired.
func maintain(p *Replica, tasks raftgroup.MaintenanceTask) {
	if tasks&raftgroup.TaskRetention != 0 {
		p.ApplyRetention(math.MaxInt64)
	}
	p.ScheduleMaintenance(tasks &^ raftgroup.TaskRetention)
}

// roll rolls the active segment and waits until the next one has its snapshot.
func (s *stack) roll() {
	s.t.Helper()
	s.do(func(time.Time) { s.partition.sm.raft.RequestRoll() })
	s.settle()
}

// kinds returns the kinds of all retained log entries.
func (s *stack) kinds() []seglog.Kind {
	s.t.Helper()
	var kinds []seglog.Kind
	log := s.log.Segments()
	for i := log.FirstIndex(); i <= log.LastIndex(); i++ {
		e, err := log.Entry(i)
		must(s.t, err)
		kinds = append(kinds, e.Kind)
	}
	return kinds
}

func quiet() *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pending is a Completion that the test can wait for.
type pending struct {
	taken, done chan struct{}
	ack         Ack
	batch       []byte // owned by the partition until ReleaseBuffer
	size        int
	dead        bool // its process was killed
}

func newPending() *pending { return &pending{taken: make(chan struct{}), done: make(chan struct{})} }

// ReleaseBuffer overwrites the batch, as the next request on a connection would.
func (p *pending) ReleaseBuffer() {
	for i := range p.batch {
		p.batch[i] = 0xee
	}
	close(p.taken)
}

func (p *pending) Done(a Ack) {
	select {
	case <-p.taken:
	default:
		panic("Done before ReleaseBuffer")
	}
	p.ack = a
	close(p.done)
}

func (p *pending) wait(t testing.TB) Ack {
	t.Helper()
	select {
	case <-p.done:
		return p.ack
	case <-time.After(30 * time.Second):
		t.Fatal("timed out waiting for a response")
		return Ack{}
	}
}

// submit submits a copy of b, which the partition may modify.
func (s *stack) submit(b []byte) *pending {
	s.t.Helper()
	mine := append([]byte(nil), b...)
	h, fault := batch.CheckProduce(mine)
	if fault != batch.FaultNone {
		s.t.Fatalf("invalid test batch: %v", fault)
	}
	p := newPending()
	p.batch, p.size = mine, len(mine)
	must(s.t, s.partition.Submit(&Submission{Batch: mine, Header: h, Done: p}))
	return p
}

func (s *stack) produce(b []byte) Ack {
	s.t.Helper()
	return s.submit(b).wait(s.t)
}

// stored reads the partition from offset 0 and returns its batches.
func (s *stack) stored() [][]byte {
	s.t.Helper()
	var all [][]byte
	for next := batch.Offset(0); ; {
		data, err := s.partition.Read(nil, next, 1<<20, true)
		must(s.t, err)
		if len(data) == 0 {
			return all
		}
		for len(data) > 0 {
			h, err := batch.CheckStored(data)
			must(s.t, err)
			if h.BaseOffset != next {
				s.t.Fatalf("batch at offset %d, want %d", h.BaseOffset, next)
			}
			all = append(all, data[:h.Size])
			data, next = data[h.Size:], h.NextOffset()
		}
	}
}

// entryOf returns a committed entry.
func entryOf(index uint64, data []byte) *pb.Entry {
	return &pb.Entry{Type: pb.EntryNormal.Enum(), Index: &index, Data: data}
}

var (
	batchOf       = replicatest.Batch
	withTimestamp = replicatest.WithTimestamp
	keyed         = replicatest.Keyed
	consume       = replicatest.Consume
)
