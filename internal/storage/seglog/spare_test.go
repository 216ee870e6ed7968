package seglog

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// preallocatingFS allocates space beyond the end of each file that is written, as XFS does.
type preallocatingFS struct{ vfs.FS }

func (p preallocatingFS) Create(name string) (vfs.File, error) {
	f, err := p.FS.Create(name)
	return preallocatingFile{f}, err
}

type preallocatingFile struct{ vfs.File }

func (f preallocatingFile) WriteAt(b []byte, off int64) (int, error) {
	return len(b), f.WriteVAt([][]byte{b}, off)
}

func (f preallocatingFile) WriteVAt(bufs [][]byte, off int64) error {
	err := f.File.WriteVAt(bufs, off)
	size, sizeErr := f.Size()
	return errors.Join(err, sizeErr, f.Reserve(size, max(size, 64<<10)))
}

// spareBytes returns the space that the files of the sealed segments hold beyond their last pages.
func spareBytes(t *testing.T, disk *memfs.FS, l *Log) int64 {
	t.Helper()
	segments := l.Segments()
	if len(segments) < 2 {
		t.Fatal("the log has no sealed segment")
	}

	// Removing the files shows what they take, whatever they report themselves.
	before, _, err := disk.Space(testDir)
	must(t, errors.Join(err, l.Close()))
	var needed int64
	for _, s := range segments[:len(segments)-1] {
		for _, suffix := range []string{logSuffix, indexSuffix} {
			name := segmentName(testDir, s.First, suffix)
			needed += (int64(len(vfstest.Read(t, disk, name))) + pageBytes - 1) / pageBytes * pageBytes
			must(t, disk.Remove(name))
		}
	}
	after, _, err := disk.Space(testDir)
	must(t, err)
	return after - before - needed
}

func spareConfig(fsys vfs.FS) Config {
	return Config{FS: fsys, Dir: testDir, Identity: testIdentity, SegmentBytes: 256 << 10}
}

// appendSmallThenLarge appends batches that reserve space, and then batches that pass the end of
// the reservation.
func appendSmallThenLarge(t *testing.T, l *Log, gen *entryGen) {
	t.Helper()
	appendBuffered(t, l, []Entry{gen.batch(1, 100), gen.batch(1, 100)})
	must(t, l.Append([]Entry{gen.batch(1, 100<<10), gen.batch(1, 100<<10)}))
	must(t, l.Sync())
}

func TestSealedSegmentsKeepNoSpareSpace(t *testing.T) {
	for name, seal := range map[string]func(*testing.T, *Log, *entryGen) *Log{
		"roll": func(t *testing.T, l *Log, _ *entryGen) *Log {
			must(t, l.Roll())
			return l
		},
		"append beyond the size limit": func(t *testing.T, l *Log, gen *entryGen) *Log {
			must(t, l.Append([]Entry{gen.batch(1, 200<<10), gen.batch(1, 200<<10)}))
			return l
		},
		"roll behind a keys frame": func(t *testing.T, l *Log, gen *entryGen) *Log {
			keyed := gen.keyed(100, 100)
			must(t, errors.Join(l.Append(keyed[:1]), l.Roll(), l.Append(keyed[1:])))
			return l
		},
		"roll after a restart": func(t *testing.T, l *Log, _ *entryGen) *Log {
			must(t, l.Close())
			l, _ = open(t, l.cfg, OpenOptions{})
			must(t, l.Roll())
			return l
		},
		"second roll after a truncation": func(t *testing.T, l *Log, gen *entryGen) *Log {
			next := gen.next
			must(t, errors.Join(l.Append([]Entry{gen.batch(1, 100)}), l.Roll(), l.TruncateSuffix(next.index)))
			gen.next = next
			must(t, errors.Join(l.Append([]Entry{gen.batch(1, 100)}), l.Roll()))
			return l
		},
		"trim": func(t *testing.T, l *Log, _ *entryGen) *Log {
			must(t, l.Roll())
			trim, err := l.BeginTrim(3, func(int) error { return nil })
			must(t, err)
			must(t, errors.Join(trim.Commit(func() {}), l.SettleTrims(".base")))
			return l
		},
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfstest.NewDisk(t, testDir)
			gen := newEntryGen(1)
			l := create(t, spareConfig(preallocatingFS{disk}))
			appendSmallThenLarge(t, l, gen)

			if spare := spareBytes(t, disk, seal(t, l, gen)); spare != 0 {
				t.Errorf("sealed segments hold %d spare bytes, want 0", spare)
			}
		})
	}
}

// A roll whose truncations fail leaves the same files as a crash that undoes them.
func TestOpenFreesSpareSpaceOfSealedSegmentsOnce(t *testing.T) {
	for _, scanned := range []bool{true, false} {
		disk := vfstest.NewDisk(t, testDir)
		gen := newEntryGen(2)
		l := create(t, spareConfig(errfs.Wrap(preallocatingFS{disk}, errfs.On(errfs.OpTruncate, errfs.EIO))))
		for range 3 {
			appendSmallThenLarge(t, l, gen)
			must(t, l.Roll())
		}
		entries := all(t, l)
		opt := OpenOptions{RecoveryPoint: l.End()}
		if !scanned {
			opt.From = l.End().Segment
		}
		must(t, l.Close())

		l, _ = open(t, spareConfig(disk), opt)
		must(t, l.Close())

		observer := vfstest.Hook(func(op errfs.Op) {
			if op.Kind == errfs.OpTruncate {
				t.Errorf("the second Open truncates %s again", filepath.Base(op.Path))
			}
		})
		l, report := open(t, spareConfig(errfs.Wrap(disk, observer)), opt)
		if len(report.RebuiltIndexes) > 0 {
			t.Errorf("the second Open rebuilt %v", report.RebuiltIndexes)
		}
		check(t, l, entries, gen.rng)
		if spare := spareBytes(t, disk, l); spare != 0 {
			t.Errorf("scanned = %t: sealed segments hold %d spare bytes, want 0", scanned, spare)
		}
	}
}
