package keyindex

import (
	"errors"
	"hash/crc32"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// oneRun returns a run of the keys below rows, and the content of its file.
func oneRun(t testing.TB, rows int) (*fixture, []byte) {
	f := newFixture(t, NewBudget(unlimited), Options{})
	f.addRun(0, rows)
	content := make([]byte, f.store.Manifest().Runs[0].Bytes)
	_, err := f.openRunFile(0).ReadAt(content, 0)
	check(t, err)
	return f, content
}

// readers returns the errors of a lookup of fps with tags in memory, one with tags on disk, and ReadRun.
func (f *fixture) readers(fps []Fingerprint) (errs []error) {
	for _, limit := range []int64{unlimited, 0} {
		f.Close()
		f.Index = Open(f.store.Keys(), NewBudget(limit), Options{})
		_, err := f.lookUp(fps)
		errs = append(errs, err)
		f.Close()
		wantNoMemory(f.t, f.budget)
	}
	return append(errs, f.verify(nil))
}

func (f *fixture) wantCorrupt(fps []Fingerprint, what ...any) {
	f.t.Helper()
	for i, err := range f.readers(fps) {
		if !isCorruption(err) {
			f.t.Fatalf("%v: reader %d returns %v, want corruption", what, i, err)
		}
	}
}

func TestEachFlippedByteIsCorruption(t *testing.T) {
	const rows = 120 // the tags cross the end of the second block
	f, content := oneRun(t, rows)
	file, fps := f.openRunFile(0), keyRange(0, rows)
	for at, b := range content {
		_, err := file.WriteAt([]byte{b ^ 1<<(at%8)}, int64(at))
		check(t, err)
		f.wantCorrupt(fps, "flipped byte", at)
		_, err = file.WriteAt([]byte{b}, int64(at))
		check(t, err)
	}
	check(t, errors.Join(f.readers(fps)...))
}

func TestTruncatedMisplacedOrMissingDataIsCorruption(t *testing.T) {
	const rows = 200
	f, content := oneRun(t, rows)
	file, fps := f.openRunFile(0), keyRange(0, rows)
	for size := len(content) - 1; size >= 0; size -= 37 {
		check(t, file.Truncate(int64(size)))
		f.wantCorrupt(fps, "size", size)
	}

	copy(content[headerSize:], content[headerSize+storedBlockSize:][:storedBlockSize])
	_, err := file.WriteAt(content, 0)
	check(t, err)
	f.wantCorrupt(fps, "second block in place of the first")

	_, other := oneRun(t, rows+1)
	_, err = file.WriteAt(other, 0)
	check(t, err)
	f.wantCorrupt(fps, "another run")

	check(t, f.disk.Remove(filepath.Join(dir, f.store.Manifest().Runs[0].Name())))
	f.wantCorrupt(fps, "missing file")
	if f.store.Corruption() == nil {
		t.Fatal("the store has not recorded the corruption")
	}
}

func TestMergeOfACorruptRunPublishesNothing(t *testing.T) {
	f := fourRuns(t, unlimited)
	_, err := f.openRunFile(2).WriteAt([]byte("corrupt"), headerSize+30)
	check(t, err)
	if err := f.Merge(nil); !isCorruption(err) || len(f.runSizes()) != 4 {
		t.Fatalf("Merge = %v with runs %v, want corruption and four runs", err, f.runSizes())
	}
	f.Close()()
	f.wantOnlyListed()

	// Only the keys of the dropped run are lost.
	check(t, f.store.Keys().Publish(prefix.KeyChange{Remove: f.store.Manifest().Runs[2:3]}))
	f.Index = Open(f.store.Keys(), f.budget, tiny)
	f.Add(rowRange(0, 41))
	rows, err := f.lookUp(keyRange(0, 60))
	if want := slices.Concat(rowRange(0, 20), rowRange(30, 41)); err != nil || !slices.Equal(rows, want) {
		t.Fatalf("after the removal: offsets %v, %v; want %v", offsets(rows), err, offsets(want))
	}
	f.wantOnlyListed()
}

func TestCorruptSpillFailsOnlyItsMerge(t *testing.T) {
	f := fourRuns(t, unlimited)
	f.inject = func(op errfs.Op) error {
		if op.Kind != errfs.OpRead || slices.ContainsFunc(f.store.Manifest().Runs, func(r prefix.File) bool { return r.Name() == filepath.Base(op.Path) }) {
			return nil
		}
		file, err := f.disk.Open(op.Path)
		if err == nil {
			_, err = file.WriteAt([]byte{0xff}, 0)
		}
		return err
	}
	if err := f.Merge(nil); err == nil || isCorruption(err) || len(f.runSizes()) != 4 {
		t.Fatalf("Merge = %v with runs %v, want a retriable error and four runs", err, f.runSizes())
	}
	f.inject = nil
	check(t, f.settle())
	f.wantKeys(0, 40, 60)
	f.wantOnlyListed()
}

// withCRCs corrects all checksums of a run's file.
func withCRCs(content []byte) []byte {
	if len(content) < headerSize {
		return content
	}
	l := layout{seed: crc32.Checksum(content[:headerSize-4], castagnoli)}
	be.PutUint32(content[headerSize-4:], l.seed)
	var number int64
	for block := range slices.Chunk(content[headerSize:], storedBlockSize) {
		if end := len(block) - 4; end >= 0 {
			be.PutUint32(block[end:], l.blockCRC(number, block[:end]))
		}
		number++
	}
	return content
}

func TestRunOfANewerVersionIsNotCorrupt(t *testing.T) {
	f, content := oneRun(t, 5)
	be.PutUint16(content[8:], runVersion+1)
	_, err := f.openRunFile(0).WriteAt(withCRCs(content), 0)
	check(t, err)
	for _, err := range f.readers(keyRange(0, 5)) {
		if _, ok := errors.AsType[*seglog.FormatError](err); !ok {
			t.Fatalf("error = %v, want a FormatError", err)
		}
	}
}

// A run with correct checksums and any content, as a faulty peer could send it, causes no panic. If it
// passes ReadRun, lookups find exactly its rows.
func FuzzRun(f *testing.F) {
	const rows = 9
	_, valid := oneRun(f, rows)
	f.Add(valid, uint16(rows))
	for at := 0; at < len(valid); at += 3 {
		changed := slices.Clone(valid)
		changed[at] ^= 1 << (at % 8)
		f.Add(changed, uint16(rows))
	}
	f.Fuzz(func(t *testing.T, content []byte, rows uint16) {
		if len(content) == 0 || rows == 0 {
			return
		}
		x := newFixture(t, NewBudget(unlimited), Options{})
		w := x.store.Keys().NewWriter()
		_, err := w.Write(withCRCs(slices.Clone(content)))
		check(t, err)
		run, err := w.Finish(0, batch.Offset(rows), int64(rows))
		check(t, err)
		check(t, x.store.Keys().Publish(prefix.KeyChange{Add: []*prefix.Run{run}, End: run.Next}))

		var stored []Row
		fps := keyRange(100, 120)
		verified := x.verify(func(r Row) error {
			stored, fps = append(stored, r), append(fps, r.Fingerprint)
			return nil
		})
		for _, limit := range []int64{unlimited, 0} {
			x.Index = Open(x.store.Keys(), NewBudget(limit), Options{})
			found, err := x.lookUp(fps)
			if verified == nil && (err != nil || !slices.Equal(found[max(0, len(found)-len(stored)):], stored)) {
				t.Fatalf("lookup = %v, %v; want %v", found, err, stored)
			}
			x.Close()
		}
		if _, err := FilterRun(x.store.Keys(), run, 0, run.Next); verified == nil {
			check(t, err)
		}
	})
}
