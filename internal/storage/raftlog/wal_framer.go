package raftlog

import (
	"github.com/oncemq/oncemq/internal/sys/aio"
	"github.com/oncemq/oncemq/internal/sys/eventloop"
)

// framer begins the WAL's frames on the event loop, at the end of a pass.
//
// It also submits a frame there if the disk is fast, and takes the result on the loop. That saves waking
// a flusher and then the loop again. On a slow disk even the submission may have to wait, so a flusher
// writes the frame. It does so too if the file has to be opened, or the system has no such writes.
type framer struct {
	flushers  *Flushers
	task      *eventloop.Task
	submitter *aio.Submitter

	// Guarded by Flushers.mu.
	woken, writing bool
}

func newFramer(f *Flushers, loop *eventloop.Loop) *framer {
	r := &framer{flushers: f, submitter: aio.NewSubmitter(loop)}
	r.task = loop.NewTask(eventloop.Disk, "wal_frame", r.begin)
	return r
}

// busy reports whether the framer may yet give the flushers a job. The caller must hold Flushers.mu.
func (r *framer) busy() bool { return r != nil && (r.woken || r.writing) }

// wake has a frame begun. The caller must hold Flushers.mu.
func (r *framer) wake() {
	r.woken = true
	r.task.Wake()
}

func (r *framer) begin() {
	f := r.flushers
	f.mu.Lock()
	r.woken = false
	fr := f.beginFrame()
	submits := fr != nil && !r.writing && !f.wal.window.Slow()
	if submits {
		r.writing = true
	} else {
		r.passOn(fr)
	}
	f.mu.Unlock()

	if submits {
		r.submit(fr)
	}
}

func (r *framer) submit(fr *frame) {
	f := r.flushers
	began := f.pacer.Now()
	ended := func(done bool, err error) {
		unwritten := fr
		if done || err != nil {
			unwritten = nil
			f.pacer.ObserveSync(began)
			fr.written(f, err, false)
		}

		f.mu.Lock()
		defer f.mu.Unlock()
		r.writing = false
		r.passOn(unwritten)
	}

	if !fr.writer.Start(r.submitter, fr.slot, fr.records, ended) {
		ended(false, nil)
	}
}

// passOn leaves a frame, unless it is nil, to a flusher. The caller must hold Flushers.mu.
func (r *framer) passOn(fr *frame) {
	f := r.flushers
	if fr != nil {
		f.urgent = append(f.urgent, fr)
		f.work.Signal()
	}
	if f.closed {
		f.work.Broadcast() // the flushers wait until the framer is no longer busy
	}
}
