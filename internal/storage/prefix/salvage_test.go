package prefix

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// corruptionCase is a corruption of threeFiles, whose first file has the blocks 0-11, 20-31 and 40-51.
type corruptionCase struct {
	name        string
	apply       func(disk vfs.FS, files []File)
	unreadable  []UnreadableRange
	opens       bool
	quarantined int
}

func corruptionCases(t *testing.T) []corruptionCase {
	secondBlock := int64(fileHeaderSize + blockHeaderSize + len(slices.Concat(batchesAt(0, 10)...)))
	badBlock := func(disk vfs.FS, files []File) { edit(t, disk, files[0].Name(), flip(secondBlock+blockHeaderSize+7)) }
	badIndex := func(disk vfs.FS, files []File) { edit(t, disk, files[0].Name(), flip(files[0].Bytes-30)) }
	noManifest := func(disk vfs.FS, _ []File) { check(t, disk.Remove(testDir+"/"+ManifestName)) }
	both := func(a, b func(vfs.FS, []File)) func(vfs.FS, []File) {
		return func(disk vfs.FS, files []File) { a(disk, files); b(disk, files) }
	}
	return []corruptionCase{
		{name: "base offset", apply: badBlock, unreadable: []UnreadableRange{{20, 32}}, opens: true, quarantined: 1},
		{name: "file header", apply: func(disk vfs.FS, files []File) { edit(t, disk, files[0].Name(), flip(3)) }, opens: true, quarantined: 1},
		{name: "index", apply: badIndex, opens: true, quarantined: 1},
		{name: "index and block", apply: both(badIndex, badBlock), unreadable: []UnreadableRange{{12, 40}}, opens: true, quarantined: 1},
		{name: "truncated file", apply: func(disk vfs.FS, files []File) {
			edit(t, disk, files[0].Name(), func(b []byte) []byte { return b[:secondBlock+20] })
		}, unreadable: []UnreadableRange{{12, 52}}, opens: true, quarantined: 1},
		{name: "missing file", apply: func(disk vfs.FS, files []File) { check(t, disk.Remove(testDir+"/"+files[1].Name())) }, unreadable: []UnreadableRange{{100, 122}}, opens: false, quarantined: 0},
		{name: "missing manifest", apply: noManifest, opens: false, quarantined: 0},
		{name: "corrupt manifest", apply: func(disk vfs.FS, _ []File) { edit(t, disk, ManifestName, flip(60)) }, opens: false, quarantined: 1},
		{name: "missing manifest and block", apply: both(noManifest, badBlock), unreadable: []UnreadableRange{{12, 40}, {52, 100}}, opens: false, quarantined: 1},
		{name: "missing manifest and empty file", apply: both(noManifest, func(disk vfs.FS, files []File) { put(t, disk, files[1].Name(), nil) }), unreadable: []UnreadableRange{{100, 190}}, opens: false, quarantined: 1},
		{name: "missing manifest and overlapping file", apply: both(func(disk vfs.FS, _ []File) {
			_, err := writeFile(openOn(t, disk).BeginPass(), batchesAt(50, 100, 110))
			check(t, err)
		}, noManifest), opens: false, quarantined: 0},
		{name: "missing manifest and foreign file", apply: both(func(disk vfs.FS, _ []File) {
			cfg := configOn(t, disk, disk)
			cfg.Identity.Partition++
			_, err := writeFile(New(cfg).BeginPass(), batchesAt(70))
			check(t, err)
		}, noManifest), opens: false, quarantined: 1},
	}
}

func (d corruptionCase) disk(t *testing.T) *memfs.FS {
	disk := threeFiles(t)
	d.apply(disk, openOn(t, disk).Manifest().Files)
	check(t, disk.SyncDir(testDir))
	return disk
}

func (d corruptionCase) kept() []batch.Offset {
	return slices.DeleteFunc(slices.Clone(threeFilesBases), func(base batch.Offset) bool { return len(clipRanges(d.unreadable, base, base+1)) > 0 })
}

func inspect(t testing.TB, cfg Config) (*Salvage, Inspection) {
	t.Helper()
	s, err := OpenSalvage(cfg)
	check(t, err)
	found, err := s.Inspect()
	check(t, err)
	return s, found
}

func TestSalvageReportsUnreadableRangesAndReadsAroundThem(t *testing.T) {
	for _, d := range corruptionCases(t) {
		disk := d.disk(t)
		s, found := inspect(t, configOn(t, disk, disk))
		if !slices.Equal(found.Unreadable, d.unreadable) || len(found.Findings) == 0 || (found.OpenErr == nil) != d.opens || found.CleanPoint != 200 {
			t.Fatalf("%s: inspection = %+v, want unreadable %v", d.name, found, d.unreadable)
		}
		for _, maxBytes := range []int{1, math.MaxInt} {
			var bases []batch.Offset
			unreadable := d.unreadable
			for from := batch.Offset(0); from < 200; {
				data, extent, err := s.Read(nil, from, maxBytes, true)
				if bases, from = append(bases, basesOf(data)...), extent.Next; err == nil {
					continue
				}
				if !isCorruption(err) || len(unreadable) == 0 || !strings.HasSuffix(err.Error(), fmt.Sprint("continue at offset ", unreadable[0].Next)) {
					t.Fatalf("%s: error = %v, want one for unreadable %v", d.name, err, unreadable)
				}
				from, unreadable = unreadable[0].Next, unreadable[1:]
			}
			if !slices.Equal(bases, d.kept()) || len(unreadable) > 0 {
				t.Fatalf("%s: read %v without an error for %v, want %v", d.name, bases, unreadable, d.kept())
			}
		}
	}
}

// finishRepair repairs a prefix unless it is intact, and checks the result.
func finishRepair(t *testing.T, d corruptionCase, disk *memfs.FS) {
	t.Helper()
	if s, found := inspect(t, configOn(t, disk, disk)); len(found.Findings) > 0 {
		check(t, s.Repair(0, 0, nil))
	}
	s := openOn(t, disk)
	check(t, s.Verify(nil))
	names, err := disk.List(testDir)
	check(t, err)
	if got := readAll(t, s); !slices.Equal(got, d.kept()) || len(names) != 1+len(s.Manifest().Files)+d.quarantined {
		t.Fatalf("%s: base offsets %v in %v, want %v and %d quarantine files", d.name, got, names, d.kept(), d.quarantined)
	}
}

func TestRepairSurvivesACrashOrAnErrorAtEachOperation(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for _, d := range corruptionCases(t) {
		original := d.disk(t)
		for n, reached := 0, true; reached; n++ {
			disk, injector := original.KillClone(), errfs.OnIndex(n, errfs.ENOSPC)
			s, _ := inspect(t, configOn(t, disk, disk))
			s.cfg = configOn(t, disk, errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
				if op.Kind == errfs.OpRead || op.Kind == errfs.OpClose {
					return nil
				}
				err := injector.Inject(op)
				if err != nil {
					finishRepair(t, d, disk.CrashClone(50, rng))
				}
				return err
			})))
			if err := s.Repair(0, 0, nil); err == nil {
				if _, found := inspect(t, configOn(t, disk, disk.CrashClone(0, nil))); len(found.Findings) > 0 {
					t.Fatalf("%s: findings after the repair: %v", d.name, found.Findings)
				}
			}
			finishRepair(t, d, disk)
			reached = injector.Reached()
		}
	}
}

func TestUnreadableBlockIsReported(t *testing.T) {
	disk := threeFiles(t)
	name := openOn(t, disk).Manifest().Files[2].Name()
	s, found := inspect(t, configOn(t, disk, errfs.Wrap(disk, errfs.PathSuffix(name, errfs.On(errfs.OpRead, errfs.EIO)))))
	if want := []UnreadableRange{{190, 200}}; !slices.Equal(found.Unreadable, want) {
		t.Fatalf("unreadable = %v, want %v", found.Unreadable, want)
	}
	check(t, s.Repair(15, 250, nil))
	repaired := openOn(t, disk)
	wantBases(t, repaired, 20, 30, 40, 50, 100, 110, 120)
	if m := repaired.Manifest(); m.Start != 15 || m.CleanPoint != 250 || m.Files[1].Next != 250 {
		t.Fatalf("manifest = %+v, want start 15 and batches up to the clean point 250", m)
	}
}

func FuzzManifest(f *testing.F) {
	f.Add(Manifest{}.AppendTo(nil))
	f.Add(openOn(f, threeFiles(f)).Manifest().AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = decodeManifestFile("fuzz", testIdentity, b)
		m, err := DecodeManifest("fuzz", b)
		if err != nil {
			return
		}
		if !slices.Equal(m.AppendTo(nil), b) {
			t.Fatalf("manifest %+v has a second encoding", m)
		}
	})
}

// FuzzFile names any content after its SHA-256, so that the parsers see it as a proven file.
func FuzzFile(f *testing.F) {
	disk := threeFiles(f)
	for _, file := range openOn(f, disk).Manifest().Files {
		b, err := readFile(disk, testDir+"/"+file.Name())
		check(f, err)
		f.Add(b)
		f.Add(b[:len(b)/2])
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		disk := vfstest.NewDisk(t, testDir)
		put(t, disk, "probe", content)
		r, err := openReader(disk, testDir+"/probe")
		check(t, err)
		described, _ := r.describe(int64(len(content)))
		r.close()
		put(t, disk, described.Name(), content)
		cfg := configOn(t, disk, disk)
		cfg.Recorded = 1
		s, err := OpenSalvage(cfg)
		if err != nil { // a newer format
			return
		}
		data, _, _ := s.Read(nil, 0, math.MaxInt, true)
		if _, ok := describeBlock(data); !ok && len(data) > 0 {
			t.Fatalf("read returned malformed batches: %x", data)
		}
		if s.Repair(0, 0, nil) != nil { // a batch's own CRC is wrong
			return
		}
		store := openOn(t, disk)
		_, digestErr := store.Digest(0, noLimit)
		_, timeErr := store.FindTime(0, noLimit, 15)
		if err := errors.Join(digestErr, timeErr); err != nil && !isCorruption(err) {
			t.Fatal(err)
		}
	})
}
