package keyindex

import (
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

const (
	dir       = "/p"
	unlimited = 1 << 40
)

var tiny = Options{MemtableRows: 4, RunRows: 64, TagBits: 2}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func isCorruption(err error) bool {
	_, ok := errors.AsType[*seglog.CorruptionError](err)
	return ok
}

// key returns the fingerprint of key number n.
func key(n int) (fp Fingerprint) {
	var rng rand.PCG
	rng.Seed(uint64(n), 1)
	be.PutUint64(fp[:], rng.Uint64())
	be.PutUint64(fp[8:], rng.Uint64())
	return fp
}

func keyRange(from, to int) (fps []Fingerprint) {
	for n := from; n < to; n++ {
		fps = append(fps, key(n))
	}
	return fps
}

// rowRange returns rows in which key n has offset n.
func rowRange(from, to int) (rows []Row) {
	for n := from; n < to; n++ {
		rows = append(rows, Row{Fingerprint: key(n), Offset: batch.Offset(n), Checksum: uint32(7 * n)})
	}
	return rows
}

// fixture is an index on a disk whose operations a test may watch or fail.
type fixture struct {
	*Index
	t      testing.TB
	disk   *memfs.FS
	store  *prefix.Store
	inject func(errfs.Op) error
}

func newFixture(t testing.TB, budget *Budget, o Options) *fixture {
	disk := memfs.New()
	check(t, errors.Join(disk.MkdirAll(dir), disk.SyncDir("/")))
	return openFixture(t, disk, budget, o)
}

func openFixture(t testing.TB, disk *memfs.FS, budget *Budget, o Options) *fixture {
	t.Helper()
	f := &fixture{t: t, disk: disk}
	wrapped := errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
		if f.inject == nil {
			return nil
		}
		return f.inject(op)
	}))
	var err error
	f.store, err = prefix.Open(prefix.Config{FS: wrapped, Dir: dir, Record: func(prefix.Generation) error { return nil }}, nil)
	check(t, err)
	check(t, f.store.Recover())
	f.Index = Open(f.store.Keys(), budget, o)
	return f
}

// settle runs the jobs that are due.
func (f *fixture) settle() error {
	if f.FlushDue() {
		if err := f.Flush(); err != nil {
			return err
		}
	}
	for f.MergeDue() {
		if err := f.Merge(nil); err != nil {
			return err
		}
	}
	return nil
}

// addRun writes the keys from from to below to, without merging.
func (f *fixture) addRun(from, to int) {
	f.t.Helper()
	f.Add(rowRange(from, to))
	check(f.t, f.Seal(batch.Offset(to))())
}

// lookUp returns the rows of those of fps that the index has.
func (f *fixture) lookUp(fps []Fingerprint) (rows []Row, err error) {
	l := f.NewLookup()
	defer l.Close()
	if !l.TryInMemory(fps) {
		if err := l.Run(fps); err != nil {
			return nil, err
		}
	}
	for i, fp := range fps {
		if row, ok := l.Find(i, fp); ok {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// wantKeys checks that of the keys below limit, the index has exactly those from from to below to.
func (f *fixture) wantKeys(from, to, limit int) {
	f.t.Helper()
	got, err := f.lookUp(keyRange(0, limit))
	check(f.t, err)
	if want := rowRange(from, to); !slices.Equal(got, want) {
		f.t.Fatalf("index has offsets %v, want %v", offsets(got), offsets(want))
	}
}

func offsets(rows []Row) (all []batch.Offset) {
	for _, r := range rows {
		all = append(all, r.Offset)
	}
	return all
}

func (f *fixture) runSizes() (rows []int64) {
	for _, r := range f.store.Manifest().Runs {
		rows = append(rows, r.Records)
	}
	return rows
}

// wantOnlyListed checks that the directory has no file but the manifest and its runs.
func (f *fixture) wantOnlyListed() {
	f.t.Helper()
	names, err := f.disk.List(dir)
	check(f.t, err)
	names = slices.DeleteFunc(names, func(name string) bool { return name == prefix.ManifestName })
	var want []string
	for _, r := range f.store.Manifest().Runs {
		want = append(want, r.Name())
	}
	if !slices.Equal(names, want) {
		f.t.Fatalf("files = %v, want %v", names, want)
	}
}

func (f *fixture) verify(visit func(Row) error) (err error) {
	runs, _ := f.store.Keys().Hold()
	for _, r := range runs {
		err = errors.Join(err, ReadRun(r, visit))
		r.Release()
	}
	return err
}

// openRunFile opens the file of the manifest's ith run behind the index's back.
func (f *fixture) openRunFile(i int) vfs.File {
	file, err := f.disk.Open(filepath.Join(dir, f.store.Manifest().Runs[i].Name()))
	check(f.t, err)
	return file
}

// countReads returns how many reads do causes.
func (f *fixture) countReads(do func()) (reads int) {
	f.inject = func(op errfs.Op) error {
		if op.Kind == errfs.OpRead {
			reads++
		}
		return nil
	}
	do()
	f.inject = nil
	return reads
}

func wantNoMemory(t testing.TB, b *Budget) {
	t.Helper()
	if s := b.Stats(); s.Bytes != 0 || len(b.cached) != 0 || b.cachedBytes.Load() != 0 || b.memtables.Load() != 0 {
		t.Fatalf("budget still has %d bytes, %d cached runs and %d memtables", s.Bytes, len(b.cached), b.memtables.Load())
	}
}

// setLimit changes the limit, and evicts the tags that exceed it.
func (b *Budget) setLimit(limit int64) {
	b.mu.Lock()
	b.limit.Store(limit)
	var evicted []*tags
	for !b.fits(0) && len(b.cached) > 0 {
		evicted = append(evicted, b.evict(b.cached[len(b.cached)-1]))
	}
	b.mu.Unlock()
	releaseTags(evicted)
}
