//go:build integration

package nodesim

import (
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"time"
)

// frozenMax is the real time for which a bubble's clock may stand still.
const frozenMax = time.Minute

// watchdog explains a bubble whose clock has stopped. That happens if a goroutine waits for a
// sync.Mutex whose holder waits for a slow disk.
type watchdog struct {
	beats atomic.Int64
	done  chan struct{}
}

// startWatchdog must be called outside the bubble.
func startWatchdog(run string) *watchdog {
	w := &watchdog{done: make(chan struct{})}
	go func() {
		for seen := int64(-1); seen != w.beats.Load(); {
			seen = w.beats.Load()
			select {
			case <-w.done:
				return
			case <-time.After(frozenMax):
			}
		}
		panic(fmt.Sprintf("%s: virtual time has stopped; a mutex that is held across a disk operation must be an iolock.Mutex. "+
			"Goroutines that wait for a mutex:\n\n%s", run, mutexWaiters()))
	}()
	return w
}

// feed must be called in the bubble, and the function that it returns before the bubble ends.
func (w *watchdog) feed() (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for ticks := time.Tick(time.Second); ; w.beats.Add(1) {
			select {
			case <-ticks:
			case <-stopped:
				return
			}
		}
	}()
	return func() { close(stopped) }
}

func (w *watchdog) stop() { close(w.done) }

func mutexWaiters() string {
	buffer := make([]byte, 64<<20)
	stacks := strings.Split(string(buffer[:runtime.Stack(buffer, true)]), "\n\n")
	return strings.Join(filter(stacks, func(stack string) bool {
		state, _, _ := strings.Cut(stack, "\n")
		return strings.Contains(state, "Mutex.")
	}), "\n\n")
}
