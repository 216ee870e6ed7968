package seglog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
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

// The log is reset to an index before, inside and after its entries, and then appended to.
func TestResetRestartsLogAtAnyIndex(t *testing.T) {
	for _, first := range []raftid.Index{3, 10, 18, 25, 400} {
		for _, rolling := range []bool{false, true} {
			l, s := opened(t)
			if rolling {
				must(t, l.Roll())
			}
			stale, err := l.Locate(0, l.NextOffset(), 1<<20, true, nil)
			must(t, err)
			must(t, l.Reset(first, 9, 7000))
			if l.FirstIndex() != first || l.LastIndex() != first-1 || l.FirstOffset() != 7000 || l.NextOffset() != 7000 ||
				l.End() != (RecoveryPoint{Index: first - 1, Segment: first, Position: HeaderBytes}) {
				t.Fatalf("%d: %+v", first, l.Segments())
			}
			if term, err := l.Term(first - 1); err != nil || term != 9 {
				t.Fatalf("Term before the first entry = %d, %v, want 9", term, err)
			}
			if _, err := l.Entry(2); !errors.Is(err, ErrOutOfRange) {
				t.Fatalf("Entry after Reset = %v, want ErrOutOfRange", err)
			}
			if _, err := l.Read(nil, stale); !errors.Is(err, ErrOutOfRange) {
				t.Fatalf("Read of a stale range = %v, want ErrOutOfRange", err)
			}
			names, err := s.disk.CrashClone(0, nil).List(testDir)
			if must(t, err); len(names) > 2 || len(names) == 0 {
				t.Fatalf("files = %v, want only the new segment", names)
			}
			must(t, l.Append([]Entry{{Kind: KindEmpty, Version: 1, Term: 10}}))
			must(t, l.Sync())
			again, report := open(t, testConfig(s.disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
			if again.LastIndex() != first || report.TruncatedBytes != 0 {
				t.Fatalf("after reopening: segments %+v, report %+v", again.Segments(), report)
			}
		}
	}
}

// Reset fails at each disk operation. A retry completes it unless a sync failed, and Erase and
// Create always do.
func TestFailedResetCanBeRetried(t *testing.T) {
	for n := 0; ; n++ {
		l, s := opened(t)
		must(t, l.Close())
		injector := errfs.OnIndex(n, errfs.ENOSPC)
		inject := false
		s.cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
			if !inject {
				return nil
			}
			return injector.Inject(op)
		}))
		l, _ = open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
		must(t, l.Roll())
		inject = true
		err := l.Reset(12, 9, 7000)
		inject = false
		if !injector.Reached() {
			must(t, err)
			return
		}
		if !errors.Is(err, syscall.ENOSPC) || l.FirstIndex() != 12 || l.LastIndex() != 11 {
			t.Fatalf("%s: %v, %+v", injector, err, l.Segments())
		}
		for _, disk := range []vfs.FS{s.disk.KillClone(), s.disk.CrashClone(0, nil)} {
			must(t, Erase(testConfig(disk)))
			other, err := Create(testConfig(disk), 12, 9, 7000)
			must(t, err)
			must(t, other.Close())
		}
		if again := l.Reset(12, 9, 7000); errors.Is(err, vfs.ErrSync) != errors.Is(again, vfs.ErrSync) {
			t.Fatalf("%s: err = %v, retry = %v, want both or neither to be vfs.ErrSync", injector, err, again)
		} else if again == nil {
			must(t, l.Append([]Entry{{Kind: KindEmpty, Version: 1, Term: 10}}))
			must(t, l.Sync())
			again, _ := open(t, testConfig(s.disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: l.End()})
			if again.LastIndex() != 12 {
				t.Fatalf("%s: segments after reopening = %+v, want entry 12 last", injector, again.Segments())
			}
		}
		must(t, l.Close())
	}
}

// Random ranges are read from a log of several segments.
func TestEntriesReturnsRunsWithinLimit(t *testing.T) {
	m := newEntryGen(21)
	entries := m.randomEntries(700, 90)
	cfg := testConfig(vfstest.NewDisk(t, testDir))
	cfg.SegmentBytes, cfg.SegmentEntries = 40_000, 300
	l := create(t, cfg)
	must(t, l.Append(entries))
	rng := rand.New(rand.NewPCG(21, 1))
	longest := 0
	for range 2000 {
		from := 2 + raftid.Index(rng.IntN(len(entries)))
		to := from + 1 + raftid.Index(rng.IntN(int(l.LastIndex()-from)+1))
		most := rng.Int64N(1 << rng.IntN(20))
		got, err := l.Entries(from, to, most)
		must(t, err)
		if longest = max(longest, len(got)); len(got) == 0 || from+raftid.Index(len(got)) > to {
			t.Fatalf("got %d entries for [%d, %d)", len(got), from, to)
		}
		size := int64(0)
		for i, e := range got {
			if !equal(e, entries[int(from)-2+i]) {
				t.Fatalf("entry %d differs from the appended one", int(from)+i)
			}
			size += int64(len(e.Data))
		}
		if size > most && len(got) > 1 {
			t.Fatalf("read %d bytes, want at most %d", size, most)
		}
	}
	if longest < 50 {
		t.Errorf("longest run = %d entries, want at least 50", longest)
	}
	for _, wrong := range [][2]raftid.Index{{1, 3}, {700, 703}, {702, 703}} {
		if _, err := l.Entries(wrong[0], wrong[1], 100); !errors.Is(err, ErrOutOfRange) {
			t.Errorf("Entries(%d, %d) = %v, want ErrOutOfRange", wrong[0], wrong[1], err)
		}
	}
}

// All read methods run on a stable prefix while the entries and segments after it are repeatedly
// replaced.
func TestTruncationDoesNotDisturbReadsOfKeptEntries(t *testing.T) {
	m := newEntryGen(31)
	stays := m.randomEntries(40, 300)
	cfg := testConfig(vfs.OS())
	cfg.Dir = t.TempDir()
	l := create(t, cfg)
	must(t, l.Append(stays))
	last, limit := l.LastIndex(), l.NextOffset()
	var complete []byte
	for _, e := range stays {
		if e.Kind == KindBatch {
			complete = append(complete, e.Data...)
		}
	}
	var done atomic.Bool
	var readers sync.WaitGroup
	for reader := range 2 {
		readers.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(reader), 31))
			for n := 0; n < 50 || !done.Load(); n++ {
				if err := readKept(l, stays, complete, last, limit, rng); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for round := range uint64(60) {
		end := newEntryGen(round + 100)
		end.resumeAfter(stays)
		must(t, l.Append(end.randomEntries(20, 300)))
		must(t, l.TruncateSuffix(last+1))
	}
	done.Store(true)
	readers.Wait()
	must(t, l.Close())
}

func readKept(l *Log, stays []Entry, complete []byte, last raftid.Index, limit batch.Offset, rng *rand.Rand) error {
	ranges, err := l.Locate(0, limit, 1<<20, true, nil)
	if err != nil {
		return fmt.Errorf("locate: %w", err)
	}
	if b, err := l.Read(nil, ranges); err != nil || !bytes.Equal(b, complete) {
		return fmt.Errorf("read %d of %d bytes: %w", len(b), len(complete), err)
	}
	i := last - raftid.Index(rng.IntN(4)) // near the truncation point
	e, err := l.Entry(i)
	if err != nil || !equal(e, stays[i-2]) {
		return fmt.Errorf("entry %d: %w", i, err)
	}
	if term, err := l.Term(i); err != nil || term != e.Term {
		return fmt.Errorf("term %d of %d: %w", term, i, err)
	}
	return nil
}
