package rawsock

import (
	"errors"
	"iter"
	"net"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/sys/eventloop"
)

// passBytes is how much a connection may read in one pass before the others have had their share. With
// much less, a follower under heavy load would write each append on its own.
const passBytes = 4 << 20

// Serve calls read, which is the only reader of the connection from now on, and returns when it does.
// read runs as a coroutine of the loop: when the socket is empty, Read suspends it and the loop goes
// on. It must call Leave before it blocks in any other way. No write may be running when Serve is
// called.
//
// If the loop cannot poll the connection, read runs on the caller's goroutine.
func (c *Conn) Serve(loop *eventloop.Loop, name string, read func()) {
	p := &polledSocket{interrupted: &c.interrupted, writable: make(chan struct{}, 1)}
	done := make(chan struct{})
	resume, stop := iter.Pull(func(suspend func(struct{}) bool) {
		defer close(done)
		p.suspend = suspend
		read()
	})

	// Events may wake the reader before the socket has changed hands.
	var moved atomic.Bool
	p.reader = loop.NewTask(eventloop.Input, name, func() {
		if moved.Load() {
			p.readBytes = 0
			resume()
		}
	})
	if err := c.moveTo(loop, p); err != nil {
		stop()
		read()
		return
	}

	moved.Store(true)
	p.notify(eventloop.Readable)
	<-done
}

// moveTo gives the loop a copy of the socket's descriptor and closes the original, which is the only way
// to take a socket from the runtime's poller. Each packet would otherwise wake a thread there too.
func (c *Conn) moveTo(loop *eventloop.Loop, p *polledSocket) (err error) {
	if c.runtime == nil {
		return errors.ErrUnsupported
	}

	closed := c.runtime.Control(func(fd uintptr) { p.fd, err = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
	if closed != nil || err != nil {
		return errors.Join(closed, err)
	}
	if p.unwatch, err = loop.Watch(p.fd, p.notify); err != nil {
		return errors.Join(err, unix.Close(p.fd))
	}

	c.polled.Store(p)
	if closedBefore := c.Conn.Close(); closedBefore != nil {
		_ = p.close()
	}
	return nil
}

// Leave lets the function that was passed to Serve block until its next wait in Read. It does nothing
// outside Serve.
func (c *Conn) Leave() {
	if p := c.polled.Load(); p != nil {
		p.reader.Leave()
	}
}

// polledSocket is a socket that an event loop polls. It implements syscall.RawConn.
type polledSocket struct {
	// mu keeps fd open during system calls.
	mu      sync.RWMutex
	fd      int
	closed  atomic.Bool
	unwatch func()

	readable    atomic.Bool // a read may find something
	hungUp      atomic.Bool
	interrupted *atomic.Bool
	writable    chan struct{} // capacity 1

	reader    *eventloop.Task
	suspend   func(struct{}) bool
	readBytes int // in this pass
}

func (p *polledSocket) notify(events eventloop.Events) {
	if events&eventloop.HungUp != 0 {
		p.hungUp.Store(true)
	}
	if events&eventloop.Readable != 0 {
		p.readable.Store(true)
		p.reader.Wake()
	}
	if events&eventloop.Writable != 0 {
		select {
		case p.writable <- struct{}{}:
		default:
		}
	}
}

// use calls f unless the socket is closed.
func (p *polledSocket) use(f func(fd uintptr) (done bool)) (done bool, err error) {
	// Only close locks mu. It may be waiting for a sendfile that hangs, which no caller should join.
	if !p.mu.TryRLock() {
		return false, net.ErrClosed
	}
	defer p.mu.RUnlock()

	if p.closed.Load() {
		return false, net.ErrClosed
	}
	return f(uintptr(p.fd)), nil
}

func (p *polledSocket) Control(f func(fd uintptr)) error {
	_, err := p.use(func(fd uintptr) bool {
		f(fd)
		return true
	})
	return err
}

func (p *polledSocket) Read(try func(fd uintptr) (done bool)) error {
	for {
		switch {
		case p.closed.Load():
			return net.ErrClosed
		case p.interrupted.Load():
			return os.ErrDeadlineExceeded
		case p.readBytes >= passBytes:
			p.reader.Wake()
		case p.readable.Swap(false):
			if done, err := p.use(try); done || err != nil {
				return err
			}
		}
		p.suspend(struct{}{})
	}
}

// recordRead notes that a read has returned n of the wanted bytes. A short read has emptied the socket,
// which saves the call that would fail with EAGAIN. But the end of the stream may follow it without a
// further event.
func (p *polledSocket) recordRead(n, wanted int) {
	p.readBytes += n
	if n == wanted || n == 0 || p.hungUp.Load() {
		p.readable.Store(true)
	}
}

func (p *polledSocket) Write(try func(fd uintptr) (done bool)) error {
	for {
		if done, err := p.use(try); done || err != nil {
			return err
		}
		<-p.writable
	}
}

func (p *polledSocket) close() error {
	if p.closed.Swap(true) {
		return net.ErrClosed
	}
	p.unwatch()
	p.notify(eventloop.Readable | eventloop.Writable)

	p.mu.Lock()
	defer p.mu.Unlock()
	return os.NewSyscallError("close", unix.Close(p.fd))
}
