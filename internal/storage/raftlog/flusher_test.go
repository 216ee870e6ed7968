package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// sink implements Sink with functions.
type sink struct {
	flushed func([]*pb.Message)
	failed  func(error)
}

func (s sink) Flushed(responses []*pb.Message, _ []raftid.Index) { s.flushed(responses) }

func (s sink) Failed(err error) { s.failed(err) }

func fatalIn(t testing.TB) Events {
	fail := func(err error) { t.Errorf("unexpected event: %v", err) }
	return Events{Fatal: fail, Full: fail}
}

// flushNow flushes messages without a flusher.
func (w *Writer) flushNow(messages []*pb.Message) error {
	w.flushing = messages
	return w.resumeFlush()
}

// resumeFlush flushes w.flushing without a flusher. There must be no WAL.
func (w *Writer) resumeFlush() error {
	_, err := w.flush()
	if err == nil {
		w.endFlush()
	}
	return err
}

// A recovery point is written within recorderInterval, or at once after recoveryPointBytes, but not
// on every flush.
func TestRecoveryPointIsWrittenLazily(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newStateFS(t)
		state := createState(t, fs)
		l := newLog(t, fs, state, 1)
		f := NewFlushers(1, state, fatalIn(t))
		defer f.Close()
		w := f.NewWriter(l, sink{func([]*pb.Message) {}, func(err error) { t.Error(err) }})
		point := func(want raftid.Index) {
			t.Helper()
			synctest.Wait()
			if s, _ := state.Group(1); s.RecoveryPoint.Index != want {
				t.Fatalf("recovery point = %+v, want index %d", s.RecoveryPoint, want)
			}
		}
		w.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
		point(0)
		w.Submit(storageAppend(0, 0, 3, entry(3, 2, storedBatch(0, 2, "x"))))
		point(0)
		time.Sleep(recorderInterval) // virtual time
		point(3)
		w.uncoveredBytes = recoveryPointBytes - 1
		w.Submit(storageAppend(0, 0, 4, entry(4, 2, storedBatch(1, 2, "x"))))
		point(4)
		w.Submit(storageAppend(0, 0, 5, entry(5, 2, storedBatch(2, 2, "x"))))
		point(4)
		time.Sleep(2 * recorderInterval)
		point(5)
	})
}

// A flush records only its newest vote, durably before any response, and does not record the same
// vote again.
func TestFlushRecordsNewestVoteOnce(t *testing.T) {
	mem := newStateFS(t)
	state := createState(t, mem)
	l := newLog(t, mem, state, 1)
	f := &Flushers{state: state}
	var disk *memfs.FS
	w := f.NewWriter(l, sink{func([]*pb.Message) { disk = mem.CrashClone(0, nil) }, nil})
	must(t, w.flushNow([]*pb.Message{
		storageAppend(2, 0, 0), storageAppend(2, uint64(logReplica), 0), storageAppend(0, 0, 0), storageAppend(4, 0, 0),
	}))
	onDisk, _ := openState(t, disk, boot1)
	if s, _ := onDisk.Group(1); s.Term != 4 || s.Vote != 0 {
		t.Fatalf("durable state at the response = %+v, want the newest term and vote", s)
	}
	written := state.Written()
	must(t, w.flushNow([]*pb.Message{storageAppend(4, 0, 0), storageAppend(0, 0, 0)}))
	if state.Written() != written {
		t.Fatal("the same vote was recorded again")
	}
	must(t, w.flushNow([]*pb.Message{storageAppend(4, uint64(logReplica), 0)}))
	onDisk, _ = openState(t, disk, boot1)
	if s, _ := onDisk.Group(1); s.Term != 4 || s.Vote != uint64(logReplica) {
		t.Fatalf("durable state at the response = %+v, want the newest term and vote", s)
	}
}

// When a flush fails at any operation, the sink and Fatal are called, and the group acknowledges
// and writes nothing more. Other groups continue.
func TestFailedFlushIsFatalAndStopsWriter(t *testing.T) {
	for _, failure := range []string{"state- write", "state- syncdata", ".log write", ".log syncdata", ".idx write"} {
		t.Run(failure, func(t *testing.T) {
			suffix, kind, _ := strings.Cut(failure, " ")
			var failing atomic.Bool
			mem := newStateFS(t)
			fs := errfs.Wrap(mem, injectIf(func(op errfs.Op) bool {
				return failing.Load() && string(op.Kind) == kind && strings.Contains(op.Path, suffix) && !strings.Contains(op.Path, "/b/")
			}))
			state := createState(t, fs)
			l, other := newLog(t, fs, state, 0), newLog(t, fs, state, 1)
			var fatal, failed atomic.Int32
			f := NewFlushers(1, state, Events{Fatal: func(err error) {
				if !errors.Is(err, syscall.EIO) {
					t.Errorf("Fatal(%v), want EIO", err)
				}
				fatal.Add(1)
			}})
			var responses atomic.Int32
			broken := make(chan struct{})
			w := f.NewWriter(l, sink{func([]*pb.Message) { responses.Add(1) }, func(err error) {
				if !errors.Is(err, syscall.EIO) || failed.Add(1) > 1 {
					t.Errorf("Failed(%v), want EIO once", err)
				}
				close(broken)
			}})
			failing.Store(true)
			w.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
			<-broken
			failing.Store(false)
			w.Submit(storageAppend(0, 0, 3, entry(3, 2, storedBatch(0, 2, "x"))))
			w.Close() // must not block

			if suffix != "state-" { // after a state file error no group can vote
				done := make(chan struct{})
				o := f.NewWriter(other, sink{func([]*pb.Message) { close(done) }, func(err error) { t.Errorf("other group: %v", err) }})
				o.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
				<-done
			}
			f.Close()
			if responses.Load() != 0 || failed.Load() != 1 || fatal.Load() < 1 {
				t.Fatalf("responses = %d, Failed calls = %d, Fatal calls = %d; want 0, 1 and at least 1", responses.Load(), failed.Load(), fatal.Load())
			}
			if last := l.segments.LastIndex(); last > 2 {
				t.Fatalf("entry %d was written after the failed one", last)
			}
		})
	}
}

// injectIf fails the operations that it picks.
type injectIf func(errfs.Op) bool

func (i injectIf) Inject(op errfs.Op) error {
	if i(op) {
		return syscall.EIO
	}
	return nil
}

func (i injectIf) String() string { return "if" }

func TestWriterCloseWaitsOnlyForOwnGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newStateFS(t)
		state := createState(t, mem)
		gate := make(chan struct{})
		var closed atomic.Bool
		fs := errfs.Wrap(mem, hook(func(op errfs.Op) {
			if closed.Load() && op.Kind == errfs.OpSyncData && strings.Contains(op.Path, "/a/") {
				<-gate
			}
		}))
		f := NewFlushers(2, state, fatalIn(t))
		slow, fast := newLog(t, fs, state, 0), newLog(t, fs, state, 1)
		closed.Store(true)
		none := sink{func([]*pb.Message) {}, nil}
		held, other := f.NewWriter(slow, none), f.NewWriter(fast, none)
		held.Close() // nothing was submitted
		held.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
		synctest.Wait()
		held.Submit(storageAppend(0, 0, 3, entry(3, 2, storedBatch(0, 2, "queued later"))))
		other.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
		other.Close()
		if last := fast.segments.LastIndex(); last != 2 {
			t.Fatalf("other log ends at %d after Close, want 2", last)
		}
		var all sync.WaitGroup
		var over atomic.Bool
		all.Go(func() { held.Close(); over.Store(true) })
		synctest.Wait()
		if over.Load() {
			t.Fatal("Close returned during a flush")
		}
		close(gate)
		all.Wait()
		if last := slow.segments.LastIndex(); last != 3 {
			t.Fatalf("log ends at %d after Close, want 3", last)
		}
		f.Close()
	})
}

// A missing replica record never causes entries to be deleted: an interrupted creation leaves none.
func TestCreateGroupNeverReplacesEntries(t *testing.T) {
	fs := newStateFS(t)
	state := createState(t, fs)
	l := newLog(t, fs, state, 1)
	empty, err := fs.Open("groups/b/00000000000000000002.log")
	must(t, err)
	if size, err := empty.Size(); err != nil || size != seglog.HeaderBytes {
		t.Fatalf("empty segment size = %d, %v, want seglog.HeaderBytes", size, err)
	}
	header := make([]byte, seglog.HeaderBytes)
	_, err = empty.ReadAt(header, 0)
	must(t, err)
	if previous := binary.BigEndian.Uint32(header[12:]); previous != uint32(l.snap.Term) {
		t.Fatalf("segment follows term %d, want the snapshot's term %d", previous, l.snap.Term)
	}
	must(t, empty.Close())
	flushOne(t, state, l, storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
	wantPanic(t, "second CreateGroup", func() { _ = CreateGroup(logConfig(fs, state, 1), l.snap) })
	must(t, l.Close())
	l, _, err = OpenGroup(logConfig(fs, state, 1))
	must(t, err)
	if last := l.segments.LastIndex(); last != 2 {
		t.Fatalf("LastIndex after a second CreateGroup = %d, want 2", last)
	}
	must(t, l.Close())
	must(t, state.Close())
	// like restoring an older state file that lacks the group
	must(t, fs.Remove(firstStatePath))
	state = createState(t, fs)
	before, err := fs.List("groups/b")
	must(t, err)
	err = CreateGroup(logConfig(fs, state, 1), l.snap)
	corruption, ok := errors.AsType[*seglog.CorruptionError](err)
	if !ok || !strings.Contains(corruption.File, "groups/b/") {
		t.Fatalf("CreateGroup over existing entries = %v, want a *seglog.CorruptionError", err)
	}
	if after, _ := fs.List("groups/b"); len(after) != len(before) {
		t.Fatalf("files changed from %v to %v", before, after)
	}
}

// A term is a Kafka leader epoch, an int32, so it must not overflow.
func TestOpenRejectsExhaustedTerm(t *testing.T) {
	fs := newStateFS(t)
	state := createState(t, fs)
	must(t, newLog(t, fs, state, 1).Close())
	for _, term := range []uint64{1<<31 - 2, 1<<31 - 1, 1 << 32} {
		_, err := state.SetVote(1, term, uint64(logReplica))
		must(t, err)
		l, _, err := OpenGroup(logConfig(fs, state, 1))
		_, rejected := errors.AsType[*seglog.CorruptionError](err)
		if want := term >= 1<<31-1; rejected != want {
			t.Fatalf("term %d: %v", term, err)
		}
		if err == nil {
			must(t, l.Close())
		}
	}
}

// The machine crashes before each operation of CreateGroup. The group is then complete or can be
// created again.
func TestCreateGroupSurvivesEveryCrash(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 3))
		mem := newStateFS(t)
		must(t, mem.MkdirAll("groups"))
		must(t, mem.SyncDir("/"))
		must(t, createState(t, mem).Close())
		snap := snapshot.Snapshot{
			Cluster: testNode.Cluster, Group: 1, Index: 1, Term: 1,
			Members: snapshot.Members{Voters: []uint64{uint64(logReplica)}}, Body: []byte("body"),
		}
		ended := false
		crashCheck := func(op errfs.Op) {
			disk := mem.CrashClone(int(seed%5)*25, rng)
			state, _ := openState(t, disk, boot2)
			cfg := logConfig(disk, state, 1)
			_, exists := state.Group(1)
			if ended && !exists {
				t.Fatalf("seed %d: group is lost although CreateGroup returned", seed)
			}
			if !exists {
				if err := CreateGroup(cfg, snap); err != nil {
					t.Fatalf("seed %d, before %v: %v", seed, op, err)
				}
			}
			l, _, err := OpenGroup(cfg)
			if err != nil {
				t.Fatalf("seed %d, before %v, exists %v: %v", seed, op, exists, err)
			}
			must(t, l.Close())
			must(t, state.Close())
		}
		fs := errfs.Wrap(mem, hook(crashCheck))
		state, _ := openState(t, fs, boot1)
		must(t, CreateGroup(logConfig(fs, state, 1), snap))
		ended = true
		crashCheck(errfs.Op{Path: "the end"})
		must(t, state.Close())
	}
}

// That includes a group that no flusher has taken yet.
func TestFlushersCloseFlushesQueuedWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newStateFS(t)
		state := createState(t, mem)
		gate := make(chan struct{})
		var shut atomic.Bool
		fs := errfs.Wrap(mem, hook(func(op errfs.Op) {
			if shut.Load() && op.Kind == errfs.OpSyncData && strings.Contains(op.Path, "/a/") {
				<-gate
			}
		}))
		f := NewFlushers(1, state, fatalIn(t))
		first, second := newLog(t, fs, state, 0), newLog(t, fs, state, 1)
		shut.Store(true)
		var responses atomic.Int32
		for _, l := range []*Log{first, second} {
			f.NewWriter(l, sink{func([]*pb.Message) { responses.Add(1) }, nil}).Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
			synctest.Wait()
		}
		var all sync.WaitGroup
		all.Go(f.Close)
		synctest.Wait()
		close(gate)
		all.Wait()
		if responses.Load() != 2 {
			t.Fatalf("responses = %d, want 2", responses.Load())
		}
	})
}

// A failed recovery point write makes the state file unusable, like any other failed write.
func TestFailedRecoveryPointWriteIsFatal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		fs := errfs.Wrap(newStateFS(t), injectIf(func(op errfs.Op) bool { return failing.Load() && op.Kind == errfs.OpWrite }))
		state := createState(t, fs)
		l := newLog(t, fs, state, 1)
		var fatal atomic.Int32
		f := NewFlushers(1, state, Events{Fatal: func(err error) {
			if !errors.Is(err, syscall.EIO) {
				t.Errorf("Fatal(%v), want EIO", err)
			}
			fatal.Add(1)
		}})
		defer f.Close()
		w := f.NewWriter(l, sink{func([]*pb.Message) {}, func(err error) { t.Error(err) }})
		w.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
		w.drain()
		failing.Store(true)
		time.Sleep(2 * recorderInterval) // virtual time
		if fatal.Load() != 1 {
			t.Fatalf("Fatal calls = %d, want 1", fatal.Load())
		}
	})
}

// threeEntries creates a group whose log holds an empty entry and two batches, without a recovery
// point.
func threeEntries(t *testing.T, fs *memfs.FS, state *statefile.File) {
	t.Helper()
	l := newLog(t, fs, state, 1)
	_, err := state.SetVote(1, 2, uint64(logReplica))
	must(t, err)
	must(t, l.segments.Append([]seglog.Entry{
		{Kind: seglog.KindEmpty, Version: 1, Term: 2},
		{Kind: seglog.KindBatch, Term: 2, Data: storedBatch(0, 2, "first")},
		{Kind: seglog.KindBatch, Term: 2, Data: storedBatch(1, 2, "second")},
	}))
	must(t, l.segments.Sync())
	must(t, l.Close())
}

// A bad entry below the recovery point is corruption. Above it, it ends the log after a machine
// crash, but is corruption after a process crash if valid entries follow.
func TestRecoveryPointAndBootDecideCorruption(t *testing.T) {
	for _, c := range []struct {
		hasPoint, sameBoot, corruption bool
	}{
		{hasPoint: false, sameBoot: false, corruption: false},
		{hasPoint: false, sameBoot: true, corruption: true},
		{hasPoint: true, sameBoot: false, corruption: true},
		{hasPoint: true, sameBoot: true, corruption: true},
	} {
		fs := newStateFS(t)
		state := createState(t, fs)
		threeEntries(t, fs, state)
		file, err := fs.Open("groups/b/00000000000000000002.log")
		must(t, err)
		size, err := file.Size()
		must(t, err)
		if c.hasPoint {
			_, err := state.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: 4, Segment: 2, Position: uint32(size)})
			must(t, err)
		}
		second := int64(len(storedBatch(1, 2, "second")))
		_, err = file.WriteAt([]byte{'F'}, size-second-5) // inside "first"
		must(t, err)
		must(t, file.Close())
		cfg := logConfig(fs, state, 1)
		cfg.SameBoot = c.sameBoot
		l, report, err := OpenGroup(cfg)
		if _, corruption := errors.AsType[*seglog.CorruptionError](err); corruption != c.corruption {
			t.Errorf("%+v: %v", c, err)
		}
		if err == nil {
			if report.Entries != 1 || l.segments.LastIndex() != 2 {
				t.Errorf("%+v: %+v", c, report)
			}
			must(t, l.Close())
		}
	}
}

// A restart replays from the newest snapshot even if the log has earlier entries. Raft starts with
// the recorded commit index.
func TestRestartReplaysFromNewestSnapshot(t *testing.T) {
	fs := newStateFS(t)
	state := createState(t, fs)
	l := newLog(t, fs, state, 1)
	_, err := state.SetVote(1, 2, uint64(logReplica))
	must(t, err)
	must(t, l.segments.Append([]seglog.Entry{
		{Kind: seglog.KindEmpty, Version: 1, Term: 2},
		{Kind: seglog.KindBatch, Term: 2, Data: storedBatch(0, 2, "first")},
	}))
	must(t, l.segments.Roll())
	must(t, l.segments.Append([]seglog.Entry{{Kind: seglog.KindBatch, Term: 2, Data: storedBatch(1, 2, "second")}}))
	must(t, l.segments.Sync())
	cfg := logConfig(fs, state, 1)
	must(t, l.AddSnapshot(snapshot.Snapshot{
		Cluster: cfg.Identity.Cluster, Group: 1, Index: 3, Term: 2, NextOffset: 1,
		Members: snapshot.Members{Voters: []uint64{uint64(logReplica)}}, Body: []byte("later"),
	}))
	must(t, l.Close())
	for _, commit := range []raftid.Index{3, 4} {
		_, err := state.SetCommit(1, commit-1) // the first value is before the snapshot
		must(t, err)
		_, err = state.SetCommit(1, commit)
		must(t, err)
		l, _, err := OpenGroup(cfg)
		must(t, err)
		hard, _, _ := l.InitialState()
		if string(l.LoadedSnapshot().Body) != "later" || hard.GetCommit() != uint64(commit) {
			t.Errorf("snapshot = %+v, hard state = %v; want the later snapshot and the recorded commit", l.LoadedSnapshot(), hard)
		}
		if first, _ := l.FirstIndex(); first != 2 {
			t.Errorf("FirstIndex = %d, want 2", first)
		}
		if term, err := l.Term(3); err != nil || term != 2 {
			t.Errorf("Term of the snapshot = %d, %v, want 2", term, err)
		}
		l.BeginReady()
		if got, err := l.Entries(4, 5, 1<<20); err != nil || len(got) != 1 || got[0].GetIndex() != 4 {
			t.Errorf("entries to apply = %v, %v, want entry 4", got, err)
		}
		l.EndReady()
		l.Applied(4)
		must(t, l.Close())
	}
}

// Entries returns as many entries as fit, to the byte, and at least one. The caller owns the slice.
func TestEntriesRespectsMaxSize(t *testing.T) {
	fs := newStateFS(t)
	state := createState(t, fs)
	threeEntries(t, fs, state)
	l, _, err := OpenGroup(logConfig(fs, state, 1))
	must(t, err)
	defer l.Close()
	for _, ready := range []bool{false, true} {
		l.inReady = ready
		all, err := l.Entries(2, 5, 1<<20)
		must(t, err)
		size := uint64(0)
		for n, e := range all {
			size += uint64(proto.Size(e))
			for less, want := range []int{n + 1, max(n, 1)} {
				if got, err := l.Entries(2, 5, size-uint64(less)); err != nil || len(got) != want {
					t.Errorf("ready %v: %d entries in %d bytes, want %d, %v", ready, len(got), size-uint64(less), want, err)
				}
			}
		}
		all[0] = nil
		if again, _ := l.Entries(2, 5, 1<<20); again[0] == nil {
			t.Errorf("ready %v: the returned slice is shared", ready)
		}
	}
	l.inReady = false
}

// The command encoding is part of the peer protocol, and data that is neither a command nor a batch
// never enters a log.
func TestCommandEncodingAndInvalidEntryData(t *testing.T) {
	if got := EncodeCommand(seglog.KindClock, []byte{5}); !bytes.Equal(got, []byte{0xff, 17, 0, 1, 5}) {
		t.Errorf("EncodeCommand = %x, want ff11000105", got)
	}
	high := storedBatch(0, 2, "x")
	high[0] = 0x80
	for name, data := range map[string][]byte{"short": make([]byte, batch.HeaderSize-1), "negative offset": high} {
		wantPanic(t, name, func() { toLog(entry(2, 2, data)) })
	}
}
