package cleaner

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// keyed returns a record for each of n keys, starting with number first.
func keyed(first, n int, value []byte) []kmsg.Record {
	records := make([]kmsg.Record, n)
	for i := range records {
		records[i] = kmsg.Record{Key: fmt.Appendf(nil, "key-%07d", first+i), Value: value}
	}
	return records
}

var roomy = Options{MapBytes: 1 << 20, FileBytes: 4000}

// distinctKeys returns a cleaned replica with 200 keys in batches of one, in six files.
func distinctKeys(t *testing.T) *replica {
	r := newReplica(newHistory(t, memfs.New(), "/log"))
	for i := range 200 {
		r.append(encode(r.end(), keyed(i, 1, make([]byte, 40))...))
	}
	r.clean(Goal{Target: r.end()}, roomy)
	return r
}

func (r *replica) filesKeptSince(before prefix.Manifest) (kept []int) {
	for i, f := range before.Files {
		if slices.Contains(r.store.Manifest().Files, f) {
			kept = append(kept, i)
		}
	}
	return kept
}

func TestOnlyChangedFilesAreRewritten(t *testing.T) {
	r := distinctKeys(t)
	before := r.store.Manifest()
	r.append(encode(r.end(), keyed(int(before.Files[2].First)+1, 1, nil)...))
	g := Goal{Target: r.end()}
	stats, err := Run(r.store, r.log, g, roomy)
	must(t, err)
	r.checkReached(g)
	if kept := r.filesKeptSince(before); !slices.Equal(kept, []int{0, 1, 3, 4, 5}) || stats.WrittenBytes > before.Files[2].Bytes {
		t.Errorf("an update in file 2 kept files %v and wrote %d bytes", kept, stats.WrittenBytes)
	}

	r.append(encode(r.end(), keyed(1000, 1, []byte{})...))
	g.Target = r.end()
	r.clean(g, roomy)
	g.Floor = g.Target
	stats, err = Run(r.store, r.log, g, roomy)
	must(t, err)
	if r.checkReached(g); stats.ReadBytes > 500 {
		t.Errorf("removing a tombstone from a tiny file read %d bytes", stats.ReadBytes)
	}
}

func TestSmallFilesAreMerged(t *testing.T) {
	r := newReplica(newHistory(t, memfs.New(), "/log"))
	for i := range 100 {
		r.append(encode(r.end(), keyed(i, 1, make([]byte, 40))...))
		r.clean(Goal{Target: r.end()}, roomy)
	}
	if m := r.store.Manifest(); int64(len(m.Files)) > m.Bytes()/(roomy.FileBytes/smallFileDivisor) {
		t.Errorf("100 passes left %d files with %d bytes", len(m.Files), m.Bytes())
	}
	r = distinctKeys(t)
	for i := range 8 { // leaves one key in 25
		r.append(encode(r.end(), keyed(25*i, 24, nil)...))
	}
	r.append(encode(r.end(), keyed(1000, 1, []byte{})...))
	g := Goal{Target: r.end(), Floor: r.end()}
	r.clean(g, roomy)
	if r.checkReached(g); len(r.store.Manifest().Files) != 1 {
		t.Errorf("9 records are in %d files", len(r.store.Manifest().Files))
	}
}

// The disk has room for one more file, which is much less than the pass rewrites.
func TestPassNeedsRoomForOneFile(t *testing.T) {
	r := distinctKeys(t)
	for i := range 10 {
		r.append(encode(r.end(), keyed(20*i, 1, nil)...))
	}
	g := Goal{Target: r.end()}
	free, total, err := r.disk.Space(prefixDir)
	must(t, err)
	r.disk.SetCapacity(total - free + 1000)
	if _, err := Run(r.store, r.log, g, roomy); !vfs.IsDiskFull(err) {
		t.Fatalf("Run on a full disk = %v", err)
	}
	r.checkSafe(g)
	r.checkNoLeftovers()
	r.disk.SetCapacity(total - free + 3*4096) // a file and a manifest, in whole pages
	r.clean(g, roomy)
	r.checkReached(g)
}

func TestPaceIsToldAllBytesInSteps(t *testing.T) {
	r := distinctKeys(t)
	r.append(encode(r.end(), keyed(0, 50, make([]byte, 100))...))
	var told Stats
	o := roomy
	o.StepBytes = func() int { return 100 }
	o.Pace = func(read, written int) error {
		if told.ReadBytes, told.WrittenBytes = told.ReadBytes+int64(read), told.WrittenBytes+int64(written); read+written > 100 {
			t.Fatalf("Pace(%d, %d) exceeds the step", read, written)
		}
		return nil
	}
	stats, err := Run(r.store, r.log, Goal{Target: r.end()}, o)
	must(t, err)
	if told.CleanPoint, told.Keys = r.end(), 50; stats != told || stats.WrittenBytes < 5000 {
		t.Errorf("Run = %+v, want %+v", stats, told)
	}
}

func TestCutEndsAPass(t *testing.T) {
	r := distinctKeys(t)
	r.append(encode(r.end(), keyed(0, 1, nil)...))
	o := roomy
	o.Pace = func(int, int) error { return r.store.Cut(100) }
	if _, err := Run(r.store, r.log, Goal{Target: r.end()}, o); !errors.Is(err, prefix.ErrSuperseded) {
		t.Fatalf("Run = %v, want ErrSuperseded", err)
	}
	r.checkReached(Goal{Target: 100})
	r.checkNoLeftovers()
}

// A cut, like a repair, extends the last batch beyond its last record. Whatever a pass then removes,
// a batch must still end at the clean point.
func TestExtendedLastBatchKeepsItsEnd(t *testing.T) {
	value := []byte("v")
	for name, last := range map[string][]kmsg.Record{
		"only a tombstone":          keyed(1, 1, nil),
		"tombstone after a value":   slices.Concat(keyed(1, 1, value), keyed(2, 1, nil)),
		"tombstone before a value":  slices.Concat(keyed(1, 1, nil), keyed(2, 1, value)),
		"tombstone after another's": keyed(1, 2, nil),
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(newHistory(t, memfs.New(), "/log"))
			r.append(encode(0, keyed(0, 1, value)...))
			r.append(encode(1, last...))
			r.append(encode(r.end(), keyed(9, 1, value)...))
			cut := r.end()
			r.append(encode(cut, keyed(9, 1, value)...))
			r.clean(Goal{Target: r.end()}, roomy)
			must(t, r.store.Cut(cut))
			r.clean(Goal{Target: cut, Floor: cut}, roomy)
			if files := r.store.Manifest().Files; files[len(files)-1].Next != cut {
				t.Fatalf("the last batch ends at offset %d, want %d", files[len(files)-1].Next, cut)
			}

			r.clean(Goal{Target: r.end(), Floor: r.end()}, roomy)
			if f := r.store.Manifest().Files[0]; f.OldestTombstone != -1 {
				t.Errorf("a tombstone remains behind a newer record: %+v", f)
			}
		})
	}
}

// Dropped duplicates leave a gap at the end of a batch. Wherever the log starts, even in that gap, a
// batch must still end at the clean point, or consumers would never reach it.
func TestLastBatchKeepsItsEndAtEveryLogStart(t *testing.T) {
	const end = 6
	for _, value := range [][]byte{[]byte("v"), nil} {
		for start := range batch.Offset(end) {
			r := newReplica(newHistory(t, memfs.New(), "/log"))
			r.history.store(encode(0, keyed(0, 2, []byte("v"))...))
			last := encode(2, keyed(0, 2, value)...)
			batch.SetLastOffset(last, end-1)
			r.history.store(last)
			for _, floor := range []batch.Offset{0, end} {
				r.clean(Goal{Start: start, Target: end, Floor: floor}, roomy)
				got, err := r.store.Available(start, end, 1<<20, true)
				if files := r.store.Manifest().Files; err != nil || got.Bytes == 0 || files[len(files)-1].Next != end {
					t.Errorf("log start %d, floor %d, value %q: read %+v, %v from the files %+v", start, floor, value, got, err, files)
				}
			}
		}
	}
}

// Raising the clean point to such a target would hide records that were never copied.
func TestTargetMustBeTheEndOfABatch(t *testing.T) {
	r := newReplica(newHistory(t, memfs.New(), "/log"))
	r.append(encode(0, keyed(0, 5, nil)...))
	for _, target := range []batch.Offset{3, 6} {
		if stats, err := Run(r.store, r.log, Goal{Target: target}, roomy); err == nil || stats.CleanPoint != 0 {
			t.Errorf("Run to target %d = %+v, %v", target, stats, err)
		}
	}
}

// cleanDistinctKeys compacts distinct keys, a tenth of which are then updated, and checks the live
// heap at each step. The files are on the real disk, so that they do not count.
func cleanDistinctKeys(t *testing.T, keys, batchRecords int, mapBytes, bufferBytes int64) {
	dir := t.TempDir()
	h := newHistory(t, vfs.OS(), dir)
	for i := 0; i < keys+keys/10; i += batchRecords {
		h.store(encode(h.end(), keyed(i%keys, batchRecords, []byte("v"))...))
	}
	store := prefix.New(prefix.Config{FS: vfs.OS(), Dir: dir, Record: func(prefix.Generation) error { return nil }})
	live := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	base, steps := live(), 0
	var peak int64
	r := &replica{history: h, store: store}
	passes := r.clean(Goal{Target: h.end()}, Options{MapBytes: mapBytes, FileBytes: 4 << 20, Pace: func(int, int) error {
		if steps++; steps%16 == 0 {
			peak = max(peak, live()-base)
		}
		return nil
	}})
	next := batch.Offset(keys / 10)
	must(t, store.EachBatch(0, h.end(), func(h batch.Header, _ []byte) error {
		if h.BaseOffset != next || int(h.Count) != batchRecords {
			return fmt.Errorf("batch %+v, want offset %d and all records", h, next)
		}
		next = h.NextOffset()
		return nil
	}))
	if next != h.end() || passes < 5 || peak == 0 || peak > mapBytes+bufferBytes {
		t.Errorf("%d passes kept the records up to %d of %d, in %d bytes of memory", passes, next, h.end(), peak)
	}
}

func TestManyKeysFitATinyMap(t *testing.T) { cleanDistinctKeys(t, 60_000, 1000, 400<<10, 1<<20) }

// BenchmarkPass reports the rate over the log's bytes. With 1,000 keys nearly all records go; with
// 64,000 a third of them, from every batch; with distinct keys none.
func BenchmarkPass(b *testing.B) {
	const records, perBatch = 96_000, 16
	for _, keys := range []int{1000, 64_000, records} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			h, value := newHistory(b, vfs.OS(), b.TempDir()), make([]byte, 1024)
			for i := 0; i < records; i += perBatch {
				var batch []kmsg.Record
				for j := i; j < i+perBatch; j++ {
					if keys == 64_000 && j%3 == 0 {
						batch = append(batch, keyed(records, 1, value)...)
					} else if keys == 1000 {
						batch = append(batch, keyed(j%keys, 1, value)...)
					} else {
						batch = append(batch, keyed(j, 1, value)...)
					}
				}
				h.store(encode(h.end(), batch...))
			}
			b.SetBytes(h.log.Segments()[0].Bytes)
			b.ReportAllocs()
			for b.Loop() {
				store := prefix.New(prefix.Config{FS: vfs.OS(), Dir: b.TempDir(), Record: func(prefix.Generation) error { return nil }})
				_, err := Run(store, h.log, Goal{Target: h.end()}, Options{MapBytes: 128 << 20, FileBytes: 64 << 20})
				must(b, err)
				must(b, store.Trim(h.end())) // frees the disk
			}
		})
	}
}

// A replica that has kept a marker, or has cleaned up to an aborted batch, must end like one that
// cleans all at once. The later steps map no key.
func TestStepsEndingInTransactionsLeaveTheSameRecords(t *testing.T) {
	h := newHistory(t, memfs.New(), "/log")
	h.aborted = map[batch.Offset]bool{}
	commit := func() {
		marker, _ := batch.NewMarker(7, 2, true, 1, testBaseTimestamp)
		batch.SetOffsetAndTerm(marker, h.end(), testTerm)
		h.append(marker)
	}
	abort := func() {
		h.aborted[h.end()] = true
		h.store(kafkatest.Transactional(encode(h.end(), keyed(0, 1, nil)...)))
	}
	h.append(encode(0, keyed(0, 1, []byte("v"))...))
	h.append(encode(1, keyed(1, 1, nil)...))
	abort()
	commit()
	commit()
	abort()
	r := newReplica(h)
	for _, step := range []struct {
		target, floor batch.Offset
		want          []batch.Offset
	}{{3, 0, []batch.Offset{0, 1}}, {3, 3, []batch.Offset{0}}, {4, 3, []batch.Offset{0, 3}}, {5, 3, []batch.Offset{0, 4}}, {6, 3, []batch.Offset{0}}} {
		g := Goal{Target: step.target, Floor: step.floor, Aborted: h.abortedBetween}
		for _, r := range []*replica{r, newReplica(h)} {
			r.clean(g, Options{MapBytes: 4096, FileBytes: 1}) // no file is small enough to be merged
			if got := offsetsOf(r.read(0)); !slices.Equal(got, step.want) {
				t.Errorf("target %d, floor %d: offsets %v, want %v", step.target, step.floor, got, step.want)
			}
		}
	}
}
