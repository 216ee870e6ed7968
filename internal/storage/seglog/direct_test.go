package seglog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

func newTestDirect(bytesMin int64) *Direct {
	return NewDirect(DirectConfig{MemoryBytes: stagingBytesMax, MayReserve: func(int64) bool { return true }, BytesMin: bytesMin})
}

// newDirectLog returns a log of one segment that writes through d.
func newDirectLog(t *testing.T, fsys vfs.FS, d *Direct) *Log {
	t.Helper()
	l := create(t, Config{FS: fsys, Dir: testDir, Identity: testIdentity})
	l.AllowDirect(d)
	return l
}

// writesDirectly appends an entry, and reports whether that was a direct write.
func writesDirectly(t *testing.T, l *Log, e Entry) bool {
	t.Helper()
	before := l.appender.direct.WrittenBytes()
	must(t, l.Append([]Entry{e}))
	return l.appender.direct.WrittenBytes() > before
}

// Direct, cached and buffered writes take turns with truncations, on the operating system's files too.
// Two files share the staging buffers, so a write finds the other file's bytes in them.
func TestDirectFileHoldsAppendsAndZeros(t *testing.T) {
	for name, at := range map[string]struct {
		fs  vfs.FS
		dir string
	}{"memory": {vfstest.NewDisk(t, testDir), testDir}, "disk": {vfs.OS(), t.TempDir()}} {
		d, rng := newTestDirect(100), rand.New(rand.NewPCG(1, 2))
		var models [2]fileModel
		for i := range models {
			file, err := at.fs.Create(fmt.Sprint(at.dir, "/", i))
			must(t, err)
			models[i].file = &bufferedFile{directFile: directFile{File: file}}
			must(t, models[i].append([]byte("header")))
			defer func() { must(t, file.Close()) }()
		}

		for step := range 600 {
			m := &models[rng.IntN(2)]
			if must(t, m.change(d, rng)); rng.IntN(3) == 0 {
				must(t, m.file.SyncData())
			}
			if err := m.check(); err != nil {
				t.Fatalf("%s, step %d: %v", name, step, err)
			}
		}
		if name == "memory" && d.WrittenBytes() < 4*stagingBytesMax {
			t.Errorf("%d bytes were written directly, want several staging buffers", d.WrittenBytes())
		}
	}
}

// fileModel is a file with the bytes that it must hold.
type fileModel struct {
	file *bufferedFile
	want []byte
}

func (m *fileModel) append(b []byte) error {
	off := int64(len(m.want))
	m.want = append(m.want, b...)
	return m.file.WriteVAt([][]byte{b[:len(b)/3], nil, b[len(b)/3:]}, off)
}

func (m *fileModel) change(d *Direct, rng *rand.Rand) error {
	size := 1 + rng.IntN(2*blockBytes)
	switch kind := rng.IntN(20); {
	case kind < 2 || len(m.want) > stagingBytesMax:
		m.want = m.want[:1+rng.IntN(min(len(m.want), 10*blockBytes))]
		return m.file.Truncate(int64(len(m.want)))
	case kind < 4:
		_, err := m.file.renew(int64(len(m.want)), 2*blockBytes)
		return err
	case kind < 7:
		d = nil
	case kind < 9: // up to the end of a block
		size = blockBytes - len(m.want)%blockBytes
	case kind == 9: // around the end of the staging buffer
		size = stagingBytesMax - len(m.want)%blockBytes + rng.IntN(3) - 1
	}

	m.file.direct.Store(d)
	return m.append(bytes.Repeat([]byte{byte(1 + rng.IntN(255))}, size))
}

func (m *fileModel) check() error {
	got := make([]byte, len(m.want)+blockBytes)
	n, _ := m.file.ReadAt(got, 0)
	switch {
	case n < len(m.want) || !bytes.Equal(got[:len(m.want)], m.want):
		return fmt.Errorf("the first %d of %d bytes differ from those appended", len(m.want), n)
	case !isZeros(got[len(m.want):n]):
		return errors.New("bytes other than zeros follow the appended ones")
	}
	return nil
}

// The power fails during each direct write. Any of its sectors may be on the disk, also of the block
// that it shares with synced entries.
func TestTornDirectWriteKeepsSyncedEntries(t *testing.T) {
	disk, gen := vfstest.NewDisk(t, testDir), newEntryGen(1)
	var crashes []vfs.FS
	l := newDirectLog(t, errfs.Wrap(disk, vfstest.Injector(func(errfs.Op) error {
		for range 4 {
			crashes = append(crashes, disk.CrashClone(50, gen.rng))
		}
		return nil
	})), newTestDirect(1))

	var entries []Entry
	torn := 0
	for range 30 {
		point, synced := l.End(), len(entries)
		entries = append(entries, gen.batch(1, 100+gen.rng.IntN(blockBytes)))
		crashes = nil
		if !writesDirectly(t, l, entries[synced]) {
			t.Fatal("the write was not direct")
		}
		must(t, l.Sync())

		for _, crashed := range crashes {
			again, report := open(t, testConfig(crashed), OpenOptions{RecoveryPoint: point})
			if got := all(t, again); len(got) < synced || !prefixOf(got, entries) {
				t.Fatalf("recovered %d entries, want the %d synced ones and at most the next", len(got), synced)
			}
			if report.TruncatedBytes > 0 {
				torn++
			}
		}
	}
	if torn < 30 {
		t.Errorf("%d writes were torn, want at least 30", torn)
	}
}

// An entry that has turned into zeros looks like the zeros after a direct write. The proof of its sync
// must tell them apart.
func TestZeroedEntryIsNoEndOfDirectLog(t *testing.T) {
	disk, gen := vfstest.NewDisk(t, testDir), newEntryGen(2)
	l := newDirectLog(t, disk, newTestDirect(1))
	must(t, l.Append([]Entry{gen.batch(1, 100)}))
	start := int64(l.End().Position)
	must(t, errors.Join(l.Append([]Entry{gen.batch(1, 100)}), l.Sync()))
	proofs := []OpenOptions{{RecoveryPoint: l.End()}, {SameBoot: true}}

	for _, opt := range proofs {
		again, report := open(t, testConfig(disk.KillClone()), opt)
		if again.End() != l.End() || report.TruncatedBytes > 0 {
			t.Fatalf("Open(%+v) ends at %+v with %+v, want a clean end at %+v", opt, again.End(), report, l.End())
		}
	}

	file, err := disk.Open(l.active().name)
	must(t, err)
	_, err = file.WriteAt(make([]byte, int64(l.End().Position)-start), start)
	must(t, errors.Join(err, file.Close()))
	for _, opt := range proofs {
		_, _, err := Open(testConfig(disk.KillClone()), opt)
		if _, corrupt := errors.AsType[*CorruptionError](err); !corrupt {
			t.Errorf("Open(%+v) = %v, want corruption", opt, err)
		}
	}
}

func TestReadLogWritesThroughPageCache(t *testing.T) {
	for name, read := range map[string]func(*Log){
		"UsePageCache": (*Log).UsePageCache,
		"Locate":       func(l *Log) { _, _ = l.Locate(l.NextOffset(), l.NextOffset(), 1, true, nil) },
		"Entry":        func(l *Log) { _, _ = l.Entry(l.LastIndex()) },
	} {
		d, gen := newTestDirect(1), newEntryGen(3)
		d.cfg.CachedBytes = 1500
		l := newDirectLog(t, vfstest.NewDisk(t, testDir), d)

		for i, want := range []bool{true, false, false, true} {
			if i == 1 {
				read(l)
			}
			if got := writesDirectly(t, l, gen.batch(1, 1000)); got != want {
				t.Errorf("%s before append 1: append %d is direct = %t, want %t", name, i, got, want)
			}
		}
	}
}

func TestWriteFallsBackToPageCache(t *testing.T) {
	var faults errfs.Injector
	fail := func(kind errfs.Kind, err error) func(*Log, *Direct) {
		return func(*Log, *Direct) { faults = errfs.On(kind, errfs.Fail(err)) }
	}

	for name, cause := range map[string]func(*Log, *Direct){
		"small write":      func(_ *Log, d *Direct) { d.cfg.BytesMin = 2000 },
		"no memory":        func(_ *Log, d *Direct) { d.takeBuffer(stagingBytesMax) },
		"nearly full disk": func(_ *Log, d *Direct) { d.cfg.MayReserve = func(int64) bool { return false } },
		"corruption mark":  func(l *Log, _ *Direct) { l.markCorrupt(&CorruptionError{File: l.active().name}) },
		"copy on write": func(l *Log, _ *Direct) {
			l.active().buffered.File = copyingFile{l.active().buffered.File}
		},
		"no extension":      func(*Log, *Direct) { faults = errfs.On(errfs.OpAllocate, errfs.OnIndex(1, errfs.EIO)) },
		"no space ahead":    fail(errfs.OpAllocate, syscall.ENOSPC),
		"failed allocation": fail(errfs.OpAllocate, syscall.EIO),
		"unreadable block":  fail(errfs.OpRead, syscall.EIO),
	} {
		faults = errfs.OnIndex(-1, errfs.EIO)
		disk, d, gen := vfstest.NewDisk(t, testDir), newTestDirect(1), newEntryGen(4)
		l := newDirectLog(t, errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error { return faults.Inject(op) })), d)
		cause(l, d)

		entry := gen.batch(1, 1000)
		if writesDirectly(t, l, entry) {
			t.Errorf("%s: the write was direct", name)
		}
		must(t, l.Sync())
		again, _ := open(t, testConfig(disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
		check(t, again, []Entry{entry}, gen.rng)
	}
}

// copyingFile can be extended, but promises no space.
type copyingFile struct{ vfs.File }

func (copyingFile) Reserve(int64, int64) error { return errors.ErrUnsupported }

// thinFS reserves nothing, like a file system on a thinly provisioned volume.
type thinFS struct{ vfs.FS }
type thinFile struct{ vfs.File }

func (f thinFS) Create(name string) (vfs.File, error) {
	file, err := f.FS.Create(name)
	return thinFile{file}, err
}

func (thinFile) Reserve(int64, int64) error { return nil }

// Each part of a large direct write fails after some of its bytes. That leaves the partial entry of a
// process crash, with zeros after it, which needs neither a quarantine file nor the space for one.
func TestFailedDirectWriteIsPermanent(t *testing.T) {
	for _, errno := range []error{syscall.ENOSPC, syscall.EIO} {
		for part := range 2 {
			const earlierWrites = 2 // of the header and the first entry
			fault := errfs.On(errfs.OpWrite, errfs.OnIndex(earlierWrites+part, errfs.ShortWrite(2*blockBytes, errno)))
			disk, gen := vfstest.NewDisk(t, testDir), newEntryGen(5)
			l := newDirectLog(t, thinFS{errfs.Wrap(disk, errfs.PathSuffix(logSuffix, fault))}, newTestDirect(1))
			entries := []Entry{gen.batch(1, 100)}
			must(t, errors.Join(l.Append(entries), l.Sync()))

			err := l.Append([]Entry{gen.batch(1, 2*stagingBytesMax)})
			if !errors.Is(err, errno) || !errors.Is(err, vfs.ErrSync) || !errors.Is(l.Sync(), vfs.ErrSync) {
				t.Fatalf("Append with %s = %v, want a permanent vfs.ErrSync", fault, err)
			}

			again, report := open(t, testConfig(disk.KillClone()), OpenOptions{RecoveryPoint: l.End(), SameBoot: true})
			check(t, again, entries, gen.rng)
			want := int64(part*stagingBytesMax+2*blockBytes) - int64(l.End().Position)
			if report.TruncatedBytes != want || report.QuarantineFile != "" {
				t.Errorf("after %s: %+v, want %d truncated bytes and no quarantine file", fault, report, want)
			}
		}
	}
}

// lazyFile counts the changes that are not durable. It is needed because a synced write of memfs syncs
// the whole file.
type lazyFile struct {
	vfs.File
	unsynced int
	onSync   func()
}

func (f *lazyFile) SyncData() error { f.onSync(); return f.File.SyncData() }

func (f *lazyFile) WriteAt(p []byte, off int64) (int, error) {
	f.unsynced++
	return f.File.WriteAt(p, off)
}

func (f *lazyFile) WriteVAt(bufs [][]byte, off int64) error {
	f.unsynced++
	return f.File.WriteVAt(bufs, off)
}

func (f *lazyFile) Truncate(size int64) error { f.unsynced++; return f.File.Truncate(size) }
func (f *lazyFile) Allocate(size int64) error { f.unsynced++; return f.File.Allocate(size) }

// A synced write covers only its own bytes, so it may replace the sync only if nothing else has changed.
func TestSyncIsSkippedOnlyAfterSyncedWrite(t *testing.T) {
	file, err := vfstest.NewDisk(t, testDir).Create(testDir + "/direct")
	must(t, err)
	lazy := &lazyFile{File: file}
	m := fileModel{file: &bufferedFile{directFile: directFile{File: lazy}}}
	must(t, m.append([]byte("header")))
	d, rng := newTestDirect(100), rand.New(rand.NewPCG(3, 4))

	syncedWrites := 0
	for step := range 1000 {
		// Outside of SyncData, a sync of lazy is a part of a synced write, and covers only that.
		lazy.onSync = func() { lazy.unsynced--; syncedWrites++ }
		must(t, m.change(d, rng))
		if rng.IntN(3) == 0 {
			continue
		}

		must(t, m.file.flush())
		lazy.onSync = func() { lazy.unsynced = 0 }
		if must(t, m.file.SyncData()); lazy.unsynced > 0 {
			t.Fatalf("step %d: SyncData has left %d changes unsynced", step, lazy.unsynced)
		}
	}
	if syncedWrites < 100 {
		t.Errorf("%d writes were synced, want at least 100", syncedWrites)
	}
}

// A truncation returns to the position at which the last direct write has ended, but other bytes are
// before it by then.
func TestDirectWriteForgetsTruncatedBytes(t *testing.T) {
	file, err := vfstest.NewDisk(t, testDir).Create(testDir + "/direct")
	must(t, err)
	m := fileModel{file: &bufferedFile{directFile: directFile{File: file}}}
	m.file.direct.Store(newTestDirect(1))
	must(t, errors.Join(m.append(make([]byte, 100)), m.append([]byte("a deleted payment"))))

	must(t, errors.Join(m.file.Truncate(1), m.file.Truncate(int64(len(m.want)))))
	clear(m.want[1:])
	must(t, errors.Join(m.append([]byte("another")), m.check()))
}

// The buffer is written directly on its own, or together with a large append.
func TestBufferIsWrittenDirectly(t *testing.T) {
	for _, appendBytes := range []int{0, 100 << 10} {
		writes := 0
		disk, gen, d := vfstest.NewDisk(t, testDir), newEntryGen(6), newTestDirect(3)
		l := newDirectLog(t, errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
			if op.Kind == errfs.OpWrite && strings.HasSuffix(op.Path, logSuffix) {
				writes++
			}
			return nil
		})), d)

		entries := []Entry{gen.batch(1, 20<<10)}
		appendBuffered(t, l, entries)
		writes = 0
		if appendBytes > 0 {
			entries = append(entries, gen.batch(1, appendBytes))
			must(t, l.Append(entries[1:]))
		}

		must(t, l.Sync())
		if want := int64(l.End().Position) - headerSize; writes != 1 || d.WrittenBytes() != want {
			t.Errorf("%d writes with %d direct bytes, want one with %d", writes, d.WrittenBytes(), want)
		}
		again, _ := open(t, testConfig(disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
		check(t, again, entries, gen.rng)
	}
}

func TestRollFreesSpaceAheadOfDirectWrites(t *testing.T) {
	disk, gen := vfstest.NewDisk(t, testDir), newEntryGen(7)
	l := newDirectLog(t, disk, newTestDirect(1))
	must(t, l.Append([]Entry{gen.batch(1, 1<<20)}))
	s := l.active()
	end := s.tail.position

	if taken, _ := s.file.Allocated(); taken <= blockEnd(end) || taken > blockEnd(end+end/aheadDivisor) {
		t.Errorf("%d bytes take %d, want a quarter more", end, taken)
	}
	must(t, l.Roll())
	size, _ := s.file.Size()
	if taken, _ := s.file.Allocated(); size != end || taken != blockEnd(end) {
		t.Errorf("%d sealed bytes have a size of %d and take %d", end, size, taken)
	}
}

// A start gives back the space ahead of direct writes, also that of a roll whose truncation has failed.
func TestOpenFreesSpaceAheadOfDirectWrites(t *testing.T) {
	disk, gen := vfstest.NewDisk(t, testDir), newEntryGen(9)
	l := newDirectLog(t, errfs.Wrap(disk, errfs.On(errfs.OpTruncate, errfs.EIO)), newTestDirect(1))
	entries := []Entry{gen.batch(1, 5000), gen.batch(1, 5000)}
	must(t, errors.Join(l.Append(entries[:1]), l.Roll(), l.Append(entries[1:]), l.Sync()))

	again, _ := open(t, testConfig(disk.KillClone()), OpenOptions{RecoveryPoint: l.End()})
	for k, s := range again.segments {
		if !l.segments[k].endsInZeros() || s.endsInZeros() {
			t.Errorf("segment %d must end in zeros before Open, and not after it", k)
		}
	}
	check(t, again, entries, gen.rng)
}

func TestNoSpaceIsCountedWithoutReservations(t *testing.T) {
	d := newTestDirect(1)
	d.cfg.MayReserve = func(bytes int64) bool { t.Errorf("%d bytes were counted", bytes); return true }
	l := newDirectLog(t, vfstest.NewDisk(t, testDir), d)
	l.active().buffered.File = copyingFile{l.active().buffered.File}
	must(t, l.Append([]Entry{newEntryGen(10).batch(1, 1000)}))
}

// A roll removes the zeros after the entries, into which a scan reads ahead. It comes before each read
// of a scrub in turn.
func TestRollDuringScrubIsNoCorruption(t *testing.T) {
	for rollAt, reads := 1, 1; rollAt <= reads; rollAt++ {
		gen := newEntryGen(11)
		l := newDirectLog(t, vfstest.NewDisk(t, testDir), newTestDirect(1))
		for range 10 {
			must(t, l.Append([]Entry{gen.batch(1, 64<<10)}))
		}

		reads = 0
		err := l.Scrub(l.FirstIndex(), func(int) error {
			if reads++; reads == rollAt {
				return l.Roll()
			}
			return nil
		})
		if err != nil || l.Corrupt() {
			t.Errorf("Scrub with a roll before read %d = %v, and marked the log = %t", rollAt, err, l.Corrupt())
		}
	}
}

// Scrub and Patch open the files by name.
func TestScrubAndPatchAfterDirectWrites(t *testing.T) {
	entries := newEntryGen(8).randomEntries(30, 200)
	c, peer := newCopy(t, entries[:10], 100), newCopy(t, entries, 100)
	c.AllowDirect(newTestDirect(1))
	if !writesDirectly(t, c.Log, entries[10]) || !writesDirectly(t, c.Log, entries[11]) || c.scrubAll() != 0 {
		t.Fatal("Scrub reports corruption, or the writes were not direct")
	}

	c.corruptEntries(11)
	if c.scrubAll() != 1 {
		t.Fatal("Scrub misses the corrupt entry")
	}
	if patched, err := c.Patch(t.Context(), []Lender{peer.Lend}); err != nil || patched.Entries != 1 {
		t.Fatalf("Patch = %+v, %v; want one entry", patched, err)
	}

	c.VerifyCorrupt(t.Context())
	c.AllowDirect(newTestDirect(1))
	must(t, c.Append(entries[12:]))
	check(t, c.Log, entries, rand.New(rand.NewPCG(8, 8)))
}
