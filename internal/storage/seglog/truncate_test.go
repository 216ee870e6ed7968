package seglog

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// opened returns an open log with 23 entries in segments that start at 2, 10 and 18.
func opened(t testing.TB) (*Log, *storedLog) {
	s := newStoredLog(t)
	l, _ := open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
	return l, s
}

func TestRollSealsActiveSegment(t *testing.T) {
	l, s := opened(t)
	rng := rand.New(rand.NewPCG(1, 1))
	for range 2 { // the second time the active segment is empty
		must(t, l.Roll())
		if end := l.End(); end != (RecoveryPoint{Index: 24, Segment: 25, Position: headerSize}) {
			t.Fatalf("End = %+v, want the header of segment 25", end)
		}
		check(t, l, s.entries, rng)
	}
	again, report := open(t, testConfig(s.disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End(), From: 25})
	check(t, again, s.entries, rng)
	// A sealed segment's index is durable too, or every segment would be scanned after a machine
	// crash.
	if slices.ContainsFunc(report.RebuiltIndexes, func(name string) bool { return filepath.Base(name) != "00000000000000000025.idx" }) {
		t.Errorf("rebuilt indexes = %v, want at most the active one", report.RebuiltIndexes)
	}
	m := newEntryGen(1)
	m.resumeAfter(s.entries)
	more := append(s.entries, m.randomEntries(3, 50)...)
	must(t, l.Append(more[23:]))
	check(t, l, more, rng)
}

// Roll fails at each disk operation. The next Roll or Append completes it, and the log stays
// usable.
func TestFailedRollCanBeRetried(t *testing.T) {
	for n := 0; ; n++ {
		for _, again := range []bool{true, false} {
			l, s := opened(t)
			must(t, l.Close())
			injector := errfs.OnIndex(n, errfs.ENOSPC)
			inject := false
			s.cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
				if !inject || !failsRollRetriably(op) {
					return nil
				}
				return injector.Inject(op)
			}))
			l, _ = open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
			inject = true
			err := l.Roll()
			if !injector.Reached() {
				must(t, err)
				return
			}
			if !errors.Is(err, syscall.ENOSPC) || errors.Is(err, vfs.ErrSync) || l.End() != s.point {
				t.Fatalf("%s: err = %v, End = %+v; want ENOSPC and an unchanged end", injector, err, l.End())
			}
			if again {
				must(t, l.Roll())
			}
			m := newEntryGen(1)
			m.resumeAfter(s.entries)
			entries := append(slices.Clone(s.entries), m.batch(1, 50))
			must(t, l.Append(entries[23:]))
			check(t, l, entries, m.rng)
			if l.End().Segment != 25 {
				t.Fatalf("%s: End = %+v, want segment 25", injector, l.End())
			}
		}
	}
}

func TestDropBeforeRemovesOldSegments(t *testing.T) {
	l, s := opened(t)
	rng := rand.New(rand.NewPCG(1, 1))
	ranges, err := l.Locate(0, l.NextOffset(), 1<<20, true, nil)
	must(t, err)
	for _, first := range []raftid.Index{0, 1, 2} {
		must(t, l.DropBefore(first))
		check(t, l, s.entries, rng)
	}
	for _, first := range []raftid.Index{3, 9, 17, 19, 25, 1000} {
		if err := l.DropBefore(first); !errors.Is(err, ErrOutOfRange) {
			t.Fatalf("DropBefore(%d) = %v, want ErrOutOfRange", first, err)
		}
	}
	for k, first := range []raftid.Index{10, 18} {
		must(t, l.DropBefore(first))
		checkFrom(t, l, first, s.entries, rng)
		for _, disk := range []vfs.FS{s.disk, s.disk.CrashClone(0, nil)} {
			names, err := disk.List(testDir)
			must(t, err)
			if want := 2 * (2 - k); len(names) != want || names[0] != segmentName("", first, indexSuffix) {
				t.Fatalf("unexpected files after DropBefore(%d): %v", first, names)
			}
		}
		for _, before := range []raftid.Index{2, first} {
			must(t, l.DropBefore(before))
		}
		if _, err := l.Read(nil, ranges); !errors.Is(err, ErrOutOfRange) || errors.Is(err, fs.ErrClosed) {
			t.Fatalf("Read of dropped data = %v, want ErrOutOfRange", err)
		}
		again, _ := open(t, testConfig(s.disk.KillClone()), OpenOptions{RecoveryPoint: s.point, SameBoot: true})
		checkFrom(t, again, first, s.entries, rng)
	}
	must(t, l.Close())
	if err := l.DropBefore(18); !errors.Is(err, fs.ErrClosed) {
		t.Fatalf("DropBefore after Close = %v, want fs.ErrClosed", err)
	}
}

// DropBefore fails at each disk operation. The segments leave the log anyway, and the next call
// removes their files.
func TestFailedDropBeforeCanBeRetried(t *testing.T) {
	for n := 0; ; n++ {
		l, s := opened(t)
		must(t, l.Close())
		injector := errfs.OnIndex(n, errfs.EIO)
		inject := false
		s.cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
			if !inject {
				return nil
			}
			return injector.Inject(op)
		}))
		l, _ = open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
		inject = true
		err := l.DropBefore(18)
		inject = false
		if !injector.Reached() {
			must(t, err)
			if n != 10 {
				t.Errorf("operations = %d, want 10", n)
			}
			return
		}
		if !errors.Is(err, syscall.EIO) || l.FirstIndex() != 18 {
			t.Fatalf("%s: err = %v, FirstIndex = %d; want EIO and 18", injector, err, l.FirstIndex())
		}
		checkFrom(t, l, 18, s.entries, rand.New(rand.NewPCG(1, 1)))
		if again := l.DropBefore(18); errors.Is(err, vfs.ErrSync) != errors.Is(again, vfs.ErrSync) {
			t.Fatalf("%s: err = %v, retry = %v, want both or neither to be vfs.ErrSync", injector, err, again)
		} else if again == nil {
			if names, err := s.disk.CrashClone(0, nil).List(testDir); err != nil || len(names) != 2 {
				t.Fatalf("%s: files = %v, %v, want 2", injector, names, err)
			}
		}
		must(t, l.Close())
	}
}

// All read methods run while segments are appended and dropped.
func TestReadsDuringDropSucceedOrAreOutOfRange(t *testing.T) {
	m := newEntryGen(12)
	entries := m.randomEntries(1500, 120)
	offsets := nextOffsets(entries)
	cfg := testConfig(vfs.OS())
	cfg.Dir = t.TempDir()
	l := create(t, cfg)
	var done atomic.Bool
	var readers, dropper sync.WaitGroup
	late := [2]int{}
	for reader := range late {
		readers.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(reader), 5))
			for last := false; !last; {
				last = done.Load()
				if readSome(t, l, entries, offsets, rng) {
					late[reader]++
				}
			}
		})
	}
	dropper.Go(func() {
		for last := false; !last; {
			last = done.Load()
			if segments := l.Segments(); len(segments) > 2 || last {
				must(t, l.DropBefore(segments[len(segments)-1].First))
			}
		}
	})
	rng := rand.New(rand.NewPCG(9, 9))
	for rest := entries; len(rest) > 0; {
		n := min(len(rest), 1+rng.IntN(6))
		must(t, l.Append(rest[:n]))
		if rest = rest[n:]; rng.IntN(10) == 0 {
			must(t, l.Sync())
		}
	}
	done.Store(true)
	readers.Wait()
	dropper.Wait()
	if l.LastIndex() != 1501 || len(l.Segments()) != 1 {
		t.Errorf("unexpected segments %+v", l.Segments())
	}
	must(t, l.Close())
	t.Logf("reads of dropped data: %v", late)
}

// The log is truncated before each entry, recovered from a crash, and appended to.
func TestTruncateSuffixAtEveryEntry(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for from := raftid.Index(2); from <= 26; from++ {
		l, s := opened(t)
		stale, err := l.Locate(0, l.NextOffset(), 1<<20, true, nil)
		must(t, err)
		must(t, l.TruncateSuffix(from))
		entries := s.entries[:min(from-2, 23)]
		check(t, l, entries, rng)
		want := raftid.Index(2)
		for _, first := range []raftid.Index{10, 18} {
			if first <= from {
				want = first
			}
		}
		if l.End().Segment != want {
			t.Fatalf("from %d: End = %+v is in the wrong segment", from, l.End())
		}
		for sameBoot, disk := range map[bool]vfs.FS{true: s.disk.KillClone(), false: s.disk.CrashClone(0, nil)} {
			again, report := open(t, testConfig(disk), OpenOptions{RecoveryPoint: l.End(), SameBoot: sameBoot, From: want})
			if check(t, again, entries, rng); report.TruncatedBytes != 0 || report.RewrittenBytes != 0 {
				t.Fatalf("from %d: %+v", from, report)
			}
		}
		left, err := l.Locate(0, l.NextOffset(), 1<<20, true, nil)
		must(t, err)
		complete, err := l.Read(nil, left)
		must(t, err)
		got, err := l.Read(nil, stale)
		if len(left) == 0 != errors.Is(err, ErrOutOfRange) || !bytes.Equal(got, complete) {
			t.Fatalf("from %d: Read of stale ranges = %d bytes, %v, want the remaining %d", from, len(got), err, len(complete))
		}
		must(t, l.TruncateSuffix(from))
		m := newEntryGen(uint64(from))
		m.resumeAfter(entries)
		entries = append(entries[:len(entries):len(entries)], m.randomEntries(20, 60)...)
		must(t, l.Append(entries[l.LastIndex()-1:]))
		check(t, l, entries, rng)
		must(t, l.Sync())
		again, _ := open(t, testConfig(s.disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
		check(t, again, entries, rng)
	}
	l, _ := opened(t)
	must(t, l.DropBefore(10))
	for _, from := range []raftid.Index{0, 2, 9} {
		if err := l.TruncateSuffix(from); !errors.Is(err, ErrOutOfRange) {
			t.Errorf("TruncateSuffix(%d) = %v, want ErrOutOfRange", from, err)
		}
	}
	must(t, l.TruncateSuffix(10))
	if l.FirstIndex() != 10 || l.LastIndex() != 9 {
		t.Errorf("unexpected segments %+v", l.Segments())
	}
}

// Leftovers of a failed write or roll do not reappear after a truncation.
func TestTruncateRemovesFailedWrite(t *testing.T) {
	for _, from := range []raftid.Index{24, 25, 26} {
		for _, suffix := range []string{logSuffix, indexSuffix} {
			l, s := opened(t)
			must(t, l.Close())
			fail := false
			s.cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
				if fail && op.Kind == errfs.OpWrite && strings.HasSuffix(op.Path, suffix) {
					fail = false
					return errfs.ShortWrite(250, syscall.ENOSPC).Inject(op)
				}
				return nil
			}))
			l, _ = open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
			m := newEntryGen(3)
			m.resumeAfter(s.entries)
			fail = true
			added, want := []Entry{m.batch(1, 50), m.batch(1, 50), m.batch(1, 50)}, s.entries
			err := l.Append(added)
			if suffix == indexSuffix { // the roll after the first entry failed to index it
				want = append(want[:len(want):len(want)], added[0])
			}
			if !errors.Is(err, syscall.ENOSPC) {
				t.Fatal(err)
			}
			must(t, l.TruncateSuffix(from))
			again, _ := open(t, testConfig(s.disk.KillClone()), OpenOptions{SameBoot: true})
			check(t, again, want[:min(int(from)-2, len(want))], m.rng)
		}
	}
	l, s := opened(t)
	must(t, l.Close())
	s.cfg.FS = errfs.Wrap(s.disk, errfs.PathSuffix("25"+indexSuffix, errfs.On(errfs.OpCreate, errfs.ENOSPC)))
	l, _ = open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
	if err := l.Roll(); !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	must(t, l.TruncateSuffix(24))
	must(t, l.Close())
	again, _ := open(t, testConfig(s.disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
	check(t, again, s.entries[:22], rand.New(rand.NewPCG(1, 1)))
}

// The segment that becomes the last one is scanned first, and nothing is removed if it is corrupt.
func TestTruncateIntoCorruptSegmentChangesNothing(t *testing.T) {
	l, s := opened(t)
	name := storedNames[1] + logSuffix
	content := s.file(t, name)
	content[headerSize+200] ^= 1
	file, err := s.disk.Open(filepath.Join(testDir, name))
	must(t, err)
	_, err = file.WriteAt(content, 0)
	must(t, err)
	before := files(t, s.disk, testDir)
	err = l.TruncateSuffix(17)
	checkCorruption(t, err, testDir)
	if err == nil || errors.Is(err, vfs.ErrSync) || !mapsEqual(before, files(t, s.disk, testDir)) || l.LastIndex() != 24 {
		t.Fatalf("err = %v, want corruption and no change", err)
	}
	must(t, l.TruncateSuffix(18)) // segment 18 stays, empty
	must(t, l.TruncateSuffix(11)) // the corruption is after entry 10
	if l.LastIndex() != 10 {
		t.Errorf("LastIndex = %d, want 10", l.LastIndex())
	}
}

// A read error counts as corruption.
func TestTruncateIntoUnreadableSegmentChangesNothing(t *testing.T) {
	for n := 0; ; n++ {
		l, s := opened(t)
		must(t, l.Close())
		injector, on := errfs.OnIndex(n, errfs.EIO), false
		s.cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
			if on && (op.Kind == errfs.OpRead || op.Kind == errfs.OpSize) {
				return injector.Inject(op)
			}
			return nil
		}))
		l, _ = open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
		before := files(t, s.disk, testDir)
		on = true
		err := l.TruncateSuffix(17)
		if !injector.Reached() {
			if must(t, err); n < 2 {
				t.Fatalf("only %d operations", n)
			}
			return
		}
		checkCorruption(t, err, testDir)
		if err == nil || !mapsEqual(before, files(t, s.disk, testDir)) || l.LastIndex() != 24 {
			t.Fatalf("err = %v, want corruption and no change", err)
		}
		on = false
		must(t, l.TruncateSuffix(17))
	}
}

func TestViewIsUnchangedByTruncateAndAppend(t *testing.T) {
	l, s := opened(t)
	v := l.view()
	records := slices.Clone(v.records)
	must(t, l.TruncateSuffix(20))
	m := newEntryGen(5)
	m.resumeAfter(s.entries[:18])
	must(t, l.Append(m.randomEntries(10, 100)))
	if !slices.Equal(records, v.records) || v.lastIndex() != 24 || v.segments[2].tail.entries != 7 {
		t.Error("view changed")
	}
	must(t, l.TruncateSuffix(12))
	must(t, l.Append([]Entry{{Kind: KindEmpty, Version: 1, Term: 50}}))
	if len(v.segments) != 3 || v.segments[1].tail.entries != 8 || v.segments[1].tail.term == 50 || v.tail.offset == batch.Offset(0) {
		t.Error("view changed")
	}
}
