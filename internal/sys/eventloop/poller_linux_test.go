package eventloop

import (
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

// watchedPipe returns a function that sends a byte through a pipe which l watches, and waits until a task
// has read it.
func watchedPipe(t *testing.T, l *Loop) (roundTrip func()) {
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_NONBLOCK); err != nil {
		t.Fatal(err)
	}
	got := make(chan struct{}, 1)
	reader := l.NewTask(Input, "reader", func() {
		if n, _ := unix.Read(ends[0], make([]byte, 1)); n == 1 {
			got <- struct{}{}
		}
	})
	stop, err := l.Watch(ends[0], func(Events) { reader.Wake() })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop()
		unix.Close(ends[0])
		unix.Close(ends[1])
	})

	return func() {
		if _, err := unix.Write(ends[1], []byte{1}); err != nil {
			t.Fatal(err)
		}
		<-got
	}
}

// The bell is off during a streak, and an event would be lost if it stayed off.
func TestEventsArriveInAStreakAndAfterIt(t *testing.T) {
	forEachCoreCount(t, func(t *testing.T, _ int) {
		var l Loop
		roundTrip := watchedPipe(t, &l)
		for range 3 {
			for range 20 * busyStreak {
				roundTrip()
			}

			// An idle loop has only the runner that sleeps, and no timer.
			waittest.Poller{Interval: time.Millisecond, Timeout: time.Minute}.Until(t, "an idle loop", func() bool {
				l.mu.Lock()
				defer l.mu.Unlock()
				return len(l.active) == 0 && l.poller.inUse && !l.watchdog.armed
			})
		}
	})
}

func TestEventsArriveBesideABusyAndAHungTask(t *testing.T) {
	forEachCoreCount(t, func(t *testing.T, _ int) {
		var l Loop
		roundTrip := watchedPipe(t, &l)
		var busy *Task
		busy = l.NewTask(Turn, "busy", func() {
			if t.Context().Err() == nil {
				busy.Wake()
			}
		})
		busy.Wake()
		roundTrip()

		l.NewTask(Disk, "hung", func() { <-t.Context().Done() }).Wake()
		for range 3 {
			roundTrip()
		}
	})
}

// With one processor, the runner that sleeps in the poller cannot wake up while another is busy.
func TestBusyRunnerPollsBesideASleepingOne(t *testing.T) {
	var l Loop
	fd, err := unix.Eventfd(0, unix.EFD_NONBLOCK)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)

	// The test stands for the sleeping runner, which never returns.
	system, err := newSystemPoller()
	if err != nil {
		t.Fatal(err)
	}
	l.poller = &poller{system: system, watchers: map[int]func(Events){}, inUse: true}
	var noticed atomic.Bool
	stop, err := l.Watch(fd, func(e Events) {
		if e&Readable != 0 {
			noticed.Store(true)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	defer stop()

	var busy *Task
	passes, done := 0, make(chan struct{})
	busy = l.NewTask(Turn, "busy", func() {
		if passes++; passes == 1 {
			unix.Write(fd, []byte{1, 0, 0, 0, 0, 0, 0, 0})
		}
		if noticed.Load() {
			close(done)
		} else {
			busy.Wake()
		}
	})
	busy.Wake()

	if <-done; passes > 2 {
		t.Errorf("the event has waited for %d passes", passes)
	}
}

func TestFailedWatchLeavesNoPoller(t *testing.T) {
	var l Loop
	if _, err := l.Watch(-1, func(Events) {}); err == nil || l.poller != nil {
		t.Fatalf("Watch of no descriptor = %v, poller %v", err, l.poller)
	}
	watchedPipe(t, &l)()
}
