package diskspace

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// fixture is a running Monitor on a disk of diskSize bytes.
type fixture struct {
	*Monitor
	mem     *memfs.FS
	foreign []string // files of other programs
	log     logtest.Buffer
	parked  atomic.Int64
	// a failed retry unparks the writers, which fail again asynchronously
	failAsync          atomic.Bool
	retries, fullCalls atomic.Int64
}

const diskSize = 200 << 20

// startMonitor must be called in a synctest bubble. Parked writers succeed when they are retried
// while space is free.
func startMonitor(t *testing.T, fs func(*memfs.FS) vfs.FS) *fixture {
	f := &fixture{mem: memfs.New()}
	f.mem.SetCapacity(diskSize)
	f.Monitor = New(Config{
		FS: fs(f.mem), Dir: "/", Now: time.Now, Logger: f.log.Logger(),
		Parked: func() int { return int(f.parked.Load()) },
		Retry: func() {
			f.retries.Add(1)
			switch free, _, _ := f.mem.Space("/"); {
			case free > 0:
				f.parked.Store(0)
			case f.failAsync.Load():
				n := f.parked.Swap(0)
				go func() {
					f.parked.Add(n)
					f.ReportFull(syscall.ENOSPC)
				}()
			}
		},
		OnFull:      func() { f.fullCalls.Add(1) },
		OnRecovered: func() {},
	})
	f.EnableReserve()
	ctx, cancel := context.WithCancel(t.Context())
	var done sync.WaitGroup
	done.Go(func() { f.Run(ctx) })
	t.Cleanup(func() { cancel(); done.Wait() })
	synctest.Wait()
	return f
}

// advance lets virtual time pass and waits until all goroutines are idle.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// fill allocates all free space except left bytes, as another program would.
func (f *fixture) fill(t *testing.T, left int64) {
	t.Helper()
	free, _, err := f.mem.Space("/")
	if err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprint("foreign-", len(f.foreign))
	f.foreign = append(f.foreign, name)
	file, err := f.mem.Create(name)
	if err == nil {
		err = errors.Join(file.Allocate(free-left), file.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// clear removes the files of fill.
func (f *fixture) clear(t *testing.T) {
	t.Helper()
	for _, name := range f.foreign {
		if err := f.mem.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	f.foreign = nil
}

func (f *fixture) reserveSize(t *testing.T) int64 {
	t.Helper()
	file, err := f.mem.Open(ReserveFile)
	if err != nil {
		return 0
	}
	size, err := file.Size()
	if err != nil || file.Close() != nil {
		t.Fatal(err)
	}
	return size
}

func plain(mem *memfs.FS) vfs.FS { return mem }

// The low-water mark is 5% of a small disk. The disk is full below it and recovers a little above
// it, and each transition is logged once.
func TestLowWaterMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		const low = diskSize / 20
		if got := f.reserveSize(t); got != diskSize/50 {
			t.Fatalf("reserve = %d bytes, want a 50th of the disk", got)
		}
		for range 2 {
			f.fill(t, low)
			advance(time.Second)
			if f.Full() {
				t.Fatal("Full = true at the low-water mark")
			}
			f.clear(t)
			f.fill(t, low-4096)
			advance(fastInterval)
			if !f.Full() {
				t.Fatal("Full = false below the low-water mark")
			}
			f.clear(t)
			f.fill(t, low+low/20)
			advance(time.Second)
			if !f.Full() {
				t.Fatal("Full = false below the resume threshold")
			}
			f.clear(t)
			advance(fastInterval)
			if f.Full() {
				t.Fatal("Full = true on an empty disk")
			}
		}
		for line, want := range map[string]int{"disk space low": 2, "disk space recovered": 2, "level=ERROR": 0} {
			if got := f.log.Count(line); got != want {
				t.Errorf("%q logged %d times, want %d:\n%s", line, got, want, &f.log)
			}
		}
		if f.fullCalls.Load() != 2 || f.retries.Load() != 0 || f.reserveSize(t) == 0 {
			t.Errorf("OnFull calls = %d, retries = %d, reserve = %d bytes, want 2, 0 and a reserve", f.fullCalls.Load(), f.retries.Load(), f.reserveSize(t))
		}
	})
}

// A failed write releases the reserve at once and is retried until it succeeds. The reserve is
// allocated again when there is enough space.
func TestFailedWriteReleasesReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		f.fill(t, 0)
		f.parked.Store(3)
		f.ReportFull(syscall.ENOSPC)
		if !f.Full() {
			t.Fatal("Full = false after ReportFull")
		}
		synctest.Wait()
		if f.reserveSize(t) != 0 || f.parked.Load() != 0 || f.retries.Load() != 1 {
			t.Fatalf("reserve = %d bytes, parked = %d, retries = %d, want 0, 0, 1", f.reserveSize(t), f.parked.Load(), f.retries.Load())
		}
		f.mem.SetCapacity(diskSize - diskSize/50) // the released reserve is used up
		f.parked.Store(2)
		f.ReportFull(syscall.ENOSPC)
		advance(time.Minute)
		if f.parked.Load() != 2 || f.retries.Load() < 100 || !f.Full() {
			t.Fatalf("parked = %d, retries = %d, Full = %v, want 2, at least 100, true", f.parked.Load(), f.retries.Load(), f.Full())
		}
		f.clear(t)
		advance(slowInterval)
		if f.parked.Load() != 0 || f.Full() {
			t.Fatalf("after freeing space: parked = %d, Full = %v, want 0, false", f.parked.Load(), f.Full())
		}
		if f.reserveSize(t) == 0 {
			t.Fatal("reserve was not allocated again")
		}
		for line, want := range map[string]int{"released the reserve": 1, "disk full; accepted writes are waiting": 1, "pending writes completed": 1} {
			if got := f.log.Count(line); got != want {
				t.Errorf("%q logged %d times, want %d:\n%s", line, got, want, &f.log)
			}
		}
	})
}

func TestFailedRetriesAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		f.failAsync.Store(true)
		f.fill(t, 0)
		f.ReleaseReserve()
		f.fill(t, 0)
		f.parked.Store(1)
		f.ReportFull(syscall.ENOSPC)
		advance(time.Minute)
		if f.log.Count("waiting for free space") != 1 || f.log.Count("pending writes completed") != 0 || f.retries.Load() < 10 {
			t.Errorf("after %d retries, want one line about waiting writes:\n%s", f.retries.Load(), &f.log)
		}
		f.clear(t)
		advance(2 * MinFullDuration)
		if f.log.Count("waiting for free space") != 1 || f.log.Count("pending writes completed") != 1 || f.Full() {
			t.Errorf("Full = %v, want false and one line for each transition:\n%s", f.Full(), &f.log)
		}
	})
}

// With a quota, writes fail although space is free. The disk counts as full for MinFullDuration
// after each failure.
func TestExceededQuotaCountsAsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startMonitor(t, plain)
		f.ReportFull(syscall.EDQUOT)
		advance(MinFullDuration / 2)
		f.ReportFull(syscall.EDQUOT)
		advance(MinFullDuration - time.Millisecond)
		if !f.Full() {
			t.Fatal("Full = false before MinFullDuration has passed")
		}
		advance(slowInterval)
		if f.Full() {
			t.Fatal("Full = true after MinFullDuration")
		}
	})
}

// The monitor's own errors do not make the disk count as full, and are logged once.
func TestMonitorErrorsAreHarmless(t *testing.T) {
	for _, c := range []struct {
		inject  errfs.Injector
		wantLog string
		reserve bool
	}{
		{inject: errfs.On(errfs.OpSpace, errfs.EIO), wantLog: "failed to read free disk space", reserve: false},
		{inject: errfs.On(errfs.OpAllocate, errfs.Fail(syscall.ENOTSUP)), wantLog: "does not support preallocation", reserve: false},
		{inject: errfs.OnIndex(0, errfs.On(errfs.OpSpace, errfs.EIO)), wantLog: "failed to read free disk space", reserve: true},
	} {
		t.Run(c.inject.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startMonitor(t, func(mem *memfs.FS) vfs.FS { return errfs.Wrap(mem, c.inject) })
				advance(time.Minute)
				if f.Full() || (f.reserveSize(t) > 0) != c.reserve || f.log.Count("\n") != 1 || f.log.Count(c.wantLog) != 1 {
					t.Errorf("Full = %v, reserve = %d bytes, log:\n%s", f.Full(), f.reserveSize(t), &f.log)
				}
			})
		})
	}
}

func TestLeftoverReserveIsResized(t *testing.T) {
	for _, size := range []int64{0, 4096, 100 << 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startMonitor(t, func(mem *memfs.FS) vfs.FS {
					file, err := mem.Create(ReserveFile)
					if err != nil || file.Truncate(size) != nil || file.Close() != nil {
						t.Fatal(err)
					}
					return mem
				})
				if free, _, _ := f.mem.Space("/"); f.reserveSize(t) != diskSize/50 || free != diskSize-diskSize/50 {
					t.Errorf("reserve = %d bytes, free = %d, want a 50th of the disk allocated", f.reserveSize(t), free)
				}
			})
		})
	}
}

// The disk of 200 MiB has a low-water mark of 10 MiB and a floor of 2.5 MiB.
func TestClaimsStopAtHalfTheFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const floor = 2560 << 10
		f := startMonitor(t, func(mem *memfs.FS) vfs.FS { return mem })
		want := func(when string, headroom int64) {
			t.Helper()
			if got := f.Headroom(); got != headroom {
				t.Fatalf("%s: Headroom() = %d, want %d", when, got, headroom)
			}
		}
		f.fill(t, 2*floor)
		advance(fastInterval)
		want("below the low-water mark", floor)
		if !f.Full() || f.Claim(floor+floor/2+1) || !f.Claim(floor+floor/2) || f.Claim(1) {
			t.Fatal("want a full disk that grants claims down to exactly half the floor")
		}
		advance(fastInterval)
		want("while the claimed bytes may be unwritten", -floor/2)
		advance(fastInterval)
		want("after they were not written", floor)

		f.ReportFull(syscall.ENOSPC)
		advance(MinFullDuration - time.Second)
		if f.Claim(1) {
			t.Fatal("Claim() succeeded after a failed write")
		}
		advance(2 * time.Second)
		f.fill(t, floor-4096)
		advance(time.Second)
		want("below the floor", -4096)
		f.clear(t)
		advance(time.Second)
		if f.Headroom() <= 0 || f.log.Count("nearly exhausted") != 1 || f.log.Count("accepting offset commits") != 1 {
			t.Errorf("Headroom() = %d after recovery, with log:\n%s", f.Headroom(), f.log.String())
		}
	})
}
