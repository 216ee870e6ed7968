package eventloop

import (
	"errors"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/monotonic"
)

// A runner can wait for events in two ways.
//
// It can park in the runtime's poller, like any goroutine. The process is then idle, and the runtime's
// monitor thread goes to sleep. But the next submission to the disk wakes that thread, which then polls
// every 70 µs. Between the events of a steady load, that takes half of what the loop saves.
//
// So after a streak of short waits, the runner waits in epoll_wait itself. It keeps its processor (the
// runtime's P) meanwhile, and the monitor backs off. Other goroutines may need that processor, so the
// runner does this only while another is idle, waits only shortly, and yields regularly.
const (
	shortWait     = 2 * time.Millisecond
	busyStreak    = 8
	yieldInterval = 5 * time.Millisecond // the runtime would preempt the runner after 10 ms
)

// maxEvents limits the results of one poll. The others come with the next.
const maxEvents = 128

// systemPoller is an edge-triggered epoll instance.
type systemPoller struct {
	// mu keeps fd open while runners poll it.
	mu sync.RWMutex
	fd int

	// bell is another epoll instance, on which a runner parks. It watches fd except in waitShortly,
	// where each event would wake a thread of the runtime for nothing.
	bell     *os.File
	parking  syscall.RawConn
	bellIsOn bool

	streak     int // of short waits, up to busyStreak
	yieldedAt  time.Time
	processors processors
}

func newSystemPoller() (*systemPoller, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	bell, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, errors.Join(os.NewSyscallError("epoll_create1", err), unix.Close(fd))
	}

	// Package os polls a file only if it is non-blocking, and only then accepts a deadline.
	err = errors.Join(
		unix.SetNonblock(bell, true),
		unix.EpollCtl(bell, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN}),
	)
	p := &systemPoller{fd: fd, bell: os.NewFile(uintptr(bell), "epoll"), bellIsOn: true, processors: newProcessors()}
	p.parking, _ = p.bell.SyscallConn() // fails only for a nil file
	if err = errors.Join(err, p.bell.SetDeadline(time.Time{})); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *systemPoller) add(fd int) error {
	const events = unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET
	err := unix.EpollCtl(p.fd, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)})
	return os.NewSyscallError("epoll_ctl", err)
}

func (p *systemPoller) remove(fd int) { _ = unix.EpollCtl(p.fd, unix.EPOLL_CTL_DEL, fd, nil) }

// close ends a running poll, and makes later ones return nothing.
func (p *systemPoller) close() {
	_ = p.bell.Close()

	p.mu.Lock()
	defer p.mu.Unlock()
	_ = unix.Close(p.fd)
	p.fd = -1
}

// poll appends the events to ready. Even with wait, there may be none. One runner at a time may call it.
func (p *systemPoller) poll(ready []event, wait bool) []event {
	now := monotonic.Now()
	if p.streak == busyStreak && now.Sub(p.yieldedAt) > yieldInterval {
		p.yieldedAt = now
		runtime.Gosched()
	}

	switch {
	case !wait:
		return p.collect(ready)
	case p.streak == busyStreak && p.processors.haveSpare():
		return p.waitShortly(ready)
	default:
		return p.park(ready, now)
	}
}

// collect is poll without a wait, for any runner. The call is hidden from the scheduler, which would wake
// its monitor.
func (p *systemPoller) collect(ready []event) []event {
	p.mu.RLock()
	defer p.mu.RUnlock()

	var events [maxEvents]unix.EpollEvent
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(p.fd), uintptr(unsafe.Pointer(&events)), maxEvents, 0, 0, 0)
	if errno != 0 {
		return ready
	}
	return appendEvents(ready, events[:n])
}

// waitShortly is collect with a wait on the runner's thread. It ends the streak if nothing happens.
func (p *systemPoller) waitShortly(ready []event) []event {
	p.mu.RLock()
	defer p.mu.RUnlock()
	p.setBell(false)

	var events [maxEvents]unix.EpollEvent
	n, err := unix.EpollWait(p.fd, events[:], int(shortWait.Milliseconds()))
	if n <= 0 && err != unix.EINTR {
		p.streak = 0
	}
	return appendEvents(ready, events[:max(n, 0)])
}

// park is collect with a wait in the runtime's poller, which began at the given time.
func (p *systemPoller) park(ready []event, began time.Time) []event {
	p.setBell(true)
	_ = p.parking.Read(func(uintptr) bool { // fails only after close
		ready = p.collect(ready)
		return len(ready) > 0
	})

	if monotonic.Since(began) < shortWait {
		p.streak = min(p.streak+1, busyStreak)
	} else {
		p.streak = 0
	}
	return ready
}

// setBell turns the bell on or off. That needs no resources, so it fails only after close.
func (p *systemPoller) setBell(on bool) {
	if on == p.bellIsOn {
		return
	}
	p.bellIsOn = on

	var e unix.EpollEvent
	if on {
		e.Events = unix.EPOLLIN
	}
	_ = p.parking.Control(func(bell uintptr) { _ = unix.EpollCtl(int(bell), unix.EPOLL_CTL_MOD, p.fd, &e) })
}

func appendEvents(ready []event, events []unix.EpollEvent) []event {
	for _, e := range events {
		var happened Events
		if e.Events&unix.EPOLLIN != 0 {
			happened |= Readable
		}
		if e.Events&unix.EPOLLOUT != 0 {
			happened |= Writable
		}
		if e.Events&(unix.EPOLLRDHUP|unix.EPOLLHUP|unix.EPOLLERR) != 0 {
			happened = Readable | Writable | HungUp
		}
		ready = append(ready, event{fd: int(e.Fd), events: happened})
	}
	return ready
}
