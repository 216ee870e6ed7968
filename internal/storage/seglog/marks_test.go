package seglog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// flipEntry changes a byte of entry i that both its checksum and its index record cover. A second
// call restores it.
func flipEntry(t *testing.T, disk vfs.FS, l *Log, i raftid.Index) {
	t.Helper()
	s, r, err := l.view().find(i)
	must(t, err)
	at := int64(r.position) + atMarker
	vfstest.Overwrite(t, disk, s.name, at, []byte{vfstest.Read(t, disk, s.name)[at] ^ 0x40})
}

func wantCorrupt(t *testing.T, l *Log, want ...raftid.Index) {
	t.Helper()
	var got []raftid.Index
	for _, s := range l.CorruptSegments() {
		got = append(got, s.First)
	}
	if !slices.Equal(got, want) || l.Corrupt() != (len(want) > 0) {
		t.Fatalf("corrupt segments = %v (Corrupt: %v), want %v", got, l.Corrupt(), want)
	}
}

// markedLog returns a stored log whose entries 3 and 12, in its two sealed segments, a read has
// found corrupt.
func markedLog(t *testing.T) (*Log, *storedLog) {
	t.Helper()
	s := newStoredLog(t)
	l := s.reopen(t, s.disk)
	for _, i := range []raftid.Index{3, 12} {
		flipEntry(t, s.disk, l, i)
		if _, err := l.Entry(i); err == nil {
			t.Fatalf("entry %d is readable", i)
		}
	}
	return l, s
}

// reopen opens the log on disk without scanning its sealed segments.
func (s *storedLog) reopen(t *testing.T, disk vfs.FS) *Log {
	t.Helper()
	l, _ := open(t, testConfig(disk), OpenOptions{RecoveryPoint: s.point, From: 18})
	return l
}

// Each kind of read marks the segment if it is corrupt or unreadable, but not for an error that
// says nothing about the data. The mark ends when the fault does.
func TestEveryReadMarksItsSegment(t *testing.T) {
	reads := map[string]func(l *Log) error{
		"Entries":   func(l *Log) error { _, err := l.Entries(2, 9, 1<<20); return err },
		"Term":      func(l *Log) error { _, err := l.Term(2); return err },
		"FindTime":  func(l *Log) error { _, err := l.FindTime(0, 5, 0); return err },
		"Newest":    func(l *Log) error { _, err := l.NewestTime(0, 1); return err },
		"EndOfTerm": func(l *Log) error { _, _, err := l.EndOfTerm(0); return err },
		"Read": func(l *Log) error {
			ranges, err := l.Locate(0, 5, 1<<20, true, nil)
			if err == nil {
				_, err = l.Read(nil, ranges)
			}
			return err
		},
	}
	for name, read := range reads {
		for _, c := range []struct {
			suffix string
			err    error // nil flips a byte
			marks  bool
		}{
			{suffix: logSuffix, err: nil, marks: true},
			{suffix: logSuffix, err: syscall.EIO, marks: true},
			{suffix: indexSuffix, err: syscall.EIO, marks: true},
			{suffix: logSuffix, err: syscall.EMFILE, marks: false},
		} {
			t.Run(fmt.Sprint(name, c.suffix, " ", c.err), func(t *testing.T) {
				s, faulty, changes := newStoredLog(t), false, 0
				l := s.reopen(t, errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
					if faulty && op.Kind == errfs.OpRead && filepath.Base(op.Path) == storedNames[0]+c.suffix {
						return c.err
					}
					return nil
				})))
				l.OnCorruptionChange(func() { changes++ })
				toggle := func() {
					if faulty = !faulty; c.err == nil {
						flipEntry(t, s.disk, l, 2)
					}
				}
				toggle()
				err := errors.Join(read(l), read(l))
				if _, corrupt := errors.AsType[*CorruptionError](err); err == nil || corrupt != c.marks || l.Corrupt() != c.marks {
					t.Fatalf("read = %v, Corrupt = %v; want corruption: %v", err, l.Corrupt(), c.marks)
				}
				if l.VerifyCorrupt(t.Context()); l.Corrupt() != c.marks {
					t.Fatal("the mark ended before the fault")
				}
				toggle()
				l.VerifyCorrupt(t.Context())
				wantCorrupt(t, l)
				if must(t, read(l)); c.marks && changes != 2 {
					t.Errorf("%d changes reported, want 2", changes)
				}
			})
		}
	}
}

func TestMarkEndsOnlyWithItsCorruption(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(t *testing.T, l *Log, s *storedLog)
		want []raftid.Index
	}{
		"nothing":   {func(*testing.T, *Log, *storedLog) {}, []raftid.Index{2, 10}},
		"dropped":   {func(t *testing.T, l *Log, _ *storedLog) { must(t, l.DropBefore(10)) }, []raftid.Index{10}},
		"reset":     {func(t *testing.T, l *Log, _ *storedLog) { must(t, l.Reset(10, 9, 50)) }, nil},
		"truncated": {func(t *testing.T, l *Log, _ *storedLog) { must(t, l.TruncateSuffix(11)) }, []raftid.Index{2}},
		"restored":  {func(t *testing.T, l *Log, s *storedLog) { flipEntry(t, s.disk, l, 3) }, []raftid.Index{10}},
		"restored, but corrupt earlier": {func(t *testing.T, l *Log, s *storedLog) {
			flipEntry(t, s.disk, l, 3)
			flipEntry(t, s.disk, l, 2)
		}, []raftid.Index{2, 10}},
		"restored, but corrupt later": {func(t *testing.T, l *Log, s *storedLog) {
			flipEntry(t, s.disk, l, 3)
			flipEntry(t, s.disk, l, 6)
		}, []raftid.Index{2, 10}},
	} {
		t.Run(name, func(t *testing.T) {
			l, s := markedLog(t)
			l.VerifyCorrupt(t.Context())
			must(t, l.SaveCorrupt())
			c.do(t, l, s)
			l.VerifyCorrupt(t.Context())
			wantCorrupt(t, l, c.want...)
			must(t, l.SaveCorrupt())
			stored := readMarker(testConfig(s.disk.CrashClone(0, nil)))
			if len(stored) != len(c.want) || len(c.want) == 0 && files(t, s.disk, testDir)[markerName] != "" {
				t.Errorf("marker = %v, want segments %v", stored, c.want)
			}
		})
	}
}

// A segment that is still corrupt costs one read per verification.
func TestRepeatedVerificationReadsOneEntry(t *testing.T) {
	l, s := markedLog(t)
	must(t, l.SaveCorrupt())
	reads := 0
	l = s.reopen(t, errfs.Wrap(s.disk, errfs.On(errfs.OpRead, vfstest.Hook(func(errfs.Op) { reads++ }))))
	l.VerifyCorrupt(t.Context())
	reads = 0
	l.VerifyCorrupt(t.Context())
	if wantCorrupt(t, l, 2, 10); reads > 4 {
		t.Errorf("%d reads for two segments, want the entry and what follows it in each", reads)
	}
}

// Each operation of a save fails, and the process or machine crashes there. The log opens with the
// old or the new marks, and a retry saves the new ones.
func TestMarkerSurvivesEveryCrash(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for n, reached := 0, true; reached; n++ {
		l, s := markedLog(t)
		delete(l.marks, 10)
		must(t, l.SaveCorrupt())
		_, _ = l.Entry(12)
		fault := errfs.OnIndex(n, errfs.ShortWrite(9, syscall.ENOSPC))
		l.cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
			for _, disk := range []vfs.FS{s.disk.KillClone(), s.disk.CrashClone(0, nil), s.disk.CrashClone(50, rng)} {
				if got := s.reopen(t, disk).CorruptSegments(); len(got) == 0 || got[0].First != 2 || got[0].Position == 0 {
					t.Fatalf("crash before %+v: corrupt segments = %+v", op, got)
				}
			}
			return fault.Inject(op)
		}))
		err := l.SaveCorrupt()
		if reached = fault.Reached(); (err != nil) != reached {
			t.Fatalf("%s: SaveCorrupt = %v", fault, err)
		}
		if !errors.Is(err, vfs.ErrSync) {
			must(t, l.SaveCorrupt())
			wantCorrupt(t, s.reopen(t, s.disk.CrashClone(0, nil)), 2, 10)
		}
	}
}

// Whatever happens to the marker's bytes, the corruption is not forgotten, and verification clears
// the intact segment.
func TestInvalidMarkerMarksAllUnscannedSegments(t *testing.T) {
	l, s := markedLog(t)
	flipEntry(t, s.disk, l, 3)
	l.VerifyCorrupt(t.Context())
	must(t, l.SaveCorrupt())
	good := s.file(t, markerName)
	for at := range good {
		flipped := bytes.Clone(good)
		flipped[at] ^= 4
		for _, content := range [][]byte{flipped, good[:at], append(good[:len(good):len(good)], '\n')} {
			l := s.reopen(t, s.with(t, markerName, content).disk)
			wantCorrupt(t, l, 2, 10)
			l.VerifyCorrupt(t.Context())
			wantCorrupt(t, l, 10)
		}
	}
}

// A read that spans an unreadable page returns the entries before it, and those after it can be
// read too.
func TestEntriesAroundUnreadablePageAreServed(t *testing.T) {
	disk, m := vfstest.NewDisk(t, testDir), newEntryGen(1)
	l := create(t, testConfig(disk))
	l.SetSegmentBytes(1 << 20)
	for range 10 {
		must(t, l.Append([]Entry{m.batch(1, 1500)}))
	}
	s := l.active()
	s.file = badPage{s.file, 2 * pageBytes}
	before := slices.IndexFunc(s.records, func(r record) bool { return r.end() > 2*pageBytes })
	ranges, err := l.Locate(0, 10, 1<<20, true, nil)
	must(t, err)
	b, err := l.Read(nil, ranges)
	entries, entriesErr := l.Entries(2, 12, 1<<20)
	if err != nil || len(b) != int(s.records[before].position)-headerSize || entriesErr != nil || len(entries) != before {
		t.Fatalf("read %d bytes (%v) and %d entries (%v), want %d entries", len(b), err, len(entries), entriesErr, before)
	}
	if _, err := l.Entry(2 + raftid.Index(before)); !errors.Is(err, syscall.EIO) || !l.Corrupt() {
		t.Errorf("entry in the bad page: %v, want EIO and a mark", err)
	}
	_, err = l.Entry(11)
	must(t, err)
}

// badPage is a file in which each read of one page fails as a whole.
type badPage struct {
	vfs.File
	at int64
}

func (f badPage) ReadAt(b []byte, off int64) (int, error) {
	if off < f.at+pageBytes && off+int64(len(b)) > f.at {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(b, off)
}

// FuzzMarker checks that only the encoding of a set of marks is accepted.
func FuzzMarker(f *testing.F) {
	f.Add(encodeMarker(nil))
	f.Add(encodeMarker(map[raftid.Index]corruptionMark{2: {position: 96}, 100: {}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if marks := parseMarker(b); marks != nil && !bytes.Equal(encodeMarker(marks), b) {
			t.Fatalf("%x was read as %v", b, marks)
		}
	})
}
