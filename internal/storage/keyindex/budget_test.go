package keyindex

import (
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// readsForNewKeys returns the number of reads in a lookup of 100 new keys.
func (f *fixture) readsForNewKeys() int {
	return f.countReads(func() {
		rows, err := f.lookUp(keyRange(-100, 0))
		if err != nil || len(rows) > 0 {
			f.t.Fatalf("lookup of new keys = %v, %v", rows, err)
		}
	})
}

func TestOnlyLookupsKeepTagsInMemory(t *testing.T) {
	f := newFixture(t, NewBudget(unlimited), Options{})
	f.addRun(0, 1000)
	wantNoMemory(t, f.budget)
	if first, second := f.readsForNewKeys(), f.readsForNewKeys(); first == 0 || second != 0 {
		t.Fatalf("reads = %d and %d, want them only in the first lookup", first, second)
	}
	for from := 1000; from < 4000; from += 1000 {
		f.addRun(from, from+1000)
	}
	check(t, f.settle())
	if reads := f.readsForNewKeys(); reads != 0 || len(f.runSizes()) != 1 {
		t.Fatalf("%d reads in runs of %v rows, want none in one run", reads, f.runSizes())
	}
	f.DropTags()
	f.addRun(4000, 5000)
	wantNoMemory(t, f.budget)

	f.readsForNewKeys()
	f.budget.setLimit(0)
	wantNoMemory(t, f.budget)
	f.wantKeys(0, 5000, 5100)
	wantNoMemory(t, f.budget)
}

func TestTagsOfAnIdleIndexAreEvictedButNotThoseOfABusyOne(t *testing.T) {
	budget := NewBudget(4000) // for the tags of one run
	a, b := newFixture(t, budget, Options{}), newFixture(t, budget, Options{})
	a.addRun(0, 1000)
	b.addRun(0, 1000)
	a.readsForNewKeys()
	for range 20 {
		for _, f := range []*fixture{b, a} {
			var err error
			if reads := f.countReads(func() { _, err = f.lookUp(keyRange(-10, 0)) }); err != nil || (reads == 0) != (f == a) {
				t.Fatalf("%d reads, %v; want the first index to keep its tags, and the second to use the disk", reads, err)
			}
		}
	}
	for range 3 {
		b.readsForNewKeys()
	}
	if reads, bytes := b.readsForNewKeys(), budget.Stats().Bytes; reads != 0 || bytes > 4000 {
		t.Fatalf("%d reads and %d bytes after the other index went idle, want no read within the limit", reads, bytes)
	}
	a.wantKeys(0, 1000, 1100)
}

func TestMemtablesAreWrittenEarlyBeyondTheBudget(t *testing.T) {
	const limit, indexes = 100_000, 5
	budget := NewBudget(limit)
	var all []*fixture
	for range indexes {
		all = append(all, newFixture(t, budget, Options{}))
	}
	for from := 0; from < 3000; from += 50 {
		for _, f := range all {
			f.Add(rowRange(from, from+50))
			check(t, f.settle())
			if bytes := budget.Stats().Bytes; bytes > 2*limit {
				t.Fatalf("%d bytes in use with a limit of %d", bytes, limit)
			}
		}
	}
	for _, f := range all {
		f.wantKeys(0, 3000, 3100)
		if generation := f.store.Manifest().Generation; generation == 0 || generation > 20 {
			t.Fatalf("%d manifests written, want a few", generation)
		}
	}
}

func TestIndexIsBehindUntilAFullDiskHasRoom(t *testing.T) {
	f := newFixture(t, NewBudget(unlimited), tiny)
	f.disk.SetCapacity(4096)
	added := 0
	for ; !f.Behind(); added++ {
		f.Add(rowRange(added, added+1))
		if err := f.settle(); added >= tiny.MemtableRows && !vfs.IsDiskFull(err) {
			t.Fatalf("flush = %v, want a full disk", err)
		}
	}
	if want := backlogMemtables * tiny.MemtableRows; added != want {
		t.Fatalf("behind after %d rows, want %d", added, want)
	}
	f.Add(rowRange(added, 100))
	f.wantKeys(0, 100, 110)
	f.disk.SetCapacity(0)
	check(t, f.settle())
	if f.Behind() || f.store.Manifest().KeysEnd != 100 {
		t.Fatalf("Behind = %v with runs up to %d, want false and 100", f.Behind(), f.store.Manifest().KeysEnd)
	}
	f.wantKeys(0, 100, 110)
	f.wantOnlyListed()
}

func TestStatsCountTheNewKeysThatNeedARead(t *testing.T) {
	for _, c := range []struct {
		limit    int64
		tagBits  int
		min, max int64
	}{
		{limit: unlimited, tagBits: 16, min: 0, max: 1},
		{limit: unlimited, tagBits: 4, min: 150, max: 300},
		{limit: 0, tagBits: 16, min: 1000, max: 1000},
	} {
		f := newFixture(t, NewBudget(c.limit), Options{TagBits: c.tagBits})
		f.addRun(0, 1000)
		f.wantKeys(0, 1000, 2000)
		if s := f.budget.Stats(); s.NewKeys != 1000 || s.NewKeysRead < c.min || s.NewKeysRead > c.max {
			t.Errorf("%+v: stats = %+v", c, s)
		}
	}
}

// The targets for 100 million keys follow from the layouts of the most runs that merges leave.
func TestLayoutMeetsTheTargets(t *testing.T) {
	sizes := []int{16 << 20, 16 << 20, 16 << 20, 16 << 20, 16 << 20}
	for rows := 4 << 20; rows >= 1<<16; rows /= 4 {
		sizes = append(sizes, rows, rows, rows)
	}
	var keys, memory, disk, reads float64
	for _, rows := range sizes {
		l := newLayout(0, 1, rows, fullTagMask)
		keys, memory, disk = keys+float64(rows), memory+float64(l.tagBytes()), disk+float64(l.fileBytes())
		reads += float64(rows) / float64(l.buckets) / 65536
	}
	if keys < 100e6 || memory > 225<<20 || disk > 3<<30 || reads > 0.003 {
		t.Fatalf("%.0f keys take %.0f bytes of memory and %.0f of disk, and %.4f of new keys need a read", keys, memory, disk, reads)
	}
}

// After a failover, the first lookups of many partitions run at once.
func TestTagsThatAreBeingLoadedCountTowardsTheLimit(t *testing.T) {
	const limit = 4000 // for the tags of one run
	budget := NewBudget(limit)
	a, b := newFixture(t, budget, Options{}), newFixture(t, budget, Options{})
	a.addRun(0, 1000)
	b.addRun(0, 1000)
	var during int64
	b.inject = func(errfs.Op) error {
		during = max(during, budget.Stats().Bytes)
		return nil
	}
	a.inject = func(op errfs.Op) error {
		if op.Kind != errfs.OpRead {
			return nil
		}
		b.wantKeys(0, 10, 10)
		return syscall.EMFILE
	}
	if _, err := a.lookUp(keyRange(0, 10)); err == nil || during == 0 || during > limit {
		t.Fatalf("lookup = %v with %d bytes in use, want an error and 1 to %d", err, during, limit)
	}
	if b.readsForNewKeys(); b.readsForNewKeys() != 0 {
		t.Fatal("the failed load still takes room")
	}
}

// Without dedup.keys.max, the tags of a window can be many times as large as the budget.
func TestKeysFarBeyondTheBudgetAreAllFound(t *testing.T) {
	const limit, keys, step = 16 << 10, 60_000, 100 // the tags have about 180 kB
	budget := NewBudget(limit)
	f := newFixture(t, budget, Options{MemtableRows: 64, RunRows: 1024})

	var peak int64
	f.inject = func(errfs.Op) error {
		peak = max(peak, budget.Stats().Bytes)
		return nil
	}
	for from := 0; from < keys; from += step {
		rows, err := f.lookUp(append(keyRange(from, from+5), key(from/2)))
		if check(t, err); len(rows) != min(from, 1) {
			t.Fatalf("after %d keys, the lookup of new ones and an old one found the offsets %v", from, offsets(rows))
		}
		f.Add(rowRange(from, from+step))
		check(t, f.settle())
	}

	f.wantKeys(0, keys, keys+step)
	if peak > 2*limit {
		t.Errorf("up to %d bytes were in use with a limit of %d", peak, limit)
	}
}

func TestSlowLookupKeepsNoEvictedTags(t *testing.T) {
	f := newFixture(t, NewBudget(unlimited), Options{})
	for from := 0; from < 3000; from += 1000 {
		f.addRun(from, from+1000)
	}
	f.readsForNewKeys()

	during := int64(-1)
	f.inject = func(op errfs.Op) error {
		if op.Kind == errfs.OpRead && during < 0 {
			f.budget.setLimit(0)
			during = f.budget.Stats().Bytes
		}
		return nil
	}
	if f.wantKeys(0, 3000, 3100); during != 0 {
		t.Errorf("%d bytes were in use while the lookup waited for the disk, want 0", during)
	}
}
