package seglog

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// logCopy is one replica's open log, and the content that its segments should have.
type logCopy struct {
	*Log
	t    *testing.T
	disk *memfs.FS
	want map[string]string
}

func newCopy(t *testing.T, entries []Entry, perSegment int) *logCopy {
	t.Helper()
	c := &logCopy{t: t, disk: vfstest.NewDisk(t, testDir)}
	c.Log = create(t, Config{FS: c.disk, Dir: testDir, Identity: testIdentity, SegmentEntries: perSegment})
	must(t, c.Append(entries))
	must(t, c.Sync())
	c.want = segmentFiles(t, c.disk)
	return c
}

func segmentFiles(t *testing.T, disk vfs.FS) map[string]string {
	t.Helper()
	all := files(t, disk, testDir)
	maps.DeleteFunc(all, func(name, _ string) bool { return !strings.HasSuffix(name, logSuffix) })
	return all
}

// change passes a handle of the file of segment k to f, and syncs it.
func (c *logCopy) change(k int, suffix string, f func(vfs.File) error) {
	c.t.Helper()
	file, err := c.disk.Open(segmentName(testDir, c.segments[k].first, suffix))
	must(c.t, err)
	must(c.t, errors.Join(f(file), file.SyncData(), file.Close()))
}

// overwrite inverts the bytes [from, to) of segment k.
func (c *logCopy) overwrite(k int, from, to int64) {
	c.t.Helper()
	b := []byte(c.want[filepath.Base(c.segments[k].name)])[from:to]
	for i := range b {
		b[i] = ^b[i]
	}
	c.change(k, logSuffix, func(f vfs.File) error { _, err := f.WriteAt(b, from); return err })
}

// corruptEntries overwrites whole entries.
func (c *logCopy) corruptEntries(indexes ...raftid.Index) {
	c.t.Helper()
	for _, i := range indexes {
		_, r, err := c.view().find(i)
		must(c.t, err)
		c.overwrite(c.view().segmentOf(i), int64(r.position), r.end())
	}
}

func (c *logCopy) remove(k int, suffix string) {
	c.t.Helper()
	must(c.t, c.disk.Remove(segmentName(testDir, c.segments[k].first, suffix)))
}

// patchFiles patches the files as those of a log that is not open.
func (c *logCopy) patchFiles(disk vfs.FS, lenders ...Lender) (Patched, error) {
	cfg := c.cfg
	cfg.FS = disk
	return Patch(c.t.Context(), cfg, PatchOptions{Lenders: lenders, Starts: []SegmentInfo{{First: 2, PreviousTerm: 1}}})
}

func (c *logCopy) scrubAll() (corrupt int) {
	c.t.Helper()
	for _, s := range c.Segments() {
		err := c.Scrub(s.First, func(int) error { return nil })
		if _, found := errors.AsType[*CorruptionError](err); found {
			corrupt++
		} else {
			must(c.t, err)
		}
	}
	return corrupt
}

func (c *logCopy) wantIntact(disk vfs.FS) {
	c.t.Helper()
	if !maps.Equal(segmentFiles(c.t, disk), c.want) {
		c.t.Fatal("the segments differ from what was written")
	}
}

// Every kind of corruption before the tail is repaired from a replica whose segments roll
// elsewhere, whether either log is open or not.
func TestPatchRestoresTheFiles(t *testing.T) {
	entries := newEntryGen(3).randomEntries(40, 200)
	size := func(c *logCopy, k int) int64 { return c.Segments()[k].Bytes }
	for name, corrupt := range map[string]func(c *logCopy){
		"first entry":           func(c *logCopy) { c.corruptEntries(2) },
		"several ranges":        func(c *logCopy) { c.corruptEntries(4, 5, 7, 23, 40) },
		"end of a segment":      func(c *logCopy) { c.corruptEntries(11) },
		"first header":          func(c *logCopy) { c.overwrite(0, 30, 31) },
		"header and entries":    func(c *logCopy) { c.overwrite(3, 0, 400) },
		"across a segment roll": func(c *logCopy) { c.overwrite(1, 300, size(c, 1)); c.overwrite(2, 0, 300) },
		"whole segment":         func(c *logCopy) { c.overwrite(1, 0, size(c, 1)) },
		"short segment":         func(c *logCopy) { c.change(1, logSuffix, func(f vfs.File) error { return f.Truncate(200) }) },
		"empty segment":         func(c *logCopy) { c.change(2, logSuffix, func(f vfs.File) error { return f.Truncate(0) }) },
		"missing segment":       func(c *logCopy) { c.remove(1, logSuffix) },
		"missing index":         func(c *logCopy) { c.corruptEntries(13, 14, 17, 18); c.remove(1, indexSuffix) },
		"corrupt index": func(c *logCopy) {
			c.corruptEntries(13, 14, 17)
			c.change(1, indexSuffix, func(f vfs.File) error { _, err := f.WriteAt(bytes.Repeat([]byte{1}, 200), 9); return err })
		},
	} {
		for _, isOpen := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", open ", isOpen), func(t *testing.T) {
				c, peer := newCopy(t, entries, 10), newCopy(t, entries, 7)
				corrupt(c)
				if !isOpen {
					_, err := c.patchFiles(c.disk, peer.Lend)
					must(t, err)
					c.wantIntact(c.disk.CrashClone(0, nil))
					return
				}
				if c.scrubAll() == 0 || !c.Corrupt() {
					t.Fatal("Scrub found no corruption")
				}
				_, err := c.Patch(t.Context(), []Lender{NewSalvage(peer.cfg).Lend})
				must(t, err)
				c.wantIntact(c.disk.CrashClone(0, nil))
				c.VerifyCorrupt(t.Context())
				c.VerifyCorrupt(t.Context())
				wantCorrupt(t, c.Log)
				check(t, c.Log, entries, rand.New(rand.NewPCG(1, 1)))
			})
		}
	}
}

// Three copies heal each other, although no copy has a whole corrupt range of another.
func TestPatchCombinesCorruptLenders(t *testing.T) {
	entries := newEntryGen(4).randomEntries(40, 100)
	copies := []*logCopy{newCopy(t, entries, 10), newCopy(t, entries, 13), newCopy(t, entries, 50)}
	copies[0].corruptEntries(14, 15, 16, 17, 30)
	copies[1].corruptEntries(15, 18, 29, 31)
	copies[2].corruptEntries(14, 16, 19, 30, 32)
	for i := range 2 * len(copies) {
		c := copies[i%3]
		_, _ = c.patchFiles(c.disk, NewSalvage(copies[(i+1)%3].cfg).Lend, NewSalvage(copies[(i+2)%3].cfg).Lend)
	}
	for _, c := range copies {
		c.wantIntact(c.disk)
	}
}

// divergent returns two logs that share three entries, and then have entries of the same sizes in
// different terms.
func divergent() (ours, theirs []Entry) {
	build := func(term batch.Term) []Entry {
		m := newEntryGen(5)
		entries := []Entry{m.batch(1, 10), m.batch(1, 10), m.batch(1, 10), {Kind: KindEmpty, Version: 1, Term: term}}
		m.next.term = term
		for range 6 {
			entries = append(entries, m.batch(2, 20)) // retries: the same records in both logs
		}
		return entries
	}
	return build(3), build(2)
}

// Nothing is written without proof.
func TestPatchNeedsAnAnchor(t *testing.T) {
	ours, theirs := divergent()
	stale, same := newCopy(t, theirs, 50), newCopy(t, ours, 50)
	// switching lends entry 4 of a log with another entry there, and everything else from ours.
	other := newCopy(t, append(slices.Clone(ours[:2]), Entry{Kind: KindEmpty, Version: 1, Term: 2, Data: make([]byte, 31)}), 50)
	ours[2] = Entry{Kind: KindClock, Version: 1, Term: 1, Data: make([]byte, 31)}
	framed := newCopy(t, slices.Concat(ours[:3], ours[3:4]), 50)
	ours, _ = divergent()
	switching := func(from raftid.Index, skip int) ([]byte, error) {
		if from == 4 {
			return other.Lend(from, skip)
		}
		return framed.Lend(from, skip)
	}
	for _, test := range []struct {
		name       string
		log        []Entry
		perSegment int
		corrupt    []raftid.Index
		lender     Lender
	}{
		{"tail", ours, 50, []raftid.Index{10, 11}, same.Lend},
		{"other history", ours, 50, []raftid.Index{5, 6}, stale.Lend},
		{"other history up to a segment's end", ours, 5, []raftid.Index{5, 6}, stale.Lend},
		{"lender that truncates between loans", all(t, framed.Log), 50, []raftid.Index{4}, switching},
		{"lender that lags", ours, 50, []raftid.Index{7}, newCopy(t, ours[:6], 50).Lend},
		{"garbage", ours, 50, []raftid.Index{7}, func(raftid.Index, int) ([]byte, error) { return bytes.Repeat([]byte{0x7F}, 64), nil }},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCopy(t, test.log, test.perSegment)
			c.corruptEntries(test.corrupt...)
			before := files(t, c.disk, testDir)
			if patched, err := c.patchFiles(c.disk, test.lender); err == nil || patched.Ranges > 0 || !maps.Equal(before, files(t, c.disk, testDir)) {
				t.Fatalf("Patch = %+v, %v, want an error and no change", patched, err)
			}
		})
	}
	c := newCopy(t, ours, 50)
	c.corruptEntries(5, 6)
	_, err := c.patchFiles(c.disk, stale.Lend, same.Lend)
	must(t, err)
	c.wantIntact(c.disk)
}

// A lender that replaces its entries after the proof, and a truncation of the patched log, get
// nothing written.
func TestPatchNoticesTruncations(t *testing.T) {
	ours, theirs := divergent()
	stale, same := newCopy(t, theirs, 50), newCopy(t, ours, 50)
	c := newCopy(t, ours, 50)
	c.corruptEntries(5, 6)
	before, calls := files(t, c.disk, testDir), 0
	_, err := c.patchFiles(c.disk, func(from raftid.Index, skip int) ([]byte, error) {
		if calls++; calls == 1 {
			return same.Lend(from, skip)
		}
		return stale.Lend(from, skip)
	})
	if err == nil || !maps.Equal(before, files(t, c.disk, testDir)) {
		t.Fatalf("Patch = %v, want an error and no change", err)
	}

	c.scrubAll()
	calls = 0
	_, err = c.Patch(t.Context(), []Lender{func(from raftid.Index, skip int) ([]byte, error) {
		if calls++; calls == 2 {
			must(t, errors.Join(c.TruncateSuffix(5), c.Append(theirs[3:])))
		}
		return same.Lend(from, skip)
	}})
	if !errors.Is(err, ErrOutOfRange) {
		t.Fatalf("Patch = %v, want ErrOutOfRange", err)
	}
	stale.wantIntact(c.disk)
}

// badSectors is a file system on which some pages of one file fail until they are written whole.
type badSectors struct {
	vfs.FS
	name  string
	pages map[int64]bool
}

type badSectorFile struct {
	vfs.File
	*badSectors
}

func (b *badSectors) Open(name string) (vfs.File, error) {
	file, err := b.FS.Open(name)
	if err != nil || name != b.name {
		return file, err
	}
	return badSectorFile{file, b}, nil
}

func (f badSectorFile) ReadAt(b []byte, off int64) (int, error) {
	for page := range f.pages {
		if off/pageBytes <= page && page*pageBytes < off+int64(len(b)) {
			return 0, &fs.PathError{Op: "read", Path: f.name, Err: syscall.EIO}
		}
	}
	return f.File.ReadAt(b, off)
}

func (f badSectorFile) WriteAt(b []byte, off int64) (int, error) {
	end := off + int64(len(b))
	if off%pageBytes != 0 && f.pages[off/pageBytes] || end%pageBytes != 0 && f.pages[end/pageBytes] {
		return 0, &fs.PathError{Op: "write", Path: f.name, Err: syscall.EIO}
	}
	maps.DeleteFunc(f.pages, func(page int64, _ bool) bool { return off/pageBytes <= page && page < end/pageBytes })
	return f.File.WriteAt(b, off)
}

// Unreadable pages are rewritten whole, also in a range and an entry that exceed one loan.
func TestPatchRewritesUnreadablePages(t *testing.T) {
	m := newEntryGen(6)
	entries := slices.Concat(m.randomEntries(10, 3000), []Entry{m.batch(1, MaxLoanBytes+9000)}, m.randomEntries(20, 3000))
	c, peer := newCopy(t, entries, 25), newCopy(t, entries, 9)
	last := c.Segments()[0].Bytes / pageBytes
	disk := &badSectors{c.disk, c.segments[0].name, map[int64]bool{0: true, last: true}}
	for page := last - 12; page < last-3; page++ {
		disk.pages[page] = true
	}
	for page := range disk.pages {
		c.overwrite(0, page*pageBytes, page*pageBytes+1)
	}
	_, err := c.patchFiles(disk, peer.Lend)
	must(t, err)
	c.wantIntact(disk)
}

// A crash or error at any operation of a patch changes no intact byte, and the next patch completes.
func TestPatchSurvivesCrashes(t *testing.T) {
	entries := newEntryGen(7).randomEntries(30, 2000)
	c, peer := newCopy(t, entries, 10), newCopy(t, entries, 7)
	c.corruptEntries(4, 5, 6, 10, 11, 25)
	c.overwrite(1, 0, 500)
	before, rng := segmentFiles(t, c.disk), rand.New(rand.NewPCG(1, 2))
	for _, kind := range []errfs.Kind{errfs.OpWrite, errfs.OpTruncate, errfs.OpSyncData} {
		for n := 0; ; n++ {
			disk, fault := c.disk.KillClone(), errfs.OnIndex(n, errfs.ShortWrite(700, syscall.EIO))
			_, err := c.patchFiles(errfs.Wrap(disk, errfs.On(kind, fault)), peer.Lend)
			if !fault.Reached() {
				break
			}
			if err == nil || errors.Is(err, vfs.ErrSync) != (kind == errfs.OpSyncData) {
				t.Fatalf("Patch with failed %s %d = %v", kind, n, err)
			}
			crashed := disk.CrashClone(50, rng)
			for name, content := range segmentFiles(t, crashed) {
				for i := range len(c.want[name]) {
					if content[i] != c.want[name][i] && content[i] != before[name][i] {
						t.Fatalf("failed %s %d changed byte %d of %s", kind, n, i, name)
					}
				}
			}
			_, err = c.patchFiles(crashed, peer.Lend)
			must(t, err)
			for name, content := range segmentFiles(t, crashed) {
				if !strings.HasPrefix(content, c.want[name]) || strings.Trim(content[len(c.want[name]):], "\x00") != "" {
					t.Fatalf("after failed %s %d: %s differs from what was written", kind, n, name)
				}
			}
		}
	}
}

// Salvage returns every intact batch, and an error for each offset of a corrupt one.
func TestSalvageReadsAroundCorruption(t *testing.T) {
	m := newEntryGen(8)
	var entries []Entry
	for range 30 {
		entries = append(entries, m.batch(2, 50))
	}
	c, lost := newCopy(t, entries, 10), []raftid.Index{2, 7, 8, 11, 12, 31}
	c.corruptEntries(lost...)
	c.overwrite(1, 0, headerSize)
	s := NewSalvage(c.cfg)
	for offset := range batch.Offset(60) {
		got, err := s.Read(nil, offset, 1, true)
		if _, corrupt := errors.AsType[*CorruptionError](err); corrupt != slices.Contains(lost, raftid.Index(offset/2+2)) ||
			!corrupt && !bytes.Equal(got, entries[offset/2].Data) {
			t.Errorf("Read(%d) = %d bytes, %v", offset, len(got), err)
		}
	}
	if got, err := s.Read(nil, 2, 1<<20, false); err != nil || len(got) != 4*len(entries[0].Data) {
		t.Errorf("Read(2) = %d bytes, %v, want the four batches before the corruption", len(got), err)
	}
	if _, err := s.Read(nil, 10, 1<<20, true); err == nil || !strings.Contains(err.Error(), "next intact record has offset 14") {
		t.Errorf("Read(10) = %v, want the next intact offset", err)
	}
}

// Scrub rebuilds a wrong index without marking its segment, and stops when pace fails.
func TestScrubRebuildsIndexAndStops(t *testing.T) {
	c := newCopy(t, newEntryGen(9).randomEntries(25, 100), 10)
	before := files(t, c.disk, testDir)
	c.change(0, indexSuffix, func(f vfs.File) error { _, err := f.WriteAt([]byte{1, 2, 3}, 60); return err })
	if c.scrubAll() != 0 || !maps.Equal(before, files(t, c.disk, testDir)) {
		t.Fatal("the index was not rebuilt")
	}
	stop := errors.New("stop")
	if err := c.Scrub(2, func(int) error { return stop }); !errors.Is(err, stop) || c.Corrupt() {
		t.Fatalf("Scrub = %v (corrupt: %v), want the error of pace", err, c.Corrupt())
	}
}
