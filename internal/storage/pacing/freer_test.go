package pacing

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const unit = 4096

// freerTest is a Freer on a busy disk, whose background job runs only when the test says so.
type freerTest struct {
	*Freer
	t          *testing.T
	disk       *memfs.FS
	faults     errfs.Faults
	jobs       []func()
	nearlyFull bool
}

func testFreer(t *testing.T, test func(*testing.T, *freerTest)) {
	synctest.Test(t, func(t *testing.T) {
		f := &freerTest{t: t, disk: memfs.New()}
		pacer := newPacer()
		pacer.cfg.NearlyFull = func() bool { return f.nearlyFull }
		syncFor(pacer, ms, ms)

		f.Freer = NewFreer(FreerConfig{
			FS:        errfs.Wrap(f.disk, &f.faults),
			Pacer:     pacer,
			UnitBytes: unit,
			Go:        func(job func()) { f.jobs = append(f.jobs, job) },
		})
		test(t, f)
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func content(size int) []byte { return bytes.Repeat([]byte{7}, size) }

func (f *freerTest) create(name string, size int) {
	check(f.t, vfs.WriteDurable(f.disk, "/", name, content(size)))
}

// used returns the units that files take on the disk.
func (f *freerTest) used() int64 {
	free, total, err := f.disk.Space("/")
	check(f.t, err)
	return (total - free) / unit
}

// runJobs runs the background job to its end, and returns the used units after each step.
func (f *freerTest) runJobs(afterStep func()) (used []int64) {
	for len(f.jobs) > 0 {
		job := f.jobs[0]
		f.jobs = f.jobs[1:]
		job()
		used = append(used, f.used())
		afterStep()
	}
	return used
}

func (f *freerTest) wantSteps(want ...int64) {
	f.t.Helper()
	if got := f.runJobs(func() {}); !slices.Equal(got, want) || f.used() != 0 || f.PendingBytes() != 0 {
		f.t.Errorf("used units after each step = %v, then %d with %d bytes pending; want %v, then none",
			got, f.used(), f.PendingBytes(), want)
	}
}

func TestLargeFileIsFreedInSteps(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		f.create("/large", 3*unit+1)
		f.create("/small", unit)
		check(t, errors.Join(f.Remove("/large"), f.Remove("/small")))

		if f.used() != 4 || f.PendingBytes() != 3*unit+1 {
			t.Errorf("%d units are used and %d bytes pending, want the large file's", f.used(), f.PendingBytes())
		}
		f.wantSteps(3, 2, 1, 0)
	})
}

func TestIdleDiskGetsLargerSteps(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		advance(2 * idleAfter)
		units := idleStepBytes / vfs.TruncateUnit()
		f.create("/large", int(2*units*unit+1))
		check(t, f.Remove("/large"))
		f.wantSteps(units+1, 1, 0)
	})
}

func TestPowerLossBetweenStepsLeavesNoFile(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		f.create("/large", 3*unit)
		check(t, f.Remove("/large"))

		steps := f.runJobs(func() {
			if _, err := f.disk.CrashClone(0, nil).Open("/large"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("opening the file after a power loss: %v, want it gone", err)
			}
		})
		if len(steps) != 3 {
			t.Errorf("used units after each step = %v, want three steps", steps)
		}
	})
}

func TestReaderKeepsTheWholeFile(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		f.create("/large", 3*unit)
		reader, err := f.Open("/large")
		check(t, errors.Join(err, f.Remove("/large")))
		f.runJobs(func() {})

		got := make([]byte, 3*unit)
		if _, err := reader.ReadAt(got, 0); err != nil || !bytes.Equal(got, content(3*unit)) {
			t.Errorf("reading the removed file: %v, or wrong bytes", err)
		}
		check(t, reader.Close())
		f.wantSteps()
	})
}

func TestNearlyFullDiskGetsItsSpaceAtOnce(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		f.create("/earlier", 3*unit)
		f.create("/later", 5*unit)
		check(t, f.Remove("/earlier"))

		f.nearlyFull = true
		if check(t, f.Remove("/later")); f.used() != 3 {
			t.Errorf("after the removal, %d units are used, want 3", f.used())
		}
		f.wantSteps(0)
	})
}

// A Remove may hold locks, so it must not wait for the background job.
func TestRemoveTakesItsOwnStepsIfManyFilesWait(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		for i := range defaultFilesMax {
			f.create(fmt.Sprint("/", i), 2*unit)
			check(t, f.Remove(fmt.Sprint("/", i)))
		}
		f.create("/last", 5*unit)

		// Each step is slow, and so are the small syncs.
		f.faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpTruncate}, Delay: 10 * ms})
		f.cfg.Pacer.ObserveSync(time.Now().Add(-time.Second))
		began := time.Now()
		check(t, f.Remove("/last"))

		if took := time.Since(began); took != 40*ms || f.used() != 2*defaultFilesMax {
			t.Errorf("Remove took %v and left %d units used, want four steps and %d", took, f.used(), 2*defaultFilesMax)
		}
		if f.runJobs(func() {}); f.used() != 0 || f.cfg.Pacer.Rested() == 0 {
			t.Errorf("the job left %d units used, and rested for %v", f.used(), f.cfg.Pacer.Rested())
		}
	})
}

// Whatever fails, a file is either left whole or removed with all its space.
func TestFailureLeavesNoPartOfAFile(t *testing.T) {
	kinds := []errfs.Kind{
		errfs.OpOpen, errfs.OpSize, errfs.OpRemove, errfs.OpSyncDir, errfs.OpTruncate, errfs.OpSyncData, errfs.OpClose,
	}
	for _, kind := range kinds {
		testFreer(t, func(t *testing.T, f *freerTest) {
			f.create("/large", 3*unit)
			f.faults.Set(errfs.Fault{Kinds: []errfs.Kind{kind}, Errno: syscall.EIO})
			err := f.Remove("/large")
			f.runJobs(func() {})

			fails := kind == errfs.OpRemove || kind == errfs.OpSyncDir
			if f.faults.Hits() == 0 || (err != nil) != fails || (f.used() != 0) != (kind == errfs.OpRemove) {
				t.Errorf("%s failed %d times: Remove = %v, and %d units are used", kind, f.faults.Hits(), err, f.used())
			}
			if file, err := f.disk.CrashClone(0, nil).Open("/large"); err == nil {
				if size, _ := file.Size(); size != 3*unit {
					t.Errorf("%s failed: after a power loss, the file has %d bytes", kind, size)
				}
			}
		})
	}
}

func TestFailedDirectorySyncIsFatal(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		var fatal error
		f.cfg.Fatal = func(err error) { fatal = err }
		f.create("/large", 3*unit)
		f.faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncDir}, Errno: syscall.EIO})

		if err := f.Remove("/large"); !errors.Is(err, vfs.ErrSync) || !errors.Is(fatal, syscall.EIO) {
			t.Errorf("Remove = %v, and Fatal got %v; want a failed sync for both", err, fatal)
		}
	})
}

// The open file limit says nothing about the disk, and must not end the process.
func TestDirectoryThatCannotBeOpenedLeadsToAnOrdinaryRemoval(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		f.cfg.Fatal = func(err error) { t.Errorf("Fatal got %v", err) }
		f.FS = unopenedDirs{f.FS}
		f.create("/large", 3*unit)

		check(t, f.Remove("/large"))
		f.wantSteps()
	})
}

type unopenedDirs struct{ vfs.FS }

func (unopenedDirs) SyncDir(dir string) error {
	return &fs.PathError{Op: "open", Path: dir, Err: syscall.EMFILE}
}

func TestHungFileStopsNoOtherRemoval(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		f.cfg.Go = func(job func()) { go job() }
		f.cfg.FilesMax = 1
		f.create("/hung", 3*unit)
		f.create("/healthy", 5*unit)
		f.faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpTruncate}, Path: "hung", Hang: true})
		check(t, f.Remove("/hung"))
		synctest.Wait()

		if check(t, f.Remove("/healthy")); f.used() != 3 {
			t.Errorf("%d units are used, want those of the hung file", f.used())
		}
		f.faults.Set()
		f.Wait()
	})
}

func TestStopFreesTheRemainderAtOnce(t *testing.T) {
	testFreer(t, func(t *testing.T, f *freerTest) {
		f.cfg.Go = func(job func()) { go job() }
		f.faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpTruncate}, Delay: time.Second})
		f.create("/large", 100*unit)
		check(t, f.Remove("/large"))
		synctest.Wait()

		began := time.Now()
		f.Stop()
		if f.Wait(); time.Since(began) != time.Second || f.used() != 0 {
			t.Errorf("Wait took %v and left %d units used, want one step and none", time.Since(began), f.used())
		}
	})
}
