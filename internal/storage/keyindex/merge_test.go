package keyindex

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

func TestMergesBoundRunsAndWritesForAnyFlushSizes(t *testing.T) {
	const limit = 16 << 20
	rng := rand.New(rand.NewPCG(5, 6))
	for _, c := range []struct {
		name             string
		size             func(i int) int64
		runsMax, rewrite int64 // rewrite: how often a row is merged at most, on average
	}{
		{"full memtables", func(int) int64 { return 1 << 16 }, 13, 4},
		{"a base after each", func(i int) int64 { return []int64{1 << 16, 100}[i%2] }, 20, 6},
		{"random", func(int) int64 { return 1 + rng.Int64N(1<<rng.IntN(20)) }, 30, 6},
		{"shrinking", func(i int) int64 { return 1 << 19 >> (i % 20) }, 30, 6},
	} {
		var runs []*run
		var added, merged int64
		for i := 0; added < 100e6; i++ {
			rows := c.size(i)
			runs, added = append(runs, &run{Run: &prefix.Run{File: prefix.File{Records: rows}}}), added+rows
			for group := cheapestGroup(runs, limit); group != nil; group = cheapestGroup(runs, limit) {
				at, rows := slices.Index(runs, group[0]), countRows(group)
				if merged += rows; len(group) < 2 || rows > limit {
					t.Fatalf("%s: merge of %d runs with %d rows", c.name, len(group), rows)
				}
				runs = slices.Replace(runs, at, at+len(group), &run{Run: &prefix.Run{File: prefix.File{Records: rows}}})
			}
			small := slices.DeleteFunc(slices.Clone(runs), func(r *run) bool { return r.Records > limit/2 })
			if int64(len(small)) > c.runsMax {
				t.Fatalf("%s: %d runs that are not full after %d rows", c.name, len(small), added)
			}
		}
		if merged > c.rewrite*added {
			t.Errorf("%s: merged %d rows for %d added", c.name, merged, added)
		}
	}
}

func TestLargeRunsCrossAllBufferSizes(t *testing.T) {
	const rows, floor = 1 << 16, 1000
	f := newFixture(t, NewBudget(unlimited), Options{MemtableRows: rows / 4, RunRows: rows})
	f.wantKeys(0, 0, 1)
	for from := 0; from < rows; from += rows / 4 {
		f.addRun(from, from+rows/4)
	}
	f.SetFloor(floor)
	limit := f.budget.Stats().Bytes + rows + 4*2 // the directory
	check(t, f.Merge(func() error {
		if bytes := f.budget.Stats().Bytes; bytes > limit {
			t.Errorf("%d bytes in use during the merge, want at most %d", bytes, limit)
		}
		return nil
	}))
	f.wantOnlyListed()
	if reads := f.countReads(func() { _, _ = f.lookUp(keyRange(-3, 0)) }); reads > 0 {
		t.Errorf("%d reads after the merge, want its tags in memory", reads)
	}
	if sizes := f.runSizes(); !slices.Equal(sizes, []int64{rows - floor}) {
		t.Fatalf("runs of %v rows, want one of %d", sizes, rows-floor)
	}
	check(t, f.verify(nil))
	f.wantKeys(floor, rows, rows+100) // with the merge's tags
	f.DropTags()
	f.wantKeys(floor, rows, rows+100) // with loaded tags
	f.budget.setLimit(0)
	f.wantKeys(floor, rows, rows+100)
	wantNoMemory(t, f.budget)
}

func TestSmallMergesInterruptALargeOne(t *testing.T) {
	f := newFixture(t, NewBudget(unlimited), Options{MemtableRows: 4})
	for from := 0; from < 128; from += 32 {
		f.addRun(from, from+32)
	}
	next, interrupted := 128, false
	check(t, f.Merge(func() error {
		interrupted = interrupted || slices.Equal(f.runSizes(), []int64{32, 32, 32, 32, 16})
		if next < 144 {
			f.addRun(next, next+4)
			next += 4
		}
		return nil
	}))
	if sizes := f.runSizes(); !interrupted || !slices.Equal(sizes, []int64{128, 16}) {
		t.Fatalf("runs of %v rows; the small merge ended first: %v", sizes, interrupted)
	}
	f.wantKeys(0, 144, 150)
}

func TestCanceledMergeLeavesNothing(t *testing.T) {
	f, canceled := fourRuns(t, unlimited), errors.New("canceled")
	if err := f.Merge(func() error { return canceled }); !errors.Is(err, canceled) || !f.MergeDue() {
		t.Fatalf("Merge = %v and MergeDue = %v, want the error of pause and true", err, f.MergeDue())
	}
	f.wantOnlyListed()
	err := f.Merge(func() error {
		f.Close()()
		return nil
	})
	if !errors.Is(err, fs.ErrClosed) || len(f.runSizes()) != 4 || f.store.Corruption() != nil {
		t.Fatalf("Merge = %v with runs %v, want fs.ErrClosed and no change", err, f.runSizes())
	}
	f.wantOnlyListed()
	wantNoMemory(t, f.budget)
}

func TestReplacedRunsStayUntilTheirLookupEnds(t *testing.T) {
	for _, closed := range []bool{false, true} {
		f := fourRuns(t, unlimited)
		f.inject = func(errfs.Op) error {
			f.inject = nil
			check(t, f.settle())
			if closed {
				f.Close()()
			}
			return nil
		}
		rows, err := f.lookUp(keyRange(0, 50))
		if closed != errors.Is(err, fs.ErrClosed) || !closed && !slices.Equal(rows, rowRange(0, 40)) || f.store.Corruption() != nil {
			t.Fatalf("closed %v: lookup = %v, %v; corruption %v", closed, offsets(rows), err, f.store.Corruption())
		}
		check(t, f.settle())
		f.wantOnlyListed()
		f.Close()
		wantNoMemory(t, f.budget)
	}
}

func TestJobsRunConcurrentlyWithTheLoop(t *testing.T) {
	budget := NewBudget(1500)
	var all sync.WaitGroup
	for range 2 {
		f := newFixture(t, budget, Options{MemtableRows: 16, RunRows: 512, TagBits: 6})
		done := func(err error) {
			if err != nil && !errors.Is(err, fs.ErrClosed) {
				t.Error(err)
			}
		}
		all.Go(func() {
			for to := 10; to <= 2000; to += 10 {
				floor := max(0, to-700)
				f.Add(rowRange(to-10, to))
				f.SetFloor(batch.Offset(floor))
				if f.FlushDue() {
					all.Go(func() { done(f.Flush()) })
				}
				if f.MergeDue() {
					all.Go(func() { done(f.Merge(nil)) })
				}
				l, fps, searched := f.NewLookup(), keyRange(0, to+10), make(chan error)
				go func() { searched <- l.Run(fps) }()
				done(<-searched)
				for n, fp := range fps {
					if row, ok := l.Find(n, fp); ok != (floor <= n && n < to) || ok && int(row.Offset) != n {
						t.Errorf("key %d of [%d, %d): Find = %v, %v", n, floor, to, row, ok)
					}
				}
				l.Close()
			}
			f.Close()()
		})
	}
	all.Wait()
	wantNoMemory(t, budget)
}

// The node's pause fails on a full disk, which is when the space is needed most.
func TestExpiredRunsAreRemovedWithoutPauses(t *testing.T) {
	const rows = 1000
	f := newFixture(t, NewBudget(unlimited), Options{MemtableRows: 1 << 17})
	f.addRun(0, rows)
	f.addRun(rows, 2*rows)
	f.SetFloor(2 * rows)
	err := f.Merge(func() error {
		t.Error("the removal has paused")
		return nil
	})
	if err != nil || f.MergeDue() {
		t.Fatalf("Merge = %v, and MergeDue = %v; want all runs gone", err, f.MergeDue())
	}
	f.wantOnlyListed()
}
