package seglog

import (
	"bytes"
	"errors"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// quarantineFiles returns the sorted names of the quarantine files.
func (s *storedLog) quarantineFiles(t testing.TB) (names []string) {
	t.Helper()
	for name := range files(t, s.disk, testDir) {
		if strings.HasSuffix(name, quarantineSuffix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// The log is corrupted from each entry on in turn, and that part is discarded.
func TestDiscardCorruptAtEveryEntry(t *testing.T) {
	s := newStoredLog(t)
	for from := raftid.Index(3); from <= 25; from++ {
		left := s.clone()
		k := int(from-2) / 8
		start := len(s.file(t, storedNames[min(k, 2)]+logSuffix))
		if from < 25 {
			start = int(parseRecord(s.file(t, storedNames[k]+indexSuffix)[int(from-2)%8*recordSize:]).position)
			content := s.file(t, storedNames[k]+logSuffix)
			for i := start; i < len(content); i += 5 {
				content[i] ^= 0x55
			}
			left = s.with(t, storedNames[k]+logSuffix, content)
		}
		want := map[string]string{}
		for n, name := range storedNames {
			content := left.file(t, name+logSuffix)
			switch first := raftid.Index(2 + 8*n); {
			case first >= from:
				want[name+"-0-0.cut"] = string(content)
			case n == k && from < 25:
				want[quarantineNameOf(t, left, first, int64(start))] = string(content[start:])
			}
		}
		for range 2 {
			must(t, DiscardCorrupt(left.checkingEachCrash(t, func(names []string) bool { return slices.Equal(names, storedNames[:len(names)]) }), from))
			got := files(t, left.disk.CrashClone(0, nil), testDir)
			for name := range got {
				if !strings.HasSuffix(name, quarantineSuffix) {
					delete(got, name)
				}
			}
			if !mapsEqual(got, want) {
				t.Fatalf("from %d: quarantine files differ: got %d, want %d", from, len(got), len(want))
			}
		}
		for _, sameBoot := range []bool{true, false} {
			if report := left.opens(t, int(from-2), OpenOptions{SameBoot: sameBoot}); report.TruncatedBytes != 0 {
				t.Fatalf("from %d: report = %+v, want no truncation", from, report)
			}
		}
	}
}

// checkingEachCrash returns a Config whose disk checks, before each operation, which segments a
// crash would leave.
func (s *storedLog) checkingEachCrash(t testing.TB, right func(names []string) bool) Config {
	cfg := s.cfg
	cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
		for _, disk := range []vfs.FS{s.disk, s.disk.CrashClone(0, nil)} {
			names, err := disk.List(testDir)
			must(t, err)
			var left []string
			for _, name := range names {
				if digits, isLog := strings.CutSuffix(name, logSuffix); isLog {
					left = append(left, digits)
				}
			}
			if !right(left) {
				t.Fatalf("before %s of %s: unexpected segments %v", op.Kind, op.Path, left)
			}
		}
		return nil
	}))
	return cfg
}

func quarantineNameOf(t testing.TB, s *storedLog, first raftid.Index, position int64) string {
	name, err := quarantineName(s.cfg, first, position)
	must(t, err)
	return filepath.Base(name)
}

// After everything is discarded, a new log can be created next to the quarantine files.
func TestDiscardWholeLogAllowsCreate(t *testing.T) {
	for from := range raftid.Index(3) {
		s := newStoredLog(t).with(t, storedNames[1]+indexSuffix, nil)
		must(t, DiscardCorrupt(s.cfg, from))
		must(t, DiscardCorrupt(s.cfg, from))
		if names, err := s.disk.CrashClone(0, nil).List(testDir); err != nil || len(names) != 3 || len(s.quarantineFiles(t)) != 3 {
			t.Fatalf("unexpected files %v, %v", names, err)
		}
		l, err := Create(s.cfg, 2, 1, 0)
		must(t, err)
		must(t, l.Append(s.entries))
		must(t, l.Close())
		must(t, DiscardCorrupt(s.cfg, 2))
		if names := s.quarantineFiles(t); len(names) != 6 {
			t.Fatalf("unexpected quarantine files %v", names)
		}
	}
}

func TestDiscardCorruptBeforeQuarantinesOldSegments(t *testing.T) {
	s := newStoredLog(t)
	for k, name := range storedNames {
		bad := s.file(t, storedNames[0]+logSuffix)
		bad[20] ^= 1
		badHeader := s.with(t, storedNames[0]+logSuffix, bad)
		openFails[*CorruptionError](t, badHeader, OpenOptions{RecoveryPoint: s.point})
		first := raftid.Index(2 + 8*k)
		want := map[string]string{}
		for _, name := range storedNames[:k] {
			want[name+"-0-0.cut"] = string(badHeader.file(t, name+logSuffix))
		}
		for range 2 {
			must(t, DiscardCorruptBefore(badHeader.checkingEachCrash(t, func(names []string) bool {
				return slices.Equal(names, storedNames[3-len(names):])
			}), first))
			disk := badHeader.disk.CrashClone(0, nil)
			for quarantined, content := range want {
				if got := vfstest.Read(t, disk, filepath.Join(testDir, quarantined)); string(got) != content {
					t.Fatalf("before %s: %s differs from its segment (%d bytes)", name, quarantined, len(got))
				}
			}
			if names, err := disk.List(testDir); err != nil || len(names) != 6-k {
				t.Fatalf("before %s: unexpected files %v, %v", name, names, err)
			}
		}
		if k > 0 {
			l, _ := open(t, badHeader.cfg, OpenOptions{RecoveryPoint: s.point})
			checkFrom(t, l, first, s.entries, newEntryGen(1).rng)
		}
	}
}

// DiscardCorrupt fails and changes nothing if the segment is not intact before the given entry.
func TestDiscardRejectsCorruptPrefix(t *testing.T) {
	s := newStoredLog(t)
	flipped := s.file(t, storedNames[1]+logSuffix)
	flipped[headerSize+3] ^= 1
	badHeader := s.file(t, storedNames[1]+logSuffix)
	badHeader[3] ^= 1
	other := s.clone()
	other.cfg.Identity.Partition++
	for what, tt := range map[string]struct {
		s    *storedLog
		from raftid.Index
	}{
		"corruption before the entry": {s.with(t, storedNames[1]+logSuffix, flipped), 12},
		"no header":                   {s.with(t, storedNames[1]+logSuffix, badHeader), 11},
		"beyond the end":              {s, 26},
		"far beyond":                  {s, math.MaxUint64},
		"a missing segment":           {s.with(t, storedNames[1]+logSuffix, nil), 11},
		"torn":                        {s.with(t, s.last+logSuffix, s.file(t, s.last+logSuffix)[:300]), 25},
		"other identity":              {other, 12},
	} {
		before := files(t, tt.s.disk, testDir)
		err := DiscardCorrupt(tt.s.cfg, tt.from)
		_, isCorruption := errors.AsType[*CorruptionError](err)
		_, isIdentity := errors.AsType[*IdentityError](err)
		if !isCorruption && !isIdentity || isIdentity != (what == "other identity") || !mapsEqual(before, files(t, tt.s.disk, testDir)) {
			t.Errorf("%s: err = %v, want a rejection that changes no file", what, err)
		}
	}
	// Later segments need no valid content or identity.
	later := s.with(t, s.last+logSuffix, []byte("garbage")).with(t, "00000000000000000077.log", []byte{})
	must(t, DiscardCorrupt(later.cfg, 17))
	later.opens(t, 15, OpenOptions{})
	if names := later.quarantineFiles(t); len(names) != 3 {
		t.Errorf("unexpected quarantine files %v", names)
	}
}

// The log ends before a missing segment, so the previous segment needs no truncation.
func TestDiscardAtMissingSegment(t *testing.T) {
	s := newStoredLog(t)
	gap := s.with(t, storedNames[1]+logSuffix, nil)
	must(t, DiscardCorrupt(gap.cfg, 10))
	gap.opens(t, 8, OpenOptions{SameBoot: true})
	if names := gap.quarantineFiles(t); !slices.Equal(names, []string{s.last + "-0-0.cut"}) {
		t.Errorf("unexpected quarantine files %v", names)
	}
	// Trailing zeros are not quarantined, and index records beyond the end are truncated.
	content := s.file(t, s.last+logSuffix)
	zeros := s.with(t, s.last+logSuffix, append(bytes.Clone(content[:s.points[3].Position]), make([]byte, 500)...))
	must(t, DiscardCorrupt(zeros.cfg, 21))
	zeros.opens(t, 19, OpenOptions{SameBoot: true})
	if names := zeros.quarantineFiles(t); len(names) != 0 {
		t.Errorf("unexpected quarantine files %v", names)
	}
}

func TestOpenRemovesUnfinishedQuarantineFile(t *testing.T) {
	s := newStoredLog(t)
	unfinished := s.with(t, s.last+"-300-0.cut.tmp", []byte("some"))
	unfinished.opens(t, len(s.entries), OpenOptions{RecoveryPoint: s.point})
	if names, err := unfinished.disk.CrashClone(0, nil).List(testDir); err != nil || len(names) != 6 {
		t.Errorf("unexpected files %v, %v", names, err)
	}
	at := parseRecord(s.file(t, s.last+indexSuffix)[3*recordSize:]).position
	name := quarantineNameOf(t, s, 18, int64(at))
	again := s.with(t, name+vfs.TemporarySuffix, []byte("some"))
	must(t, DiscardCorrupt(again.cfg, 21))
	if got := again.file(t, name); !bytes.Equal(got, s.file(t, s.last+logSuffix)[at:]) || len(again.quarantineFiles(t)) != 1 {
		t.Errorf("%s has %d bytes, want the end of the segment in a single quarantine file", name, len(got))
	}
}

// FuzzDiscardCorrupt discards at any index of a log with an arbitrary segment. The call either
// fails and changes nothing, or loses no bytes and leaves a log that ends at that index.
func FuzzDiscardCorrupt(f *testing.F) {
	s := newStoredLog(f)
	for k, name := range storedNames {
		content := s.file(f, name+logSuffix)
		f.Add(content, uint8(k), uint64(8*k+5))
		f.Add(content[:len(content)/2], uint8(k), uint64(8*k+3))
		f.Add(append(bytes.Clone(content[:300]), content...), uint8(k+128), uint64(8*k+4))
	}
	f.Fuzz(func(t *testing.T, content []byte, which uint8, from uint64) {
		name := storedNames[int(which&127)%3]
		if which >= 128 {
			content = withValidChecksums(content)
		}
		fuzzed := s.with(t, name+logSuffix, append([]byte{}, content...))
		before := files(t, fuzzed.disk, testDir)
		if err := DiscardCorrupt(fuzzed.cfg, raftid.Index(from)); err != nil {
			if !mapsEqual(before, files(t, fuzzed.disk, testDir)) {
				t.Fatalf("files changed despite error %v", err)
			}
			return
		}
		after := files(t, fuzzed.disk, testDir)
		checkNothingLost(t, before, after)
		for k, name := range storedNames {
			if _, isLeft := after[name+logSuffix]; isLeft != (raftid.Index(2+8*k) < raftid.Index(from)) {
				t.Fatalf("discard from %d: segment %s exists = %v, want the opposite", from, name, isLeft)
			}
		}
		must(t, DiscardCorrupt(fuzzed.cfg, raftid.Index(from)))
		if !mapsEqual(after, files(t, fuzzed.disk, testDir)) {
			t.Fatal("second DiscardCorrupt changed files")
		}
	})
}
