package eventloop

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestPassRunsPhasesInOrderAndCoalescesWakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Loop
		var ran []string
		task := func(phase Phase, name string, wakes ...*Task) *Task {
			return l.NewTask(phase, name, func() {
				ran = append(ran, name)
				for _, other := range wakes {
					other.Wake()
				}
			})
		}

		disk, write, late := task(Disk, "disk"), task(Output, "write"), task(Turn, "next pass")
		task(Input, "read", task(Turn, "first", disk, write, late), task(Turn, "second", disk, write)).Wake()
		synctest.Wait()
		if want := []string{"read", "first", "second", "write", "disk", "next pass"}; !slices.Equal(ran, want) {
			t.Fatalf("ran %q, want %q", ran, want)
		}
	})
}

func TestTaskThatAlwaysHasWorkStarvesNoOther(t *testing.T) {
	for busyPhase := range phases {
		for otherPhase := range phases {
			synctest.Test(t, func(t *testing.T) {
				var l Loop
				var busy *Task
				runs, done := 0, false
				other := l.NewTask(otherPhase, "other", func() { done = true })
				busy = l.NewTask(busyPhase, "busy", func() {
					if runs++; !done && runs < 100 {
						busy.Wake()
						other.Wake()
					}
				})
				busy.Wake()
				if synctest.Wait(); runs > 3 {
					t.Fatalf("a task of phase %d ran %d times ahead of one of phase %d", busyPhase, runs, otherPhase)
				}
			})
		}
	}
}

// blockedLoop has a task that blocks until the test ends, and counts the runs of another.
type blockedLoop struct {
	Loop
	blocker       *Task
	blocks, runs  atomic.Int64
	reportedHangs atomic.Int64
}

func newBlockedLoop(t *testing.T, leaves bool) (_ *blockedLoop, release func()) {
	b, until := new(blockedLoop), make(chan struct{})
	b.Hung = func(task string) {
		if b.reportedHangs.Add(1); task != "blocker" {
			t.Errorf("task %q is reported as hung", task)
		}
	}
	other := b.NewTask(Turn, "other", func() { b.runs.Add(1) })
	b.blocker = b.NewTask(Turn, "blocker", func() {
		b.blocks.Add(1)
		other.Wake()
		if leaves {
			b.blocker.Leave()
		}
		<-until
	})
	b.blocker.Wake()
	synctest.Wait()
	return b, func() { close(until); synctest.Wait() }
}

func TestTaskThatLeavesDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, release := newBlockedLoop(t, true)
		if b.runs.Load() != 1 {
			t.Error("the other task waits")
		}

		b.blocker.Wake()
		time.Sleep(time.Minute)
		if b.blocks.Load() != 1 || b.reportedHangs.Load() != 0 || len(b.Stalls()) != 0 {
			t.Errorf("%d runs at once, %d reports, stalls %v", b.blocks.Load(), b.reportedHangs.Load(), b.Stalls())
		}
		if release(); b.blocks.Load() != 2 {
			t.Error("a wake during the run is lost")
		}
	})
}

func TestWatchdogTakesOverAndReportsAHangOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, release := newBlockedLoop(t, false)
		defer release()

		time.Sleep(checkInterval + stallTime)
		if b.runs.Load() != 1 || b.reportedHangs.Load() != 0 {
			t.Errorf("after one check: %d runs of the other task, %d reports", b.runs.Load(), b.reportedHangs.Load())
		}
		time.Sleep(time.Minute)
		if b.reportedHangs.Load() != 1 || !maps.Equal(b.Stalls(), map[string]int64{"blocker": 1}) {
			t.Errorf("%d reports, stalls %v; want one of each", b.reportedHangs.Load(), b.Stalls())
		}

		b.mu.Lock()
		defer b.mu.Unlock()
		if b.watchdog.armed {
			t.Error("the watchdog keeps an idle loop awake")
		}
	})
}

func TestStallsOfOneKindDoNotAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Loop
		disk, wrote := make(chan struct{}), make(chan struct{})
		for range 1000 {
			l.NewTask(Turn, "replica", func() { <-disk }).Wake()
		}
		start := time.Now()
		l.NewTask(Output, "writer", func() { close(wrote) }).Wake()
		if <-wrote; time.Since(start) > checkInterval+stallTime {
			t.Errorf("a write waits for %v", time.Since(start))
		}

		// Afterward the replicas share the loop again.
		close(disk)
		synctest.Wait()
		l.NewTask(Turn, "replica", func() { time.Sleep(time.Second) }).Wake()
		if time.Sleep(2 * time.Second); l.Stalls()["replica"] != 2 {
			t.Errorf("stalls %v, want one for each of the two incidents", l.Stalls())
		}
	})
}

func TestShortStallIsNoHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, release := newBlockedLoop(t, false)
		time.Sleep(500 * time.Millisecond)
		release()
		if time.Sleep(time.Minute); b.reportedHangs.Load() != 0 {
			t.Error("a task that has returned is reported as hung")
		}
	})
}

// forEachCoreCount runs test with GOMAXPROCS from 1 to 16.
func forEachCoreCount(t *testing.T, test func(t *testing.T, cores int)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, cores := range []int{1, 2, 3, 4, 8, 16} {
		runtime.GOMAXPROCS(cores)
		t.Run(fmt.Sprint(cores), func(t *testing.T) { test(t, cores) })
	}
}

func TestOnlyALongPassGetsARunnerForEachCore(t *testing.T) {
	forEachCoreCount(t, func(t *testing.T, cores int) {
		synctest.Test(t, func(t *testing.T) {
			mostAtOnce := func(tasks int, each time.Duration) (most int) {
				var l Loop
				var mu sync.Mutex
				var all sync.WaitGroup
				running := 0
				count := func(n int) {
					mu.Lock()
					defer mu.Unlock()
					running += n
					most = max(most, running)
				}

				all.Add(tasks)
				l.NewTask(Input, "reader", func() {
					for range tasks {
						l.NewTask(Turn, "work", func() { count(1); time.Sleep(each); count(-1); all.Done() }).Wake()
					}
				}).Wake()
				all.Wait()
				return most
			}

			if most := mostAtOnce(10, longPass/20); most != 1 {
				t.Errorf("a short pass has %d runners", most)
			}
			if most := mostAtOnce(2000, longPass/4); most != cores {
				t.Errorf("a long pass has %d runners", most)
			}
		})
	})
}

// The race detector checks that the runs of a task are ordered, whichever runners they get.
func TestNoWakeIsLostAndNoTaskRunsTwiceAtOnce(t *testing.T) {
	forEachCoreCount(t, func(t *testing.T, _ int) {
		var l Loop
		var wakers sync.WaitGroup
		for i := range 32 {
			var task *Task
			var asked atomic.Int64
			var seen int64
			const wakes = 300
			done := make(chan struct{})
			task = l.NewTask(Phase(i)%phases, "counter", func() {
				if (seen+int64(i))%7 == 0 {
					task.Leave()
					runtime.Gosched()
				}
				if n := asked.Load(); n > seen {
					if seen = n; n == wakes {
						close(done)
					}
				}
			})
			wakers.Go(func() {
				for range wakes {
					asked.Add(1)
					task.Wake()
					runtime.Gosched()
				}
				<-done
			})
		}
		wakers.Wait()
	})
}
