package keyindex

import (
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// span is the keys from from to below to.
type span struct{ from, to int }

// change is a job on four runs with the keys below 40. It may be repeated after an error.
type change struct {
	name string
	// states lists what the runs may hold meanwhile. The last is the result.
	states []span
	run    func(*fixture) error
}

var changes = []change{
	{"flush", []span{{0, 40}, {0, 50}}, func(f *fixture) error {
		f.Add(rowRange(40, 50))
		return f.Seal(50)()
	}},
	{"merge", []span{{0, 40}}, (*fixture).settle},
	{"expiry", []span{{0, 40}, {10, 40}, {17, 40}}, func(f *fixture) error {
		f.SetFloor(17)
		return f.settle()
	}},
	{"cut", []span{{0, 40}, {0, 25}}, func(f *fixture) error {
		f.Close()()
		return Cut(f.store.Keys(), 25)
	}},
	{"lookup", []span{{0, 40}}, func(f *fixture) error {
		rows, err := f.lookUp(keyRange(0, 60))
		if err == nil && !slices.Equal(rows, rowRange(0, 40)) {
			f.t.Fatalf("lookup found offsets %v", offsets(rows))
		}
		return err
	}},
}

func fourRuns(t *testing.T, limit int64) *fixture {
	f := newFixture(t, NewBudget(limit), tiny)
	for from := 0; from < 40; from += 10 {
		f.addRun(from, from+10)
	}
	return f
}

// wantAfterCrashes checks that every crash leaves runs with one of states.
func wantAfterCrashes(t *testing.T, disk *memfs.FS, rng *rand.Rand, states []span, where ...any) {
	t.Helper()
	for _, crashed := range []*memfs.FS{disk.CrashClone(0, nil), disk.CrashClone(50, rng), disk.KillClone()} {
		f := openFixture(t, crashed, NewBudget(unlimited), tiny)
		check(t, f.verify(nil))
		f.wantOnlyListed()
		rows, err := f.lookUp(keyRange(0, 60))
		check(t, err)
		if !slices.ContainsFunc(states, func(s span) bool { return slices.Equal(rows, rowRange(s.from, s.to)) && int(f.end) == s.to }) {
			t.Fatalf("%v: a crash leaves offsets %v and end %d, want one of %v", where, offsets(rows), f.end, states)
		}
	}
}

func TestCrashAtEachOperationLosesNoKey(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, c := range changes {
		f := fourRuns(t, unlimited)
		f.inject = func(op errfs.Op) error {
			wantAfterCrashes(t, f.disk, rng, c.states, c.name, op)
			return nil
		}
		check(t, c.run(f))
		wantAfterCrashes(t, f.disk, rng, c.states[len(c.states)-1:], c.name)
	}
}

func TestErrorAtEachOperationLosesNoKeyAndLeaksNothing(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for _, c := range changes {
		for i, fault := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(7, syscall.ENOSPC)} {
			for n, reached := 0, true; reached; n++ {
				f, injector := fourRuns(t, []int64{unlimited, 0}[i]), errfs.OnIndex(n, fault)
				f.inject = injector.Inject
				err := c.run(f)
				f.inject, reached = nil, injector.Reached()
				wantAfterCrashes(t, f.disk, rng, c.states, c.name, injector)
				result := c.states[len(c.states)-1]
				if !f.closed.Load() {
					f.wantKeys(result.from, result.to, 60)
				}
				if !errors.Is(err, vfs.ErrSync) {
					check(t, c.run(f))
					wantAfterCrashes(t, f.disk, rng, []span{result}, c.name, injector, "retry")
				}
				f.Close()()
				wantNoMemory(t, f.budget)
			}
		}
	}
}
