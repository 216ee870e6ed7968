package seglog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// storedLog is a closed log whose files a test modifies.
type storedLog struct {
	cfg     Config
	disk    *memfs.FS
	entries []Entry
	point   RecoveryPoint // end of the log
	// points holds the recovery points after the last segment's header and after each of its
	// entries.
	points []RecoveryPoint
	last   string // name of the last segment without its suffix
}

// newStoredLog creates a log of three segments with batches and frames.
func newStoredLog(t testing.TB) *storedLog {
	m := newEntryGen(11)
	s := &storedLog{disk: vfstest.NewDisk(t, testDir)}
	s.cfg = testConfig(s.disk)
	s.cfg.SegmentEntries = 8
	l := create(t, s.cfg)
	for k := range 23 {
		var e Entry
		switch k % 5 {
		case 2:
			e = m.frame(KindEmpty, 0)
		case 4:
			e = m.frame(KindClock, 8)
		default:
			e = m.batch(1+k%3, 30)
		}
		s.entries = append(s.entries, e)
		must(t, l.Append([]Entry{e}))
		if k == 15 {
			s.points = append(s.points, RecoveryPoint{Index: 17, Segment: 18, Position: headerSize})
		}
		if k > 15 {
			s.points = append(s.points, l.End())
		}
	}
	must(t, l.Sync())
	s.point = l.End()
	s.last = fmt.Sprintf("%020d", s.point.Segment)
	if len(l.segments) != 3 || s.point.Segment != 18 {
		t.Fatalf("log has %d segments and the last starts at %d, want 3 and 18", len(l.segments), s.point.Segment)
	}
	must(t, l.Close())
	return s
}

// with returns a copy of the log with one file replaced, or removed if content is nil.
func (s *storedLog) with(t testing.TB, name string, content []byte) *storedLog {
	changed := *s
	changed.disk = s.disk.KillClone()
	changed.cfg.FS = changed.disk
	if content != nil {
		vfstest.Write(t, changed.disk, filepath.Join(testDir, name), content)
	} else {
		must(t, changed.disk.Remove(filepath.Join(testDir, name)))
	}
	return &changed
}

func (s *storedLog) file(t testing.TB, name string) []byte {
	return vfstest.Read(t, s.disk, filepath.Join(testDir, name))
}

// openFails checks that Open fails with an error of type E and changes nothing.
func openFails[E error](t testing.TB, s *storedLog, opt OpenOptions) E {
	t.Helper()
	before := files(t, s.disk, testDir)
	_, report, err := Open(s.cfg, opt)
	target, ok := errors.AsType[E](err)
	if !ok {
		t.Fatalf("Open = %+v, %v, want an error of another type", report, err)
	}
	if !mapsEqual(before, files(t, s.disk, testDir)) {
		t.Fatalf("files changed despite error %v", err)
	}
	return target
}

// opens checks that Open recovers exactly the first n entries.
func (s *storedLog) opens(t testing.TB, n int, opt OpenOptions) Report {
	t.Helper()
	l, report := open(t, s.cfg, opt)
	if got := all(t, l); len(got) != n || !prefixOf(got, s.entries) {
		t.Fatalf("recovered %d entries, want %d; report %+v", len(got), n, report)
	}
	must(t, l.Close())
	return report
}

// Each byte of each segment is corrupted in turn.
func TestOpenDetectsCorruptionBelowRecoveryPoint(t *testing.T) {
	s := newStoredLog(t)
	for name := range files(t, s.disk, testDir) {
		if filepath.Ext(name) != logSuffix {
			continue
		}
		content := s.file(t, name)
		for i := range content {
			changed := bytes.Clone(content)
			changed[i] ^= 0x41
			corrupted := s.with(t, name, changed)
			for _, sameBoot := range []bool{true, false} {
				err := openFails[*CorruptionError](t, corrupted, OpenOptions{RecoveryPoint: s.point, SameBoot: sameBoot})
				if filepath.Base(err.File) != name || err.Position > int64(i) {
					t.Fatalf("byte %d of %s: %v", i, name, err)
				}
			}
		}
	}
}

// Even without a recovery point, only the last segment may have a torn tail.
func TestOpenDetectsCorruptSealedSegment(t *testing.T) {
	s := newStoredLog(t)
	for _, name := range []string{"00000000000000000002.log", "00000000000000000010.log"} {
		content := s.file(t, name)
		for i := 0; i < len(content); i += 7 {
			changed := bytes.Clone(content)
			changed[i] ^= 1
			openFails[*CorruptionError](t, s.with(t, name, changed), OpenOptions{})
			openFails[*CorruptionError](t, s.with(t, name, content[:i]), OpenOptions{})
			openFails[*CorruptionError](t, s.with(t, name, content[:i]), OpenOptions{SameBoot: true})
		}
		// trailing zeros are a clean end
		s.with(t, name, append(content, 0, 0, 0)).opens(t, len(s.entries), OpenOptions{RecoveryPoint: s.point})
	}
}

// The last segment is truncated at each byte and padded with zeros or garbage. Complete entries
// survive, and after a process crash a partial last entry is not quarantined.
func TestOpenTruncatesTornTail(t *testing.T) {
	s := newStoredLog(t)
	name := s.last + logSuffix
	content := s.file(t, name)
	for size := headerSize; size < len(content); size += byteStride() {
		complete := 0
		for int64(s.points[complete+1].Position) <= int64(size) {
			complete++
		}
		for fill, tail := range map[string][]byte{
			"nothing": nil,
			"zeros":   make([]byte, len(content)-size),
			"garbage": bytes.Repeat([]byte{0xA5}, len(content)-size),
		} {
			// The index lists only completely written entries.
			torn := s.with(t, name, append(bytes.Clone(content[:size]), tail...)).
				with(t, s.last+indexSuffix, s.file(t, s.last+indexSuffix)[:complete*recordSize])
			for _, sameBoot := range []bool{true, false} {
				where := fmt.Sprintf("%d bytes and %s, same boot %v", size, fill, sameBoot)
				again := *torn
				again.disk = torn.disk.KillClone()
				again.cfg.FS = again.disk
				report := again.opens(t, 16+complete, OpenOptions{RecoveryPoint: s.points[0], SameBoot: sameBoot})
				cut := int64(size + len(tail) - int(s.points[complete].Position))
				left := append(bytes.Clone(content[:size]), tail...)[s.points[complete].Position:]
				if len(bytes.Trim(left, "\x00")) == 0 {
					cut = 0 // zeros or no bytes are a clean end
				}
				partial := len(left) < prefixSize || lengthOrigin+int(int32(binary.BigEndian.Uint32(left[atLength:]))) > len(left)
				if report.TruncatedBytes != cut || (report.QuarantineFile != "") != (cut > 0 && !(sameBoot && partial)) {
					t.Fatalf("%s: report = %+v, want %d bytes truncated", where, report, cut)
				}
				if report.QuarantineFile != "" {
					want := append(bytes.Clone(content[:size]), tail...)[s.points[complete].Position:]
					if got := vfstest.Read(t, again.disk, report.QuarantineFile); !bytes.Equal(got, want) {
						t.Fatalf("%s: quarantine file has %d bytes, want %d", where, len(got), len(want))
					}
				}
				openFails[*CorruptionError](t, torn, OpenOptions{RecoveryPoint: s.point, SameBoot: sameBoot})
			}
		}
	}
}

// One entry of the last segment is corrupted. After a process crash that is corruption if the index
// lists the entry or valid entries follow. After a machine crash it is the end of the log, and the
// rest is quarantined.
func TestBadEntryIsCorruptionUnlessMachineCrashed(t *testing.T) {
	s := newStoredLog(t)
	name := s.last + logSuffix
	content := s.file(t, name)
	n := len(s.points) - 1
	for k := range n {
		start, end := int(s.points[k].Position), int(s.points[k+1].Position)
		for _, i := range []int{start, start + 9, start + 13, end - 1} {
			changed := bytes.Clone(content)
			changed[i] ^= 0x10
			holed := s.with(t, name, changed)
			where := fmt.Sprintf("entry %d, byte %d", k, i-start)
			if k == n-1 {
				// The index may not have been written yet.
				unnamed := holed.with(t, s.last+indexSuffix, s.file(t, s.last+indexSuffix)[:k*recordSize])
				report := unnamed.opens(t, 16+k, OpenOptions{RecoveryPoint: s.points[k], SameBoot: true})
				longer := i == start+9 // looks like an interrupted write of a longer entry
				if report.TruncatedBytes != int64(end-start) || (report.QuarantineFile == "") != longer {
					t.Fatalf("%s: %+v", where, report)
				}
				if !longer && !bytes.Equal(vfstest.Read(t, unnamed.disk, report.QuarantineFile), changed[start:]) {
					t.Fatalf("%s: entry is not in the quarantine file", where)
				}
			}
			err := openFails[*CorruptionError](t, holed, OpenOptions{RecoveryPoint: s.points[k], SameBoot: true})
			if err.Position != int64(start) {
				t.Fatalf("%s: %v", where, err)
			}
			report := holed.opens(t, 16+k, OpenOptions{RecoveryPoint: s.points[k]})
			if got := vfstest.Read(t, holed.disk, report.QuarantineFile); !bytes.Equal(got, changed[start:]) {
				t.Fatalf("%s: quarantine file has %d bytes, want %d", where, len(got), len(changed)-start)
			}
			if got := holed.file(t, name); !bytes.Equal(got, content[:start]) {
				t.Fatalf("%s: segment has %d bytes, want %d", where, len(got), start)
			}
		}
	}
}

// An indexed entry was written, so a log without it is corrupt even if it ends cleanly. An index
// record that does not continue the log proves nothing.
func TestMissingIndexedEntryIsCorruption(t *testing.T) {
	s := newStoredLog(t)
	name, idx := s.last+logSuffix, s.file(t, s.last+indexSuffix)
	content := s.file(t, name)
	n := len(s.points) - 1
	for k := range n {
		end := s.points[k].Position
		for what, left := range map[string][]byte{
			"nothing":  content[:end],
			"zeros":    append(bytes.Clone(content[:end]), make([]byte, 300)...),
			"one byte": content[:end+1],
		} {
			short := s.with(t, name, left)
			err := openFails[*CorruptionError](t, short, OpenOptions{RecoveryPoint: s.points[k], SameBoot: true})
			if err.Position != int64(end) || !strings.Contains(err.Detail, "was completely written") {
				t.Fatalf("%d entries and %s: %v", k, what, err)
			}
			short.with(t, s.last+indexSuffix, idx[:(k+1)*recordSize-1]).opens(t, 16+k, OpenOptions{RecoveryPoint: s.points[k], SameBoot: true})
			short.opens(t, 16+k, OpenOptions{RecoveryPoint: s.points[k]})
			fields := []int{0, 11, 24} // offset, position, timestamp
			if s.entries[16+k].Kind != KindEmpty {
				fields = append(fields, 19) // term
			}
			for _, at := range append(fields, 12) {
				other := bytes.Clone(idx[:(k+1)*recordSize])
				if other[k*recordSize+at] ^= 0x80; at == 12 {
					binary.BigEndian.PutUint32(other[k*recordSize+at:], frameHeaderSize-1)
				}
				short.with(t, s.last+indexSuffix, other).opens(t, 16+k, OpenOptions{RecoveryPoint: s.points[k], SameBoot: true})
			}
		}
	}
}

// Open looks for valid entries after a bad one only where the index lists them.
func TestBadEntryWithoutIndexEndsLog(t *testing.T) {
	s := newStoredLog(t)
	name := s.last + logSuffix
	changed := s.file(t, name)
	changed[s.points[2].Position+20] ^= 1
	for _, idx := range [][]byte{nil, {}, bytes.Repeat([]byte{0xFF}, 10*recordSize), s.file(t, s.last+indexSuffix)[:3*recordSize-1]} {
		report := s.with(t, name, changed).with(t, s.last+indexSuffix, idx).opens(t, 18, OpenOptions{RecoveryPoint: s.points[2], SameBoot: true})
		if report.TruncatedBytes != int64(len(changed))-int64(s.points[2].Position) {
			t.Fatalf("%+v", report)
		}
	}
}

func TestQuarantineFilesAreNeverOverwritten(t *testing.T) {
	s := newStoredLog(t)
	name := s.last + logSuffix
	content := s.file(t, name)
	var kept []string
	for i := range 3 {
		changed := append(content[:s.points[2].Position:s.points[2].Position], byte(i), 2, 3)
		s = s.with(t, name, changed)
		kept = append(kept, s.opens(t, 18, OpenOptions{RecoveryPoint: s.points[2]}).QuarantineFile)
	}
	for i, name := range kept {
		if got := vfstest.Read(t, s.disk, name); !bytes.Equal(got, []byte{byte(i), 2, 3}) {
			t.Errorf("%s = %x, want the tail that was truncated then", name, got)
		}
	}
}

// A quarantine file that cannot be written is removed and nothing is truncated. The next Open saves
// the whole tail.
func TestFailedQuarantineLeavesLogUntouched(t *testing.T) {
	s := newStoredLog(t)
	content := s.file(t, s.last+logSuffix)
	content[s.points[2].Position+9] ^= 1
	bad := s.with(t, s.last+logSuffix, content)
	before := files(t, bad.disk, testDir)
	for _, op := range []errfs.Kind{errfs.OpWrite, errfs.OpSyncData, errfs.OpClose} {
		failing := *bad
		failing.cfg.FS = errfs.Wrap(bad.disk, errfs.PathSuffix(".cut.tmp", errfs.On(op, errfs.ShortWrite(10, syscall.ENOSPC))))
		if _, _, err := Open(failing.cfg, OpenOptions{RecoveryPoint: s.points[1]}); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("%s: %v", op, err)
		}
		if !mapsEqual(before, files(t, bad.disk, testDir)) {
			t.Fatalf("%s: files were added or changed", op)
		}
	}
	report := bad.opens(t, 18, OpenOptions{RecoveryPoint: s.points[1]})
	if got := vfstest.Read(t, bad.disk, report.QuarantineFile); !bytes.Equal(got, content[s.points[2].Position:]) {
		t.Fatalf("quarantine file has %d bytes, want the whole tail", len(got))
	}
}

func TestOpenRebuildsInvalidIndex(t *testing.T) {
	s := newStoredLog(t)
	want := files(t, s.disk, testDir)
	for name := range want {
		if filepath.Ext(name) != indexSuffix {
			continue
		}
		content := s.file(t, name)
		variants := [][]byte{nil, {}, content[:5], content[:recordSize], content[:len(content)-1], append(bytes.Clone(content), 0),
			append(bytes.Clone(content), content[:recordSize]...), make([]byte, len(content)), bytes.Repeat([]byte{0xFF}, 100000)}
		for i := range content {
			changed := bytes.Clone(content)
			changed[i] ^= 1
			variants = append(variants, changed)
		}
		for i, v := range variants {
			changed := s.with(t, name, v)
			report := changed.opens(t, len(s.entries), OpenOptions{RecoveryPoint: s.point})
			repaired := Report{Entries: report.Entries, RebuiltIndexes: []string{filepath.Join(testDir, name)}}
			if name == filepath.Base(segmentName("", s.point.Segment, indexSuffix)) && v != nil && len(v) < len(content) && bytes.HasPrefix(content, v) {
				repaired.RebuiltIndexes, repaired.CompletedIndex = nil, repaired.RebuiltIndexes[0] // as after a replay of the WAL
			}
			if !reflect.DeepEqual(report, repaired) {
				t.Fatalf("%s, variant %d: %+v", name, i, report)
			}
			if got := files(t, changed.disk, testDir); !mapsEqual(got, want) {
				t.Fatalf("%s, variant %d: rebuilt index differs from the original", name, i)
			}
		}
	}
}

// The newest segment may have an incomplete header if nothing follows it. If anything follows,
// valid or not, the header was once complete and the segment may hold acknowledged entries.
func TestIncompleteSegmentIsRemovedOnlyIfEmpty(t *testing.T) {
	s := newStoredLog(t)
	newest := s.last + logSuffix
	content := s.file(t, newest)
	before := s.points[0]
	before.Index, before.Segment, before.Position = 17, 10, uint32(len(s.file(t, "00000000000000000010.log")))
	corrupt := bytes.Clone(content[:headerSize])
	corrupt[20] ^= 1
	for name, made := range map[string][]byte{
		"empty": {}, "byte": {0xFF}, "most": content[:headerSize-1], "zeros": make([]byte, headerSize), "more zeros": make([]byte, 5000),
		"corrupt": corrupt, "corrupt, zeros": append(bytes.Clone(corrupt), make([]byte, 300)...),
	} {
		for _, sameBoot := range []bool{true, false} {
			half := s.with(t, newest, made).with(t, s.last+indexSuffix, []byte{})
			// the header was durable
			openFails[*CorruptionError](t, half, OpenOptions{RecoveryPoint: s.points[0], SameBoot: sameBoot})
			half.opens(t, 16, OpenOptions{RecoveryPoint: before, SameBoot: sameBoot})
			names := slices.Sorted(maps.Keys(files(t, half.disk.CrashClone(0, nil), testDir)))
			if len(names) != 4 {
				t.Fatalf("%s, same boot %v: files = %v, want 4", name, sameBoot, names)
			}
		}
	}
	// The previous segment was durable when this one was started.
	sealed := "00000000000000000010"
	torn := s.file(t, sealed+logSuffix)
	openFails[*CorruptionError](t, s.with(t, newest, nil).with(t, s.last+indexSuffix, nil).with(t, newest, corrupt).
		with(t, sealed+logSuffix, torn[:len(torn)-3]), OpenOptions{})
	withZeros := func(n int) []byte { return append(make([]byte, n), content[n:]...) }
	for name, made := range map[string][]byte{
		"entry follows":        append(bytes.Clone(corrupt), content[headerSize:]...),
		"torn entry":           append(bytes.Clone(corrupt), content[headerSize:headerSize+50]...),
		"a byte":               append(bytes.Clone(corrupt), 0, 0, 1),
		"header is lost":       withZeros(headerSize),
		"first entry is lost":  withZeros(int(s.points[1].Position)),
		"all but the last one": withZeros(int(s.points[len(s.points)-2].Position)),
	} {
		for _, sameBoot := range []bool{true, false} {
			half := s.with(t, newest, made)
			for _, changed := range []*storedLog{half, half.with(t, s.last+indexSuffix, nil)} {
				err := openFails[*CorruptionError](t, changed, OpenOptions{RecoveryPoint: before, SameBoot: sameBoot})
				if !strings.Contains(err.Detail, "was completely written") {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
	}
}

// The quarantine file is durable before the log is truncated, and the truncation before Open
// returns.
func TestQuarantineIsDurableBeforeTruncation(t *testing.T) {
	s := newStoredLog(t)
	name := s.last + logSuffix
	content := s.file(t, name)
	bad := []byte("torn remains of a record batch")
	torn := s.with(t, name, append(bytes.Clone(content), bad...))
	for _, sameBoot := range []bool{false, true} {
		disk := torn.disk.KillClone()
		watch := vfstest.Injector(func(errfs.Op) error {
			for name, left := range files(t, disk.CrashClone(0, nil), testDir) {
				if (name == s.last+logSuffix || filepath.Ext(name) == ".cut") && strings.HasSuffix(left, string(bad)) {
					return nil
				}
			}
			if !sameBoot {
				t.Error("log was truncated before the quarantine file was durable")
			}
			return nil
		})
		l, report := open(t, testConfig(errfs.Wrap(disk, watch)), OpenOptions{RecoveryPoint: s.point, SameBoot: sameBoot})
		must(t, l.Close())
		if report.TruncatedBytes != int64(len(bad)) {
			t.Errorf("%+v", report)
		}
		if got := files(t, disk.CrashClone(0, nil), testDir)[name]; got != string(content) {
			t.Errorf("same boot %v: durable segment has %d bytes, want %d", sameBoot, len(got), len(content))
		}
	}
}

func TestOpenKeepsAndSyncsEmptySegment(t *testing.T) {
	s := newStoredLog(t)
	content := s.file(t, s.last+logSuffix)
	fresh := s.with(t, s.last+logSuffix, nil).with(t, s.last+indexSuffix, nil)
	must(t, fresh.disk.SyncDir(testDir))
	// neither the content nor the name is durable
	file, err := fresh.disk.Create(filepath.Join(testDir, s.last+logSuffix))
	must(t, err)
	_, err = file.WriteAt(content[:headerSize], 0)
	must(t, err)
	point := RecoveryPoint{Index: 17, Segment: 10, Position: uint32(len(s.file(t, "00000000000000000010.log")))}
	if report := fresh.opens(t, 16, OpenOptions{RecoveryPoint: point, SameBoot: true}); report.RewrittenBytes != headerSize {
		t.Errorf("%+v", report)
	}
	left := files(t, fresh.disk.CrashClone(0, nil), testDir)
	if left[s.last+logSuffix] != string(content[:headerSize]) {
		t.Error("header or file name is not durable")
	}
}

// A recovery point beyond the log or off an entry boundary is corruption. One before the start of
// the log is ignored.
func TestOpenValidatesRecoveryPoint(t *testing.T) {
	s := newStoredLog(t)
	end := s.point
	for name, point := range map[string]RecoveryPoint{
		"index beyond":     {end.Index + 1, end.Segment, end.Position + 50},
		"position beyond":  {end.Index, end.Segment, end.Position + 50},
		"position between": {end.Index, end.Segment, end.Position - 1},
		"index between":    {end.Index - 1, end.Segment, end.Position},
		"segment beyond":   {end.Index, end.Index + 1, headerSize},
		"segment before":   {end.Index, 1, end.Position},
		"no such segment":  {12, 11, 200},
	} {
		for _, sameBoot := range []bool{true, false} {
			t.Log(name, openFails[*CorruptionError](t, s, OpenOptions{RecoveryPoint: point, SameBoot: sameBoot}))
		}
	}
	total := int64(0)
	for name, content := range files(t, s.disk, testDir) {
		if filepath.Ext(name) == logSuffix {
			total += int64(len(content))
		}
	}
	for name, tt := range map[string]struct {
		point     RecoveryPoint
		rewritten int64
	}{
		"none":           {RecoveryPoint{}, total},
		"before the log": {RecoveryPoint{1, 1, 500}, total},
		"header":         {s.points[0], int64(end.Position) - headerSize},
		"entry":          {s.points[3], int64(end.Position - s.points[3].Position)},
		"end":            {end, 0},
	} {
		if report := s.opens(t, len(s.entries), OpenOptions{RecoveryPoint: tt.point}); report.RewrittenBytes != tt.rewritten || report.TruncatedBytes != 0 {
			t.Errorf("%s: report = %+v, want %d bytes rewritten", name, report, tt.rewritten)
		}
	}
}

func TestOpenRejectsOtherIdentity(t *testing.T) {
	for name, change := range map[string]func(*Identity){
		"cluster":   func(i *Identity) { i.Cluster[15] = 1 },
		"group":     func(i *Identity) { i.Group++ },
		"replica":   func(i *Identity) { i.Replica++ },
		"topic":     func(i *Identity) { i.Topic[0] = 1 },
		"partition": func(i *Identity) { i.Partition = -1 },
	} {
		s := newStoredLog(t)
		change(&s.cfg.Identity)
		err := openFails[*IdentityError](t, s, OpenOptions{RecoveryPoint: s.point})
		if err.Want != s.cfg.Identity || err.Got != testIdentity || !strings.Contains(err.Error(), "group 7 replica 3/5") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOpenRejectsNewerFormat(t *testing.T) {
	s := newStoredLog(t)
	for _, name := range []string{"00000000000000000002", s.last} {
		content := s.file(t, name+logSuffix)
		header := append(bytes.Clone(content[:headerSize]), 1, 2, 3) // a newer header may be longer
		header[frameHeaderSize+1], header[frameHeaderSize+3] = 3, 2
		f, err := parseFrame(content[:headerSize])
		must(t, err)
		f.payload = header[frameHeaderSize:]
		f.putHeader(header)
		changed := s.with(t, name+logSuffix, append(header, content[headerSize:]...))
		if err := openFails[*FormatError](t, changed, OpenOptions{RecoveryPoint: s.point}); !strings.Contains(err.Error(), "format 3 needs a reader of format 2") {
			t.Error(err)
		}
	}
	// An unknown entry kind is not corruption either.
	content := s.file(t, s.last+logSuffix)
	start := s.points[3].Position
	f, err := parseFrame(content[start:s.points[4].Position])
	must(t, err)
	f.kind = 99
	f.putHeader(content[start:])
	format := openFails[*FormatError](t, s.with(t, s.last+logSuffix, content), OpenOptions{RecoveryPoint: s.points[1]})
	if format.Position != int64(start) || filepath.Base(format.File) != s.last+logSuffix {
		t.Error(format)
	}
	// After a bad entry it counts as valid, so the bad entry is not a torn write.
	content[s.points[2].Position+1] ^= 1
	openFails[*CorruptionError](t, s.with(t, s.last+logSuffix, content).with(t, s.last+indexSuffix, s.indexWithKind(t, 3, 99)),
		OpenOptions{RecoveryPoint: s.points[1], SameBoot: true})
}

// indexWithKind returns the last segment's index up to record n, with that record's kind replaced.
func (s *storedLog) indexWithKind(t testing.TB, n int, kind Kind) []byte {
	idx := bytes.Clone(s.file(t, s.last+indexSuffix)[:(n+1)*recordSize])
	idx[n*recordSize+20] = byte(kind)
	return idx
}

func TestInvalidHeaderWithValidChecksumIsCorruption(t *testing.T) {
	s := newStoredLog(t)
	name := "00000000000000000002.log"
	content := s.file(t, name)
	for what, change := range map[string]func(f *frame, payload []byte) []byte{
		"no oldest reader":           func(f *frame, p []byte) []byte { p[3] = 0; return p },
		"oldest reader above format": func(f *frame, p []byte) []byte { p[1] = 0; return p },
		"short":                      func(f *frame, p []byte) []byte { return p[:headerPayloadSize-1] },
		"none":                       func(f *frame, p []byte) []byte { return nil },
		"other kind":                 func(f *frame, p []byte) []byte { f.kind = KindEmpty; return p },
		"other index":                func(f *frame, p []byte) []byte { f.index++; return p },
	} {
		f, err := parseFrame(bytes.Clone(content[:headerSize]))
		must(t, err)
		f.payload = change(&f, f.payload)
		header := make([]byte, frameHeaderSize)
		f.putHeader(header)
		changed := s.with(t, name, append(append(header, f.payload...), content[headerSize:]...))
		if err := openFails[*CorruptionError](t, changed, OpenOptions{}); err.Position != 0 {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// Each header records where the previous segment must end.
func TestGapBetweenSegmentsIsCorruption(t *testing.T) {
	s := newStoredLog(t)
	name := s.last + logSuffix
	content := s.file(t, name)
	for what, change := range map[string]func(*frame){
		"offset": func(f *frame) { f.offset++ },
		"term":   func(f *frame) { f.term-- },
	} {
		f, err := parseFrame(bytes.Clone(content[:headerSize]))
		must(t, err)
		change(&f)
		f.putHeader(content)
		for _, from := range []raftid.Index{0, 18} {
			err := openFails[*CorruptionError](t, s.with(t, name, content), OpenOptions{From: from})
			if err.Position != 0 || filepath.Base(err.File) != name {
				t.Errorf("%s, from %d: %v", what, from, err)
			}
		}
	}
	openFails[*CorruptionError](t, s.with(t, "00000000000000000010.log", nil), OpenOptions{})
	openFails[*CorruptionError](t, s.with(t, "00000000000000000010.log", nil), OpenOptions{SameBoot: true})
}

func TestOpenIgnoresUnrelatedFilesAndRejectsBadNames(t *testing.T) {
	s := newStoredLog(t)
	for _, name := range []string{"00000000000000000002.base", "notes.txt", "x.cut", "log", "idx"} {
		s.with(t, name, []byte("x")).opens(t, len(s.entries), OpenOptions{RecoveryPoint: s.point})
	}
	for _, name := range []string{"2.log", "00000000000000000000.log", "copy of 00000000000000000002.log", ".idx", "x.idx"} {
		openFails[*CorruptionError](t, s.with(t, name, []byte("x")), OpenOptions{RecoveryPoint: s.point})
	}
	// The index file of a removed segment.
	orphan := s.with(t, "00000000000000000001.idx", []byte("x"))
	orphan.opens(t, len(s.entries), OpenOptions{RecoveryPoint: s.point})
	if _, ok := files(t, orphan.disk, testDir)["00000000000000000001.idx"]; ok {
		t.Error("orphaned index file was not removed")
	}
	empty := vfstest.NewDisk(t, testDir)
	openFails[*CorruptionError](t, &storedLog{cfg: testConfig(empty), disk: empty}, OpenOptions{})
}

func TestVisitErrorAbortsOpen(t *testing.T) {
	s := newStoredLog(t)
	s = s.with(t, s.last+logSuffix, s.file(t, s.last+logSuffix)[:200]).with(t, s.last+indexSuffix, nil)
	before := files(t, s.disk, testDir)
	for _, stop := range []raftid.Index{2, 10, 18} {
		_, _, err := Open(s.cfg, OpenOptions{Visit: func(i raftid.Index, _ Entry, _ batch.Header) error {
			if i == stop {
				return io.ErrNoProgress
			}
			return nil
		}})
		if !errors.Is(err, io.ErrNoProgress) || !strings.Contains(err.Error(), fmt.Sprint("entry ", stop)) {
			t.Errorf("unexpected result: err = %v", err)
		}
		if !mapsEqual(before, files(t, s.disk, testDir)) {
			t.Error("files changed")
		}
	}
}

// A corrupt length in the segment and the index causes no allocation of that size, even if the file
// is that large.
func TestCorruptLengthDoesNotAllocate(t *testing.T) {
	s := newStoredLog(t)
	l, _ := open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
	next := l.active().tail
	must(t, l.Close())
	const length = 100 << 20
	oversized := bytes.Clone(s.entries[0].Data)
	binary.BigEndian.PutUint64(oversized, uint64(next.offset))
	binary.BigEndian.PutUint32(oversized[atLength:], length-lengthOrigin)
	content, idx := s.file(t, s.last+logSuffix), s.file(t, s.last+indexSuffix)
	for range 2 { // a bad entry, and a second one that the index lists after it
		idx = record{offset: next.offset, position: uint32(len(content)), length: length, term: next.term}.appendTo(idx)
		content = append(content, oversized...)
	}
	for _, size := range []int64{int64(len(content)), int64(len(content)) + length} {
		invalid := s.with(t, s.last+logSuffix, content).with(t, s.last+indexSuffix, idx)
		file, err := invalid.disk.Open(filepath.Join(testDir, s.last+logSuffix))
		must(t, err)
		must(t, file.Truncate(size))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		// like Open, without the quarantine copy
		got, err := Inspect(invalid.cfg, OpenOptions{RecoveryPoint: s.point, SameBoot: true})
		runtime.ReadMemStats(&after)
		if must(t, err); len(got.Findings) > 0 || got.TornBytes == 0 {
			t.Errorf("%+v", got)
		}
		if n := after.TotalAlloc - before.TotalAlloc; n > 2<<20 {
			t.Errorf("allocated %d bytes for a file of %d, want at most 2 MiB", n, size)
		}
	}
}

// An index record cannot hold such a position.
func TestEntryBeyond4GiBIsInvalid(t *testing.T) {
	if _, err := readCandidate(&window{size: 1 << 40}, 1<<32); !isInvalidEntry(err) {
		t.Errorf("unexpected result: err = %v", err)
	}
}

// FuzzOpen opens arbitrary bytes as the last segment and its index. Open fails or recovers a
// prefix, and reopening changes nothing.
func FuzzOpen(f *testing.F) {
	s := newStoredLog(f)
	content, idx := s.file(f, s.last+logSuffix), s.file(f, s.last+indexSuffix)
	f.Add(content, idx, true, uint8(3))
	f.Add(content[:250], idx, false, uint8(0))
	f.Add(append(bytes.Clone(content), make([]byte, 100)...), []byte{}, true, uint8(9))
	f.Fuzz(func(t *testing.T, content, idx []byte, sameBoot bool, point uint8) {
		recoveryPoint := s.points[int(point)%len(s.points)]
		if point >= 128 {
			recoveryPoint = RecoveryPoint{}
		}
		fuzzed := s.with(t, s.last+logSuffix, append([]byte{}, content...)).with(t, s.last+indexSuffix, append([]byte{}, idx...))
		before := files(t, fuzzed.disk, testDir)
		l, _, err := Open(fuzzed.cfg, OpenOptions{RecoveryPoint: recoveryPoint, SameBoot: sameBoot})
		if err != nil {
			if !mapsEqual(before, files(t, fuzzed.disk, testDir)) {
				t.Fatalf("files changed despite error %v", err)
			}
			return
		}
		entries := all(t, l)
		if len(entries) < 16 || !prefixOf(s.entries[:16], entries) {
			t.Fatalf("recovered %d entries, want at least the 16 of the sealed segments", len(entries))
		}
		end := l.End()
		must(t, l.Close())
		after := files(t, fuzzed.disk, testDir)
		if kept := after[s.last+logSuffix]; !strings.HasPrefix(string(content), kept) {
			t.Fatal("remaining segment is not a prefix of the input")
		}
		l, report := open(t, fuzzed.cfg, OpenOptions{RecoveryPoint: end, SameBoot: sameBoot})
		if !reflect.DeepEqual(report, Report{Entries: len(entries)}) || !mapsEqual(after, files(t, fuzzed.disk, testDir)) {
			t.Fatalf("reopen report = %+v, want no repairs", report)
		}
		must(t, l.Close())
	})
}
