//go:build amd64 || arm64

package aio

import (
	"sync"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/sys/eventloop"
)

// Submitter is WriteSynced for a task of an event loop, which must not wait for the result. It has one
// write in flight at a time.
type Submitter struct {
	loop *eventloop.Loop

	mu      sync.Mutex
	eventFD int
	unwatch func() // nil until the first write
	write   write  // in flight, or zero
}

type write struct {
	queue *queue
	bytes []byte
	ended func(done bool, err error)
}

// NewSubmitter returns a Submitter whose writes end on loop.
func NewSubmitter(loop *eventloop.Loop) *Submitter { return &Submitter{loop: loop} }

// watch reports whether the kernel can signal the loop. The caller must hold s.mu.
func (s *Submitter) watch() bool {
	if s.unwatch != nil {
		return true
	}
	fd, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return false
	}

	task := s.loop.NewTask(eventloop.Input, "disk_result", s.reap)
	if s.unwatch, err = s.loop.Watch(fd, func(eventloop.Events) { task.Wake() }); err != nil {
		_ = unix.Close(fd)
		return false
	}
	s.eventFD = fd
	return true
}

// Start submits the write of WriteSynced, and reports whether it did. The loop then calls ended with the
// results. p must stay unchanged until then, and no other write may start.
func (s *Submitter) Start(fd int, p []byte, off int64, ended func(done bool, err error)) bool {
	// Another runner of the loop may see the signal before the submission has returned.
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(p) == 0 || !s.watch() {
		return false
	}
	q := takeQueue()
	if q == nil {
		return false
	}
	if !q.submit(fd, p, off, unix.RWF_DSYNC, s.eventFD) {
		q.release()
		return false
	}
	s.write = write{queue: q, bytes: p, ended: ended}
	return true
}

// reap ends the write if the kernel has its result.
func (s *Submitter) reap() {
	s.mu.Lock()
	w := s.write
	if w.queue == nil || !w.queue.reap(0) {
		s.mu.Unlock()
		return
	}
	s.write = write{}
	s.mu.Unlock()

	result := w.queue.event.result
	w.queue.release()
	w.ended(outcome(result, w.bytes))
}

// Close frees the Submitter, which must have no write in flight.
func (s *Submitter) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.unwatch != nil {
		s.unwatch()
		s.unwatch = nil
		_ = unix.Close(s.eventFD)
	}
}
