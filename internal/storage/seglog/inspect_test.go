package seglog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// inspected returns the result of Inspect after checking that it changes nothing and agrees with
// Open. Without findings, Open succeeds, truncates the torn tail and sees the same segments;
// otherwise it returns one of the findings. If the log can be truncated before all corruption,
// DiscardCorrupt must leave a log that opens.
func (s *storedLog) inspected(t testing.TB, opt OpenOptions) Inspection {
	t.Helper()
	before := files(t, s.disk, testDir)
	seen := visits(&opt)
	got, err := Inspect(s.cfg, opt)
	inspected := *seen
	if !mapsEqual(before, files(t, s.disk, testDir)) {
		t.Fatal("Inspect changed files")
	}
	opened := s.clone()
	*seen = nil
	l, report, openErr := Open(opened.cfg, opt)
	if n := len(*seen); n > len(inspected) || !slices.Equal(*seen, inspected[:n]) || openErr == nil && n != len(inspected) {
		t.Fatalf("Open visited %v, Inspect visited %v", *seen, inspected)
	}
	if err != nil {
		_, isFormat := errors.AsType[*FormatError](err)
		_, isIdentity := errors.AsType[*IdentityError](err)
		if openErr == nil || !isFormat && !isIdentity {
			t.Fatalf("Inspect error = %v, Open error = %v", err, openErr)
		}
		return got
	}
	if len(got.Findings) == 0 {
		must(t, openErr)
		if segments := l.Segments(); !slices.Equal(segments, got.Segments) || report.TruncatedBytes != got.TornBytes {
			t.Fatalf("Inspect = %+v, but Open has segments %+v, report %+v", got, segments, report)
		}
		must(t, l.Close())
		return got
	}
	corruption, ok := errors.AsType[*CorruptionError](openErr)
	if !ok || !slices.ContainsFunc(got.Findings, func(f Finding) bool {
		return CorruptionError{File: f.File, Position: f.Position, Detail: f.Detail} == *corruption
	}) {
		t.Fatalf("findings = %+v, Open error = %v, want one of them", got.Findings, openErr)
	}
	s.checkDiscard(t, got, opt.From)
	return got
}

// visits records the indexes that opt.Visit is called with.
func visits(opt *OpenOptions) *[]raftid.Index {
	var seen []raftid.Index
	opt.Visit = func(i raftid.Index, _ Entry, _ batch.Header) error {
		seen = append(seen, i)
		return nil
	}
	return &seen
}

// checkDiscard discards the log from the first finding on, and checks what remains and what is
// quarantined. There may be undetected corruption before from.
func (s *storedLog) checkDiscard(t testing.TB, found Inspection, from raftid.Index) {
	t.Helper()
	first := found.Findings[0].Index // findings are sorted
	for _, f := range found.Findings {
		if f.Index > 0 && f.Index < first {
			t.Fatalf("finding %+v is out of order after %+v", f, found.Findings[0])
		}
	}
	if first == 0 || from >= first {
		return
	}
	left := s.clone()
	must(t, DiscardCorrupt(left.cfg, first))
	if err := DiscardCorrupt(left.cfg, first); err != nil {
		t.Fatalf("second DiscardCorrupt: %v", err)
	}
	l, _, err := Open(left.cfg, OpenOptions{SameBoot: true, From: from})
	if len(found.Segments) == 0 || first <= found.Segments[0].First {
		if err == nil {
			t.Fatalf("discarded everything from entry %d, but a log starting at %d opens", first, l.FirstIndex())
		}
		return
	}
	if err != nil {
		t.Fatalf("Open after discarding from entry %d: %v", first, err)
	}
	if l.LastIndex() != first-1 || l.FirstIndex() != found.Segments[0].First {
		t.Fatalf("after discarding from entry %d, the log has entries %d to %d", first, l.FirstIndex(), l.LastIndex())
	}
	for i := max(from, l.FirstIndex()); i < first; i++ {
		_, err := l.Entry(i)
		must(t, err)
	}
	must(t, l.Close())
	checkNothingLost(t, files(t, s.disk, testDir), files(t, left.disk, testDir))
}

// checkNothingLost checks that all bytes removed from each segment, except trailing zeros, are in
// quarantine files.
func checkNothingLost(t testing.TB, before, after map[string]string) {
	t.Helper()
	for name, was := range before {
		if filepath.Ext(name) != logSuffix || len(name) != nameDigits+len(logSuffix) {
			continue
		}
		left, saved := after[name], ""
		for quarantined, content := range after {
			if strings.HasPrefix(quarantined, name[:nameDigits]+"-") && strings.HasSuffix(quarantined, quarantineSuffix) {
				saved += content
			}
		}
		if !strings.HasPrefix(was, left) || strings.TrimRight(left+saved, "\x00") != strings.TrimRight(was, "\x00") {
			t.Fatalf("segment %s had %d bytes, but %d remain and %d are quarantined", name, len(was), len(left), len(saved))
		}
	}
}

func TestInspectIntactLogFindsNothing(t *testing.T) {
	s := newStoredLog(t)
	for _, from := range []raftid.Index{0, 2, 10, 18} {
		got := s.inspected(t, OpenOptions{RecoveryPoint: s.point, From: from})
		if len(got.Findings) != 0 || len(got.Segments) != 3 || len(got.InvalidIndexes) != 0 {
			t.Errorf("from %d: %+v", from, got)
		}
	}
	content := s.file(t, s.last+logSuffix)
	torn := s.with(t, s.last+logSuffix, append(bytes.Clone(content), 1, 2, 3))
	if got := torn.inspected(t, OpenOptions{RecoveryPoint: s.point}); got.TornBytes != 3 || len(got.Findings) != 0 {
		t.Errorf("%+v", got)
	}
	// Only a full scan sees an error in the middle of an index.
	idx := s.file(t, sealedIndex)
	idx[2*recordSize+7] ^= 1
	invalid := s.with(t, sealedIndex, idx)
	if got := invalid.inspected(t, OpenOptions{}); !slices.Equal(got.InvalidIndexes, []string{filepath.Join(testDir, sealedIndex)}) {
		t.Errorf("%+v", got)
	}
}

// Each of 23 entries is corrupted in turn.
func TestInspectReportsLossOfOneCorruptEntry(t *testing.T) {
	s := newStoredLog(t)
	end := positionOf(25, s.entries)
	for k := range s.entries {
		i := raftid.Index(k + 2)
		at, name := positionOf(i, s.entries), storedNames[(i-2)/8]
		r := parseRecord(s.file(t, name+indexSuffix)[int(i-2)%8*recordSize:])
		changed := s.file(t, name+logSuffix)
		changed[r.position+20] ^= 1
		corrupted := s.with(t, name+logSuffix, changed)
		for _, opt := range []OpenOptions{{RecoveryPoint: s.point}, {RecoveryPoint: s.point, SameBoot: true}, {SameBoot: true}} {
			got := corrupted.inspected(t, opt)
			if len(got.Findings) != 1 {
				t.Fatalf("entry %d, %+v: %+v", i, opt, got.Findings)
			}
			f := got.Findings[0]
			f.Detail = ""
			want := Finding{File: filepath.Join(testDir, name+logSuffix), Position: int64(r.position), Index: i, Offset: at.offset}
			if got.NextOffset == end.offset-2 && i == 24 {
				// only the index describes the last batch, and it lacks the record count
				got.NextOffset += 2
			}
			if f != want || got.Next != 25 || got.NextOffset != end.offset {
				t.Fatalf("entry %d: finding = %+v before index %d and offset %d, want %+v before %+v", i, f, got.Next, got.NextOffset, want, end)
			}
		}
		// Without the index, the rest of the segment is unknown.
		got := corrupted.with(t, name+indexSuffix, nil).inspected(t, OpenOptions{RecoveryPoint: s.point})
		if f := got.Findings[0]; len(got.Findings) != 1 || f.Index != i || got.Next != 25 {
			t.Fatalf("entry %d, no index: %+v", i, got.Findings)
		}
	}
}

// Inspect continues in the same segment and in the next one.
func TestInspectContinuesAfterCorruption(t *testing.T) {
	s := newStoredLog(t)
	corrupt := func(name string, numbers ...int) {
		content, idx := s.file(t, name+logSuffix), s.file(t, name+indexSuffix)
		for _, n := range numbers {
			content[parseRecord(idx[n*recordSize:]).position+18] ^= 0xFF
		}
		s = s.with(t, name+logSuffix, content)
	}
	corrupt(storedNames[0], 1, 4, 5)
	corrupt(storedNames[1], 0, 7)
	corrupt(storedNames[2], 2)
	want := []raftid.Index{3, 6, 10, 17, 20} // 7 directly follows 6 and is part of its finding
	var got []raftid.Index
	found := s.inspected(t, OpenOptions{RecoveryPoint: s.point, SameBoot: true})
	for _, f := range found.Findings {
		got = append(got, f.Index)
	}
	if !slices.Equal(got, want) || found.Next != 25 {
		t.Fatalf("unexpected findings %+v before index %d", found.Findings, found.Next)
	}
}

func TestInspectIgnoresTornTailAfterCorruption(t *testing.T) {
	s := newStoredLog(t)
	content := s.file(t, s.last+logSuffix)
	content[s.points[2].Position+20] ^= 1
	got := s.with(t, s.last+logSuffix, append(content, 1, 2, 3)).inspected(t, OpenOptions{SameBoot: true})
	if len(got.Findings) != 1 || got.Findings[0].Index != 20 || got.Next != 25 {
		t.Errorf("unexpected findings %+v", got.Findings)
	}
}

// A segment with a corrupt header is lost, and the loss includes what is known of later segments.
func TestInspectReportsCorruptHeaders(t *testing.T) {
	s := newStoredLog(t)
	end := positionOf(25, s.entries)
	for k, name := range storedNames {
		content := s.file(t, name+logSuffix)
		content[30] ^= 1
		got := s.with(t, name+logSuffix, content).inspected(t, OpenOptions{RecoveryPoint: s.point})
		first := raftid.Index(2 + 8*k)
		at := positionOf(first, s.entries)
		f := got.Findings[0]
		if len(got.Findings) != 1 || f.Index != first || f.Offset != at.offset || got.Next != 25 {
			t.Errorf("segment %d: %+v", k, got.Findings)
		}
		if got.NextOffset != end.offset && (k < 2 || got.NextOffset < end.offset-4) {
			t.Errorf("segment %d: next offset = %d, want %d", k, got.NextOffset, end.offset)
		}
		if i := got.Segments[k]; i != (SegmentInfo{First: first, FirstOffset: -1, NextOffset: -1, MaxTimestamp: -1}) {
			t.Errorf("segment %d: %+v", k, i)
		}
	}
}

func TestInspectReportsMissingFiles(t *testing.T) {
	s := newStoredLog(t)
	end := positionOf(25, s.entries)
	at := positionOf(10, s.entries)
	got := s.with(t, storedNames[1]+logSuffix, nil).inspected(t, OpenOptions{RecoveryPoint: s.point})
	if f := got.Findings[0]; len(got.Findings) != 1 || f.Index != 10 || f.Offset != at.offset || got.NextOffset != end.offset {
		t.Errorf("second segment: %+v", got.Findings)
	}
	got = s.with(t, s.last+logSuffix, nil).inspected(t, OpenOptions{RecoveryPoint: s.point})
	if f := got.Findings[0]; len(got.Findings) != 1 || f.Index != 18 || got.Next != 25 || f.Offset >= 0 && got.NextOffset > f.Offset {
		t.Errorf("last segment: %+v", got.Findings)
	}
	got = s.with(t, storedNames[0]+logSuffix, nil).inspected(t, OpenOptions{RecoveryPoint: RecoveryPoint{Index: 18, Segment: 2, Position: 200}})
	if f := got.Findings[0]; len(got.Findings) != 1 || f.Index != 0 || f.Offset != -1 {
		t.Errorf("first segment: %+v", got.Findings)
	}
	got = s.with(t, "7.log", []byte{}).inspected(t, OpenOptions{RecoveryPoint: s.point, From: 3})
	if len(got.Findings) != 2 || got.Findings[0].Index != 0 || got.Findings[1].Index != 0 {
		t.Errorf("invalid name and missing From segment: %+v", got.Findings)
	}
	got = s.inspected(t, OpenOptions{RecoveryPoint: RecoveryPoint{Index: 20, Segment: 18, Position: 111}})
	if f := got.Findings[0]; len(got.Findings) != 1 || f.Index != 20 || got.Next != 25 {
		t.Errorf("recovery point inside an entry: %+v", got.Findings)
	}
	empty := vfstest.NewDisk(t, testDir)
	got, err := Inspect(testConfig(empty), OpenOptions{})
	if err != nil || len(got.Findings) != 1 || got.Findings[0].File != testDir {
		t.Errorf("empty directory: %+v, %v", got, err)
	}
	stop := errors.New("stop")
	if _, err := Inspect(s.cfg, OpenOptions{Visit: func(raftid.Index, Entry, batch.Header) error { return stop }}); !errors.Is(err, stop) {
		t.Errorf("Inspect = %v, want the error of Visit", err)
	}
	cfg := testConfig(empty)
	cfg.Dir = "/nowhere"
	if _, err := Inspect(cfg, OpenOptions{}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing directory: err = %v, want fs.ErrNotExist", err)
	}
}

// mangle corrupts or removes one file.
func (s *storedLog) mangle(t testing.TB, rng *rand.Rand) *storedLog {
	names := []string{"00000000000000000099.log", "00000000000000000018.cut.tmp"}
	for name := range files(t, s.disk, testDir) {
		names = append(names, name)
	}
	slices.Sort(names)
	name := names[rng.IntN(len(names))]
	var content []byte
	if i := slices.Index(names, name); i >= 0 {
		if _, ok := files(t, s.disk, testDir)[name]; ok {
			content = s.file(t, name)
		}
	}
	at := 0
	if len(content) > 0 {
		at = rng.IntN(len(content))
	}
	switch rng.IntN(9) {
	case 0:
		if content == nil {
			return s
		}
		return s.with(t, name, nil)
	case 1:
		content = content[:at]
	case 2:
		content = append(content, make([]byte, rng.IntN(300))...)
	case 3:
		content = append(content, bytes.Repeat([]byte{byte(rng.Uint32())}, 1+rng.IntN(200))...)
	case 4:
		clear(content[at:])
	case 5:
		other := names[rng.IntN(len(names))]
		if all := files(t, s.disk, testDir); all[other] != "" && filepath.Ext(other) == filepath.Ext(name) {
			content = []byte(all[other])
		}
	default:
		if len(content) > 0 {
			content[at] ^= byte(1 + rng.IntN(255))
		}
	}
	return s.with(t, name, append([]byte{}, content...))
}

// FuzzInspect replaces a segment and its index with arbitrary bytes, optionally with fixed
// checksums, and compares Inspect, Open and DiscardCorrupt.
func FuzzInspect(f *testing.F) {
	s := newStoredLog(f)
	for k, name := range storedNames {
		content, idx := s.file(f, name+logSuffix), s.file(f, name+indexSuffix)
		f.Add(content, idx, uint8(k), uint8(3), uint8(0), true)
		f.Add(content[:250], idx, uint8(k), uint8(200), uint8(10), false)
		longer := binary.BigEndian.AppendUint64(bytes.Clone(content), frameMagic)
		f.Add(longer, idx[recordSize:], uint8(k+128), uint8(0), uint8(18), true)
	}
	f.Fuzz(func(t *testing.T, content, idx []byte, which, point, from uint8, sameBoot bool) {
		name := storedNames[int(which&127)%3]
		if which >= 128 {
			content = withValidChecksums(content)
		}
		opt := OpenOptions{SameBoot: sameBoot, From: raftid.Index(from)}
		if point < 128 {
			opt.RecoveryPoint = s.points[int(point)%len(s.points)]
		}
		s.with(t, name+logSuffix, append([]byte{}, content...)).with(t, name+indexSuffix, append([]byte{}, idx...)).inspected(t, opt)
	})
}
