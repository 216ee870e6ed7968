package partition

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

var (
	crashSeeds = flag.Int("crash.seeds", 1, "number of scripts in TestCrashAfterEveryOperationLosesNothing")
	crashTurns = flag.Int("crash.turns", testsize.Pick(8, 40),
		"turns per script in TestCrashAfterEveryOperationLosesNothing")
	faultTurns = flag.Int("fault.turns", 10, "turns per script in TestFaultAtEveryOperationLosesNothing")
	crashSeed  = flag.Uint64("crash.seed", 0, "first seed of the crash and fault scripts; 0 derives it from the time")
)

// faultStride is the distance between the disk operations that fail in turn.
var faultStride = testsize.Pick(23, 1)

func firstSeed() uint64 {
	if *crashSeed != 0 {
		return *crashSeed
	}
	return uint64(time.Now().UnixNano())
}

// hookFS calls after following each mutating operation, and keeps copies of segments and snapshots.
type hookFS struct {
	*memfs.FS
	after func()

	mu        sync.Mutex
	deleted   map[string][]byte // deleted segments by name
	snapshots map[string][]byte // every snapshot ever written, by name
}

func newHookFS() *hookFS {
	return &hookFS{FS: memfs.New(), after: func() {}, deleted: map[string][]byte{}, snapshots: map[string][]byte{}}
}

func (f *hookFS) Create(name string) (vfs.File, error) {
	file, err := f.FS.Create(name)
	f.after()
	return f.wrap(file, err)
}

func (f *hookFS) Open(name string) (vfs.File, error) { return f.wrap(f.FS.Open(name)) }

func (f *hookFS) wrap(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &hookFile{File: file, after: f.after}, nil
}

func (f *hookFS) Remove(name string) error {
	if strings.HasSuffix(name, ".log") {
		f.keep(f.deleted, name)
	}
	defer f.after()
	return f.FS.Remove(name)
}

func (f *hookFS) Rename(oldName, newName string) error {
	err := f.FS.Rename(oldName, newName)
	if strings.HasSuffix(newName, ".base") && err == nil {
		f.keep(f.snapshots, newName)
	}
	f.after()
	return err
}

func (f *hookFS) SyncDir(dir string) error {
	defer f.after()
	return f.FS.SyncDir(dir)
}

func (f *hookFS) keep(in map[string][]byte, name string) {
	content := readFile(f.FS, name)
	f.mu.Lock()
	defer f.mu.Unlock()
	in[filepath.Base(name)] = content
}

func readFile(fs vfs.FS, name string) []byte {
	file, err := fs.Open(name)
	if err != nil {
		return nil
	}
	defer file.Close()
	size, _ := file.Size()
	content := make([]byte, size)
	if _, err := file.ReadAt(content, 0); err != nil && err != io.EOF {
		return nil
	}
	return content
}

type hookFile struct {
	vfs.File
	after func()
}

func (f *hookFile) WriteAt(p []byte, off int64) (int, error) {
	defer f.after()
	return f.File.WriteAt(p, off)
}

func (f *hookFile) WriteVAt(bufs [][]byte, off int64) error {
	defer f.after()
	return f.File.WriteVAt(bufs, off)
}

func (f *hookFile) Truncate(size int64) error {
	defer f.after()
	return f.File.Truncate(size)
}

func (f *hookFile) SyncData() error {
	defer f.after()
	return f.File.SyncData()
}

// crash is a disk after a crash, and what the clients knew at that time.
type crash struct {
	fs    *memfs.FS
	boot  byte
	model clientModel
	what  string
}

// A partition runs a long random script, and the disk is cloned after every mutating operation as a
// process crash or power loss would leave it. On each clone:
//
//   - every acknowledged batch at or above the log start offset is stored once, at its offset;
//   - the last five batches of each unexpired producer are deduplicated;
//   - a retried batch with an unknown outcome is stored once;
//   - the state equals a replay of the log.
func TestCrashAfterEveryOperationLosesNothing(t *testing.T) {
	setSegmentBytes(t, 3000)
	first := firstSeed()
	for seed := first; seed < first+uint64(*crashSeeds); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { everyCrash(t, seed) })
	}
}

func everyCrash(t *testing.T, seed uint64) {
	fs := newHookFS()
	c := newScript(t, fs, seed)
	c.wal = true
	rng := rand.New(rand.NewPCG(seed, 6))
	var mu sync.Mutex
	var crashes []crash
	operations := 0
	fs.after = func() {
		mu.Lock()
		defer mu.Unlock()
		operations++
		if rng.IntN(8) == 0 {
			fs.WriteBack(50, rng)
		}
		// Copy the model first: the disk clone need not hold what is acknowledged after this.
		c.mu.Lock()
		known := c.model.clone()
		c.mu.Unlock()
		if rng.IntN(3) == 0 {
			crashes = append(crashes, crash{fs: fs.KillClone(), boot: c.boot, model: known, what: fmt.Sprint("kill after operation ", operations)})
			return
		}
		percent := []int{0, 50, 100}[rng.IntN(3)]
		left := fs.CrashClone(percent, rng)
		crashes = append(crashes, crash{fs: left, boot: c.boot + 1, model: known, what: fmt.Sprintf("power loss after operation %d (%d %%)", operations, percent)})
	}
	drain := func() {
		mu.Lock()
		all := crashes
		crashes = nil
		mu.Unlock()
		for _, k := range all {
			k.check(t)
			if t.Failed() {
				t.Fatalf("%s", k.what)
			}
		}
	}
	must(t, c.open())
	for range *crashTurns {
		c.turn()
		drain()
	}
	c.s.settle()
	c.close()
	drain()
	checkRebuilt(t, c.s)
	checkRecording(t, fs, c.s)
	t.Logf("%d operations, %d producers, log from %d to %d, %d segments and %d snapshots deleted", operations,
		len(c.model.producers), c.s.partition.sm.logStart, c.s.partition.sm.highWatermark, len(fs.deleted), len(fs.snapshots)-len(c.s.files(".base")))
}

// check opens and verifies the disk that a crash left.
func (k crash) check(t *testing.T) {
	t.Helper()
	state, log, err := openLog(k.fs, k.boot, initialSnapshot())
	if err != nil {
		t.Errorf("open: %v", err)
		return
	}
	s := newStack(t, k.fs, state, log)
	s.settings = scriptSettings()
	s.start(s.noFatal)
	if err := s.partition.WaitOpen(t.Context()); err != nil {
		t.Errorf("open: %v", err)
		return
	}
	k.model.check(s)
	s.settle()
	if n := s.host.counted(); n != s.partition.Status().Producers {
		t.Errorf("node counts %d producers, partition has %d", n, s.partition.Status().Producers)
	}
	s.close()
	checkRebuilt(t, s)
}

// check compares a partition with the model, and retries the batches with an unknown outcome.
func (b *clientModel) check(s *stack) {
	s.t.Helper()
	st := s.partition.Status()
	if st.LogStart < b.started || st.LogStart > b.startMax {
		s.t.Errorf("log start offset = %d, want between %d (acknowledged) and %d (requested)", st.LogStart, b.started, b.startMax)
	}
	stored := b.stored(s)
	for _, l := range b.anonymous {
		b.present(s, stored, l)
	}
	for _, id := range slices.Sorted(maps.Keys(b.producers)) {
		p := b.producers[id]
		newest := len(p.batches) - 1
		for newest >= 0 && !s.remembered(p.batches[newest].bytes()) {
			newest--
		}
		for i, l := range p.batches {
			b.present(s, stored, l)
			if i >= p.sure && l.base >= 0 && i > newest {
				s.t.Errorf("producer %d: acknowledged batch %d is not in the producer state", id, i)
			}
			if inWindow := i >= p.sure && i <= newest && i > newest-5 && l.identity.Epoch == p.batches[newest].identity.Epoch; !inWindow {
				continue
			}
			if a := s.produce(l.bytes()); a.Err != nil || a.Decision.Outcome != dedupe.Duplicate || l.base >= 0 && a.Base != l.base {
				s.t.Errorf("producer %d: retry of batch %d, acknowledged with offset %d: %+v", id, i, l.base, a)
			}
		}
		b.sendAgain(s, p)
	}
	b.stored(s)
}

// sendAgain retries the batches with an unknown outcome, in order.
func (b *clientModel) sendAgain(s *stack, p *producerModel) {
	s.t.Helper()
	for i, l := range p.batches {
		if l.base >= 0 {
			continue
		}
		a := s.produce(l.bytes())
		if errors.Is(a.Err, ErrTooManyProducers) && i >= 0 {
			return // retriable
		}
		if a.Err != nil {
			s.t.Errorf("retry of batch %+v: %+v", l.identity, a)
		}
	}
}

// present checks that an acknowledged batch is at its offset, unless that is below the log start
// offset.
func (b *clientModel) present(s *stack, stored map[string]batch.Offset, l sentBatch) {
	s.t.Helper()
	if l.base < 0 || l.base < s.partition.Status().LogStart {
		return
	}
	if at, is := stored[l.key]; !is || at != l.base {
		s.t.Errorf("%+v was acknowledged with offset %d; stored: %v at %d", l.identity, l.base, is, at)
	}
}

// stored reads the whole partition and checks that it holds no duplicate and no rejected batch.
func (b *clientModel) stored(s *stack) map[string]batch.Offset {
	s.t.Helper()
	at := make(map[string]batch.Offset)
	st := s.partition.Status()
	for from := st.LogStart; from < st.HighWatermark; {
		data, err := s.partition.Read(nil, from, 1<<20, true)
		must(s.t, err)
		for len(data) > 0 {
			h, err := batch.CheckStored(data)
			must(s.t, err)
			if h.BaseOffset > from || h.NextOffset() <= from {
				s.t.Fatalf("batch of offsets %d to %d, want %d", h.BaseOffset, h.NextOffset(), from)
			}
			key := string(data[batch.HeaderSize:h.Size])
			if before, twice := at[key]; twice {
				s.t.Errorf("a batch is stored at %d and at %d", before, h.BaseOffset)
			}
			at[key] = h.BaseOffset
			data, from = data[h.Size:], h.NextOffset()
		}
	}
	for _, key := range b.rejected {
		if base, is := at[key]; is {
			s.t.Errorf("rejected batch is stored at %d", base)
		}
	}
	return at
}

// checkRecording replays the whole log, including deleted segments. The replay must match every
// snapshot ever written, and end in the partition's state.
func checkRecording(t *testing.T, fs *hookFS, s *stack) {
	t.Helper()
	whole := memfs.New()
	dir := "data/groups/7"
	must(t, whole.MkdirAll(dir))
	for _, name := range s.files(".log") {
		fs.deleted[name] = readFile(fs.FS, filepath.Join(dir, name))
	}
	for name, content := range fs.deleted {
		file, err := whole.Create(filepath.Join(dir, name))
		must(t, err)
		_, err = file.WriteAt(content, 0)
		must(t, err)
		must(t, file.Close())
	}
	snapshots := map[raftid.Index]snapshot.Snapshot{}
	for name, content := range fs.snapshots {
		b, err := snapshot.Decode(name, content, sections.Schema)
		must(t, err)
		snapshots[b.Index] = b
	}
	r := rebuildFrom(t, snapshot.Snapshot{Index: 1, Term: 1, Body: initialSnapshot().Body})
	compare := func() {
		if b, is := snapshots[r.index]; is {
			delete(snapshots, r.index)
			if d := r.differs(b); d != "" {
				t.Error(d)
			}
		}
	}
	log, _, err := seglog.Open(seglog.Config{FS: whole, Dir: dir, Identity: testIdentity}, seglog.OpenOptions{
		SameBoot: true,
		Visit: func(index raftid.Index, e seglog.Entry, h batch.Header) error {
			compare()
			return r.visit(index, e, h)
		},
	})
	must(t, err)
	compare()
	must(t, log.Close())
	if d := r.differs(s.snapshot()); d != "" {
		t.Error(d)
	}
	if len(snapshots) > 0 {
		t.Errorf("snapshots %v match no position in the log", slices.Collect(maps.Keys(snapshots)))
	}
}

// A partition runs a short random script in which each disk operation fails in turn. After a
// process crash and after a power loss, no acknowledged batch is lost or duplicated. A briefly full
// disk is not fatal.
func TestFaultAtEveryOperationLosesNothing(t *testing.T) {
	setSegmentBytes(t, 3000)
	seed := firstSeed()
	t.Logf("seed %d", seed)
	for _, fault := range []errfs.Injector{
		errfs.EIO, errfs.ENOSPC, errfs.ShortWrite(int(seed%700), syscall.ENOSPC), errfs.ShortWrite(int(seed%700), syscall.EIO),
	} {
		// A seed may draw a short script, so further scripts follow until enough is covered.
		operations := 0
		for next := seed; operations < 100 && next < seed+20 && !t.Failed(); next++ {
			for n := int(seed % uint64(faultStride)); everyFault(t, next, n, fault) && !t.Failed(); n += faultStride {
				operations += faultStride
			}
		}
		if operations < 100 {
			t.Errorf("only %d operations with %v", operations, fault)
		}
	}
}

// atIndex is an errfs.OnIndex injector that records the operation it failed.
type atIndex struct {
	*errfs.Index
	failed atomic.Pointer[errfs.Op]
}

func (i *atIndex) Inject(op errfs.Op) error {
	err := i.Index.Inject(op)
	if err != nil {
		i.failed.Store(&op)
	}
	return err
}

// everyFault fails operation n. It returns false if the script has fewer operations.
func everyFault(t *testing.T, seed uint64, n int, fault errfs.Injector) bool {
	mem := memfs.New()
	at := &atIndex{Index: errfs.OnIndex(n, fault)}
	c := newScript(t, errfs.Wrap(mem, at), seed)
	c.faults, c.wal = true, n/faultStride%2 == 0
	opened := c.open()
	alive := opened == nil
	for k := 0; alive && k < *faultTurns; k++ {
		alive = c.turn()
	}
	if alive {
		c.s.settle()
		c.close()
	}
	op := at.failed.Load()
	if op == nil {
		return false
	}
	what := fmt.Sprintf("seed %d, %v at %+v", seed, at, *op)
	diskFull := strings.Contains(fault.String(), errfs.ENOSPC.String()) && (op.Kind == errfs.OpWrite || op.Kind == errfs.OpCreate)
	if err := c.failure(); err != nil && diskFull {
		t.Errorf("%s: a full disk ended the process: %v", what, err)
	}
	rng := rand.New(rand.NewPCG(seed, uint64(n)))
	for _, k := range []crash{
		{fs: mem.KillClone(), boot: c.boot, model: c.model.clone()},
		{fs: mem.CrashClone([]int{0, 50, 100}[rng.IntN(3)], rng), boot: c.boot + 1, model: c.model.clone()},
	} {
		k.check(t)
		if t.Failed() {
			t.Fatalf("%s, boot %d", what, k.boot)
		}
	}
	return true
}
