package seglog

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// The disk fills up after each number of bytes of the segment or index, and after each number of
// files. Append resumes where it stopped once space is free.
func TestAppendResumesAfterFullDisk(t *testing.T) {
	m := newEntryGen(6)
	entries := m.randomEntries(12, 40)
	kinds := map[string]func(n int) errfs.Injector{
		"segment": func(n int) errfs.Injector {
			return errfs.PathSuffix(logSuffix, errfs.On(errfs.OpWrite, errfs.OnIndex(1, errfs.ShortWrite(n, syscall.ENOSPC))))
		},
		"index": func(n int) errfs.Injector {
			return errfs.PathSuffix(indexSuffix, errfs.On(errfs.OpWrite, errfs.OnIndex(0, errfs.ShortWrite(n, syscall.ENOSPC))))
		},
		"header": func(n int) errfs.Injector {
			return errfs.PathSuffix("9"+logSuffix, errfs.On(errfs.OpWrite, errfs.OnIndex(0, errfs.ShortWrite(n, syscall.ENOSPC))))
		},
		"new file": func(n int) errfs.Injector {
			// 0 and 1 are the first segment
			return errfs.On(errfs.OpCreate, errfs.OnIndex(n+2, errfs.ENOSPC))
		},
	}
	for name, kind := range kinds {
		failures := 0
		for n := 0; n < 500; n += byteStride() {
			disk := vfstest.NewDisk(t, testDir)
			injector := kind(n)
			cfg := testConfig(errfs.Wrap(disk, injector))
			cfg.SegmentEntries = 7
			l := create(t, cfg)
			point := l.End()
			err := l.Append(entries)
			if err == nil {
				t.Logf("%s: %d bytes are enough", name, n)
				break
			}
			failures++
			if !errors.Is(err, syscall.ENOSPC) || errors.Is(err, vfs.ErrSync) {
				t.Fatalf("%s: %v", injector, err)
			}
			done := int(l.LastIndex() - l.FirstIndex() + 1)
			check(t, l, entries[:done], m.rng)

			// The process or the machine may crash here.
			for _, left := range []Config{testConfig(disk.KillClone()), testConfig(disk.CrashClone(50, m.rng))} {
				again, _ := open(t, left, OpenOptions{RecoveryPoint: point, SameBoot: false})
				if got := all(t, again); !prefixOf(got, entries) {
					t.Fatalf("%s: recovered %d entries that were not appended", injector, len(got))
				}
			}
			must(t, l.Append(entries[done:]))
			check(t, l, entries, m.rng)
			must(t, l.Sync())
			must(t, l.Close())
			again, report := open(t, testConfig(disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
			check(t, again, entries, m.rng)
			if report.TruncatedBytes != 0 || report.RewrittenBytes != 0 {
				t.Fatalf("%s: %+v", injector, report)
			}
		}
		if failures == 0 {
			t.Errorf("%s: no failure was injected", name)
		}
	}
}

// After a failed write the caller appends a different entry with the length of the first failed
// one. The remaining failed entries must not reappear.
func TestFailedWriteIsNotResurrected(t *testing.T) {
	m := newEntryGen(7)
	failing := []Entry{m.batch(1, 50), m.batch(1, 50), m.batch(1, 50)}
	other := newEntryGen(8).batch(1, 50)
	disk := vfstest.NewDisk(t, testDir)
	size := 0
	for _, e := range failing {
		size += len(e.Data)
	}
	cfg := testConfig(errfs.Wrap(disk, errfs.PathSuffix(logSuffix, errfs.On(errfs.OpWrite, errfs.OnIndex(1, errfs.ShortWrite(size, syscall.EIO))))))
	l := create(t, cfg)
	if err := l.Append(failing); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	must(t, l.Append([]Entry{other}))
	l, _ = open(t, testConfig(disk.KillClone()), OpenOptions{SameBoot: true})
	check(t, l, []Entry{other}, m.rng)
}

// The kernel wrote back a failed write before it was truncated. After a crash it must not follow
// the entry that replaced it.
func TestFailedWriteIsNotResurrectedByCrash(t *testing.T) {
	m := newEntryGen(7)
	failing := []Entry{m.batch(1, 50), m.batch(1, 50), m.batch(1, 50)}
	size := 0
	for _, e := range failing {
		size += len(e.Data)
	}
	other := newEntryGen(8).batch(1, 50)
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 5))
		disk := vfstest.NewDisk(t, testDir)
		cfg := testConfig(errfs.Wrap(disk, errfs.PathSuffix(logSuffix, errfs.On(errfs.OpWrite, errfs.OnIndex(1, errfs.ShortWrite(size, syscall.EIO))))))
		l := create(t, cfg)
		if err := l.Append(failing); !errors.Is(err, syscall.EIO) {
			t.Fatal(err)
		}
		disk.WriteBack(100, nil)
		must(t, l.Append([]Entry{other}))
		disk.WriteBack(50, rng)
		again, _ := open(t, testConfig(disk.CrashClone(50, rng)), OpenOptions{})
		if got := all(t, again); !prefixOf(got, []Entry{other}) {
			t.Fatalf("seed %d: recovered %d entries that were not appended", seed, len(got))
		}
	}
}

// Leftovers of a failed write are truncated when the next entry starts a new segment, so a sealed
// segment ends cleanly.
func TestRollTruncatesFailedWrite(t *testing.T) {
	m := newEntryGen(7)
	first, failing := m.batch(1, 50), m.batch(1, 50)
	m.resumeAfter([]Entry{first})
	other := m.batch(1, 5000)
	disk := vfstest.NewDisk(t, testDir)
	cfg := testConfig(errfs.Wrap(disk, errfs.PathSuffix(logSuffix, errfs.On(errfs.OpWrite, errfs.OnIndex(2, errfs.ShortWrite(70, syscall.EIO))))))
	l := create(t, cfg)
	must(t, l.Append([]Entry{first}))
	if err := l.Append([]Entry{failing}); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	must(t, l.Append([]Entry{other}))
	if len(l.segments) != 2 {
		t.Fatalf("segments = %d, want 2", len(l.segments))
	}
	l, _ = open(t, testConfig(disk.KillClone()), OpenOptions{SameBoot: true})
	check(t, l, []Entry{first, other}, m.rng)
}

// failsRollRetriably reports whether a roll can be retried after op has failed. A failed sync is
// fatal, and a roll ignores a failure to free spare space.
func failsRollRetriably(op errfs.Op) bool {
	return op.Kind != errfs.OpSyncData && op.Kind != errfs.OpSyncDir && op.Kind != errfs.OpTruncate
}

// After a roll fails at any operation, the caller appends an entry that would fit into the old
// segment. No index is used twice.
func TestAppendAfterFailedRollKeepsIndexesUnique(t *testing.T) {
	for n := 0; ; n++ {
		m := newEntryGen(7)
		first, big := m.batch(1, 50), m.batch(1, 5000)
		m.resumeAfter([]Entry{first})
		small, last := m.batch(1, 50), m.batch(1, 5000)
		disk := vfstest.NewDisk(t, testDir)
		inject := false
		injector := errfs.OnIndex(n, errfs.ENOSPC)
		cfg := testConfig(errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
			if !inject || !failsRollRetriably(op) {
				return nil
			}
			return injector.Inject(op)
		})))
		l := create(t, cfg)
		must(t, l.Append([]Entry{first}))
		inject = true
		err := l.Append([]Entry{big})
		if !injector.Reached() {
			must(t, err)
			return
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("%s: %v", injector, err)
		}
		entries := []Entry{first, small, last}
		must(t, l.Append(entries[1:]))
		must(t, l.Sync())
		check(t, l, entries, m.rng)
		must(t, l.Close())
		again, _ := open(t, testConfig(disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
		check(t, again, entries, m.rng)
		must(t, again.Close())
	}
}

// After a failed fsync the page cache shows data that is not on disk, and later syncs do not cover
// it. Nothing is reported durable, and the next process rewrites everything after the recovery
// point.
func TestFailedSyncIsPermanentUntilReopen(t *testing.T) {
	m := newEntryGen(9)
	disk := vfstest.NewDisk(t, testDir)
	cfg := testConfig(disk)
	l := create(t, cfg)
	entries := m.randomEntries(10, 100)
	must(t, l.Append(entries))
	must(t, l.Sync())
	point := l.End()
	some := m.randomEntries(3, 100)
	must(t, l.Append(some))
	disk.FailSync(syscall.EIO)
	for range 2 {
		if err := l.Sync(); !errors.Is(err, vfs.ErrSync) || !errors.Is(err, syscall.EIO) {
			t.Fatalf("Sync = %v, want vfs.ErrSync and EIO", err)
		}
		if err := l.Append(m.randomEntries(1, 10)); !errors.Is(err, vfs.ErrSync) {
			t.Fatalf("Append = %v, want vfs.ErrSync", err)
		}
	}
	must(t, l.Close())
	entries = append(entries, some...)

	disk = disk.KillClone()
	l, report := open(t, testConfig(disk), OpenOptions{RecoveryPoint: point, SameBoot: true})
	check(t, l, entries, m.rng)
	if report.RewrittenBytes == 0 {
		t.Fatalf("%+v", report)
	}
	l, _ = open(t, testConfig(disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
	check(t, l, entries, m.rng)
}

// A roll syncs the sealed segment, the new segment and the directory.
func TestFailedSyncInRollIsPermanent(t *testing.T) {
	for name, injector := range map[string]errfs.Injector{
		"old segment": errfs.PathSuffix("2"+logSuffix, errfs.On(errfs.OpSyncData, errfs.OnIndex(1, errfs.EIO))),
		"new segment": errfs.PathSuffix("5"+logSuffix, errfs.On(errfs.OpSyncData, errfs.EIO)),
		"directory":   errfs.On(errfs.OpSyncDir, errfs.OnIndex(1, errfs.EIO)),
	} {
		m := newEntryGen(9)
		disk := vfstest.NewDisk(t, testDir)
		cfg := testConfig(errfs.Wrap(disk, injector))
		cfg.SegmentEntries = 3
		l := create(t, cfg)
		entries := m.randomEntries(3, 50)
		must(t, l.Append(entries))
		more := m.randomEntries(1, 50)
		for range 2 {
			if err := l.Append(more); !errors.Is(err, vfs.ErrSync) || !errors.Is(err, syscall.EIO) {
				t.Fatalf("%s: %v", name, err)
			}
			if err := l.Sync(); !errors.Is(err, vfs.ErrSync) {
				t.Fatalf("%s: %v", name, err)
			}
		}
		check(t, l, entries, m.rng)
		must(t, l.Close())
		l, _ = open(t, testConfig(disk.KillClone()), OpenOptions{SameBoot: true})
		check(t, l, entries, m.rng)
		must(t, l.Append(more))
		must(t, l.Sync())
	}
}

// Records are corrupted in an index larger than one search chunk. A read returns the requested
// batch or a *CorruptionError.
func TestSearchInCorruptIndexNeverReturnsWrongBatch(t *testing.T) {
	m := newEntryGen(13)
	disk := vfstest.NewDisk(t, testDir)
	cfg := testConfig(disk)
	cfg.SegmentBytes, cfg.SegmentEntries = 0, 1000
	l := create(t, cfg)
	entries := m.randomEntries(1010, 10)
	must(t, l.Append(entries))
	idx := l.segments[0].idx
	read := func(from batch.Offset) error {
		ranges, err := l.Locate(from, l.NextOffset(), 400, true, nil)
		if err != nil {
			return err
		}
		b, err := l.Read(nil, ranges)
		if err == nil && (len(b) == 0 || !holds(b, entries, int64(from))) {
			t.Fatalf("read from offset %d returned %d wrong bytes", from, len(b))
		}
		return err
	}
	for from := batch.Offset(0); from < l.NextOffset(); from += batch.Offset(byteStride()) {
		must(t, read(from))
	}
	noticed := 0
	for range 800 * *seedFactor {
		at := int64(m.rng.IntN(1000)*recordSize) + []int64{5, 6, 7}[m.rng.IntN(3)]
		var b [1]byte
		must(t, readFull(idx, b[:], at))
		for _, changed := range []byte{byte(m.rng.Uint32()), b[0]} {
			_, err := idx.WriteAt([]byte{changed}, at)
			must(t, err)
			if err = read(batch.Offset(m.rng.Int64N(int64(l.NextOffset())))); err != nil {
				noticed++
				checkCorruption(t, err, testDir)
			}
		}
	}
	if noticed == 0 {
		t.Error("no corruption was detected")
	}
}

func TestReadsFailAfterClose(t *testing.T) {
	s := newStoredLog(t)
	l, _ := open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
	ranges, err := l.Locate(0, l.NextOffset(), 1000, true, nil)
	must(t, err)
	must(t, l.Close())
	_, err = l.Read(nil, ranges)
	_, entryErr := l.Entry(5)
	_, locateErr := l.Locate(0, l.NextOffset(), 1000, true, nil)
	for _, err := range []error{err, entryErr, locateErr, l.Close()} {
		if !errors.Is(err, fs.ErrClosed) {
			t.Errorf("err = %v, want fs.ErrClosed", err)
		}
	}
}

// A full disk can leave an index with a hole, and must not make its intact segment unreadable.
func TestIndexIsRebuiltInMemoryOnFullDisk(t *testing.T) {
	m, disk := newEntryGen(7), vfstest.NewDisk(t, testDir)
	entries := m.randomEntries(12, 40)
	cfg := testConfig(disk)
	cfg.SegmentEntries = 7
	l := create(t, cfg)
	if err := errors.Join(l.Append(entries), l.Sync()); err != nil {
		t.Fatal(err)
	}
	sealed := l.view().segments[0]
	full, err := errfs.Wrap(disk, errfs.On(errfs.OpWrite, errfs.ShortWrite(recordSize, syscall.ENOSPC))).Open(segmentName(cfg.Dir, sealed.first, indexSuffix))
	if err = errors.Join(err, sealed.idx.Truncate(0)); err != nil {
		t.Fatal(err)
	}
	sealed.idx = full
	if got := all(t, l); len(got) != len(entries) || !prefixOf(got, entries) || l.Corrupt() {
		t.Errorf("read %d of %d entries, corrupt: %t", len(got), len(entries), l.Corrupt())
	}
	if size, err := full.Size(); size != 0 || err != nil {
		t.Errorf("size of the index = %d, %v; want no part of it left", size, err)
	}
	l.markCorrupt(&CorruptionError{File: sealed.name}) // as after a transient read error
	if l.VerifyCorrupt(t.Context()); l.Corrupt() {
		t.Error("the intact segment is still marked as corrupt")
	}
}
