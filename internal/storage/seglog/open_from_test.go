package seglog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// storedNames are the segment names of a storedLog.
var storedNames = []string{"00000000000000000002", "00000000000000000010", "00000000000000000018"}

// opensFrom checks that Open with From set yields a log in which all entries are readable.
func (s *storedLog) opensFrom(t testing.TB, opt OpenOptions) Report {
	t.Helper()
	l, report := open(t, s.cfg, opt)
	check(t, l, s.entries, newEntryGen(1).rng)
	must(t, l.Close())
	return report
}

// The log is the same for each From, and only the header and end of older segments are read.
func TestOpenFromSkipsOlderSegments(t *testing.T) {
	s := newStoredLog(t)
	before := files(t, s.disk, testDir)
	for k, from := range []raftid.Index{2, 10, 18} {
		reads := map[string]int{}
		watched := *s
		watched.cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
			if op.Kind == errfs.OpRead {
				reads[filepath.Base(op.Path)]++
			}
			return nil
		}))
		l, report, err := Open(watched.cfg, OpenOptions{RecoveryPoint: s.point, From: from})
		must(t, err)
		must(t, l.Close())
		if want := 25 - int(from); !reflect.DeepEqual(report, Report{Entries: want}) {
			t.Errorf("from %d: report = %+v, want %d entries", from, report, want)
		}
		for _, name := range storedNames[:k] {
			if log, idx := reads[name+logSuffix], reads[name+indexSuffix]; log > 2 || idx != 1 {
				t.Errorf("from %d: %d reads of segment %s and %d of its index, want at most 2 and 1", from, log, name, idx)
			}
		}
		for _, point := range append(s.points, RecoveryPoint{}, RecoveryPoint{Index: 9, Segment: 2, Position: 500}) {
			for _, sameBoot := range []bool{false, true} {
				clone := s.clone()
				clone.opensFrom(t, OpenOptions{RecoveryPoint: point, From: max(from, 10), SameBoot: sameBoot})
				if !mapsEqual(before, files(t, clone.disk, testDir)) {
					t.Errorf("from %d: files changed", from)
				}
			}
		}
	}
	for _, from := range []raftid.Index{1, 3, 17, 19, 26} {
		err := openFails[*CorruptionError](t, s, OpenOptions{RecoveryPoint: s.point, From: from})
		if err.File != segmentName(testDir, from, logSuffix) {
			t.Errorf("from %d: %v", from, err)
		}
	}
	// The recovery point's entry is in a later segment than the one it names.
	for _, point := range []RecoveryPoint{{Index: 20, Segment: 2, Position: 300}, {Index: 18, Segment: 10, Position: 300}} {
		openFails[*CorruptionError](t, s, OpenOptions{RecoveryPoint: point, From: 18})
	}
}

func (s *storedLog) clone() *storedLog {
	clone := *s
	clone.disk = s.disk.KillClone()
	clone.cfg.FS = clone.disk
	return &clone
}

// Older segments were durable when their successor was started.
func TestOpenFromRewritesOnlyScannedSegments(t *testing.T) {
	s := newStoredLog(t)
	size := func(k int) int64 { return int64(len(s.file(t, storedNames[k]+logSuffix))) }
	for from, want := range map[raftid.Index]int64{0: size(0) + size(1) + size(2), 10: size(1) + size(2), 18: size(2)} {
		if report := s.opensFrom(t, OpenOptions{From: from}); report.RewrittenBytes != want {
			t.Errorf("from %d: report = %+v, want %d bytes rewritten", from, report, want)
		}
	}
}

// The index of an unscanned segment is rebuilt if its size or end is wrong. Reads detect errors
// elsewhere in it.
func TestOpenFromRebuildsOlderIndexWithBadEnd(t *testing.T) {
	s := newStoredLog(t)
	want := files(t, s.disk, testDir)
	for _, name := range storedNames[:2] {
		name += indexSuffix
		content := s.file(t, name)
		variants := [][]byte{nil, {}, content[:5], content[:len(content)-recordSize], content[:len(content)-1],
			append(bytes.Clone(content), 0), append(bytes.Clone(content), content[:recordSize]...), make([]byte, len(content))}
		last := len(content) - recordSize
		for at := last - recordSize; at < len(content); at++ {
			if in := at + recordSize - last; in == 7 || in == 20 || in >= 24 && in < recordSize {
				continue // these fields of the second to last record cannot be verified
			}
			for _, flip := range []byte{1, 0x80, 0xFF} {
				changed := bytes.Clone(content)
				changed[at] ^= flip
				variants = append(variants, changed)
			}
		}
		for _, length := range []uint32{0, 5, frameHeaderSize - 1} {
			changed := bytes.Clone(content)
			binary.BigEndian.PutUint32(changed[last+12:], length)
			variants = append(variants, changed)
		}
		for i, v := range variants {
			changed := s.with(t, name, v)
			if report := changed.opensFrom(t, OpenOptions{RecoveryPoint: s.point, From: 18}); report.Entries != 7 {
				t.Fatalf("%s, variant %d: %+v", name, i, report)
			}
			if got := files(t, changed.disk, testDir); !mapsEqual(got, want) {
				t.Fatalf("%s, variant %d: rebuilt index differs from the original", name, i)
			}
		}
	}
}

// For an unscanned segment, Open checks the header, the last entry's header and the size.
func TestOpenFromChecksEndsOfOlderSegments(t *testing.T) {
	s := newStoredLog(t)
	for k, name := range storedNames[:2] {
		name += logSuffix
		content := s.file(t, name)
		start, kind := s.lastEntry(t, k)
		for at := range content {
			changed := bytes.Clone(content)
			changed[at] ^= 0x41
			corrupted := s.with(t, name, changed)
			if at < headerSize || endsWith(kind, at-start) {
				openFails[*CorruptionError](t, corrupted, OpenOptions{RecoveryPoint: s.point, From: 18})
				continue
			}
			l, _, err := Open(corrupted.cfg, OpenOptions{RecoveryPoint: s.point, From: 18})
			if inTimestamp := at >= start+35 && at < start+43; inTimestamp && err != nil {
				continue // detected only if the timestamp exceeds the indexed one
			}
			must(t, err)
			must(t, l.Close())
		}
		for what, changed := range map[string][]byte{
			"cut":     content[:len(content)-1],
			"garbage": append(bytes.Clone(content), 1, 2, 3),
			"longer":  append(bytes.Clone(content), content[headerSize:]...),
		} {
			t.Log(what, openFails[*CorruptionError](t, s.with(t, name, changed), OpenOptions{RecoveryPoint: s.point, From: 18}))
		}
		s.with(t, name, append(bytes.Clone(content), 0, 0, 0)).opensFrom(t, OpenOptions{RecoveryPoint: s.point, From: 18})
	}
	for _, from := range []raftid.Index{0, 18} {
		err := openFails[*CorruptionError](t, s.with(t, storedNames[1]+logSuffix, nil), OpenOptions{RecoveryPoint: s.point, From: from})
		if from == 0 && err.File != segmentName(testDir, 18, logSuffix) {
			t.Errorf("from %d: %v", from, err)
		}
	}
}

// endsWith reports whether Open checks byte at of an unscanned segment's last entry. Reads check
// the other bytes.
func endsWith(kind Kind, at int) bool {
	if kind == KindBatch {
		return at >= 0 && at <= atMarker || at >= 23 && at < 27
	}
	return at >= 0 && at <= atMarker || at == atKind || at >= atIndex && at < atOffset
}

// lastEntry returns the position and kind of the last entry of segment k.
func (s *storedLog) lastEntry(t testing.TB, k int) (int, Kind) {
	idx := s.file(t, storedNames[k]+indexSuffix)
	r := parseRecord(idx[len(idx)-recordSize:])
	return int(r.position), r.kind
}

// The next segment starts so far ahead that the expected index file size overflows.
func TestOpenFromRejectsHugeIndexGap(t *testing.T) {
	s := newStoredLog(t)
	content := s.file(t, s.last+logSuffix)
	f, err := parseFrame(bytes.Clone(content[:headerSize]))
	must(t, err)
	f.index = 18 + 1<<59
	f.putHeader(content)
	name := filepath.Base(segmentName("", f.index, logSuffix))
	far := s.with(t, s.last+logSuffix, nil).with(t, s.last+indexSuffix, nil).with(t, name, content[:headerSize])
	openFails[*CorruptionError](t, far, OpenOptions{From: f.index})
}

// The From segment is known to have been durable, so it cannot be incomplete.
func TestOpenFromIncompleteSegmentIsCorruption(t *testing.T) {
	s := newStoredLog(t)
	half := s.with(t, s.last+logSuffix, []byte{}).with(t, s.last+indexSuffix, nil)
	openFails[*CorruptionError](t, half, OpenOptions{From: 18})
	half.clone().opens(t, 16, OpenOptions{From: 10})
	// A non-empty index was written after the header was durable.
	named := half.with(t, s.last+indexSuffix, []byte{0})
	for _, sameBoot := range []bool{true, false} {
		if err := openFails[*CorruptionError](t, named, OpenOptions{From: 10, SameBoot: sameBoot}); !strings.Contains(err.Detail, "its index") {
			t.Error(err)
		}
	}
}

func TestVisitErrorAbortsOpenFrom(t *testing.T) {
	s := newStoredLog(t)
	stop := errors.New("stop")
	var visited []raftid.Index
	_, _, err := Open(s.cfg, OpenOptions{From: 10, Visit: func(i raftid.Index, _ Entry, _ batch.Header) error {
		if visited = append(visited, i); i == 12 {
			return stop
		}
		return nil
	}})
	if !errors.Is(err, stop) || len(visited) != 3 || visited[0] != 10 {
		t.Errorf("visited %v, err = %v; want entries 10 to 12 and the error of Visit", visited, err)
	}
}
