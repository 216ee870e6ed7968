package raftlog

import (
	"errors"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// A checkpoint has the segments with old WAL records synced, and then records a later start, which
// frees the files before it. Each Writer syncs its own segment: another goroutine could race with a
// truncation, or consume the error of a failed sync.
//
// For example, frames 1 to 30 fill the first file. Group A has records in frames 2 and 40, and
// group B only in frame 35. Frame 2 is the oldest that is still needed, so A syncs its segment,
// which covers both of its records. The oldest needed frame is then 35. A walLayoutJob writes the
// recovery point of A and then the start 35 to the state file. Once that is durable, new frames may
// overwrite the first file.

const (
	// While the WAL is written, checkpoints are continuous: the segment with the oldest record is
	// synced for every so many bytes of frames, or more often if the WAL would otherwise exceed
	// 5/8 of its limit. A burst of syncs would delay the frames, and a WAL for few groups stays
	// small.
	bytesPerSync = 768 << 10
	// maxSyncs limits the concurrent syncs of checkpoints that have fallen behind.
	maxSyncs = 8
)

// AgeWAL starts a checkpoint of the records from before the previous call, and retries what a full
// disk has paused. Call it about once a minute, until Close. It does not block.
func (f *Flushers) AgeWAL() {
	f.mu.Lock()
	defer f.mu.Unlock()

	if a := f.wal; a != nil {
		a.target = max(a.aged, a.resumeAt)
		a.aged = a.ring.Next()
		a.paused = false
		f.advanceWAL()
	}
}

// oldest returns the first frame that is still needed, or the next frame if there is none.
func (a *writeAhead) oldest() wal.Sequence {
	if e := a.unsynced.Front(); e != nil {
		return e.Value.(*Writer).wal.first
	}
	return a.ring.Next()
}

// advanceWAL starts the segment syncs and the jobs that are due. The caller must hold f.mu.
func (f *Flushers) advanceWAL() {
	a := f.wal
	if a.failed || f.closed {
		return
	}

	if file, ok := a.ring.BeginErase(); ok {
		f.waiting = append(f.waiting, walEraseJob{file, int64(a.ring.Layout().FileBytes)})
		f.work.Signal()
	}

	// The segments with the oldest records come first, because those hold back the start.
	for e := a.unsynced.Front(); e != nil && a.syncing < maxSyncs; e = e.Next() {
		if w := e.Value.(*Writer); !w.wal.syncDue {
			if !a.claimSync(w.wal.first) {
				break
			}
			f.requestSync(w)
		}
	}

	if a.changingLayout || a.paused {
		return
	}
	if a.nextStart() > a.ring.Layout().Start || a.demanded && a.ring.WantsFile() {
		a.changingLayout = true
		f.waiting = append(f.waiting, walLayoutJob{})
		f.work.Signal()
	}
}

// claimSync reports whether it is time to sync a segment whose oldest record is in the given frame.
func (a *writeAhead) claimSync(first wal.Sequence) bool {
	limit := a.ring.Limit()
	cost := min(bytesPerSync, limit/8*5/int64(a.unsynced.Len()))

	switch {
	case first < a.target && a.syncing == 0:
		// Old records need no credit, so that checkpoints also finish without new frames.
	case a.ring.FullBytes(first) == 0: // the sync would free no file
		a.credit = min(a.credit, cost)
		return false
	case a.credit >= cost:
		a.credit -= cost
	default:
		// Without credit, a sync is due only if the WAL is about to run out of files.
		return a.ring.FullBytes(a.oldest()) >= min(limit/4*3, limit-2*int64(a.ring.Layout().FileBytes))
	}
	return true
}

// nextStart returns the start to record: a later one if that frees a file or reaches the target.
func (a *writeAhead) nextStart() wal.Sequence {
	start, oldest := a.ring.Layout().Start, a.oldest()
	if start < a.target && a.target <= oldest || a.ring.FullBytes(oldest) < a.ring.FullBytes(start) {
		return oldest
	}
	return start
}

// requestSync makes w sync its segment soon if the WAL has records of it. The caller must hold
// f.mu.
func (f *Flushers) requestSync(w *Writer) {
	if u := &w.wal; u.element != nil && !u.syncDue {
		u.syncDue = true
		f.wal.syncing++
		if w.state == writerIdle {
			f.enqueue(w)
		}
	}
}

// requestAllSyncs calls requestSync for all writers. The caller must hold f.mu.
func (f *Flushers) requestAllSyncs() {
	if f.wal != nil {
		f.queueFrame(false)
		for e := f.wal.unsynced.Front(); e != nil; e = e.Next() {
			f.requestSync(e.Value.(*Writer))
		}
	}
}

// releaseWAL records that w's segment is synced and its recovery point scheduled.
func (w *Writer) releaseWAL() {
	f := w.flushers
	u := &w.wal
	u.bytes = 0
	if u.element == nil && u.buffer == 0 {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	// The sync has written and freed the segment's buffer.
	f.wal.buffered -= u.buffer
	u.buffer = 0
	if u.element == nil {
		return
	}

	f.wal.unsynced.Remove(u.element)
	u.element = nil
	if u.syncDue {
		u.syncDue = false
		f.wal.syncing--
	}
	f.advanceWAL()
}

// leaveWAL syncs the segment if the WAL has records of it, so that no checkpoint waits for a writer
// that is about to park, fail or change its log. A full disk does not stop it.
func (w *Writer) leaveWAL() error {
	if w.wal.element == nil && w.wal.buffer == 0 {
		return nil
	}

	err := w.syncSegment()
	if errors.Is(err, vfs.ErrDiskFull) {
		return nil
	}
	if err != nil {
		// The WAL now has the only durable copy of acknowledged entries.
		w.flushers.state.FailAndKeepWAL(w.log.group, err)
		w.flushers.failWAL()
	}
	return err
}

// syncAndVoidWALRecords makes the segment independent of the WAL, before the log changes other than
// by an append. statefile.File.VoidWALRecords explains why.
func (w *Writer) syncAndVoidWALRecords() error {
	err := w.leaveWAL()
	w.voidWALRecords()
	return err
}

// voidWALRecords tells the state file that the writer's WAL records must not be replayed. It does
// nothing while the segment still lacks a sync for one of them.
func (w *Writer) voidWALRecords() {
	if f := w.flushers; w.wal.last > 0 && w.wal.element == nil && f.state.VoidWALRecords(w.log.group, w.wal.last) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.wal.stats.Voids++
	}
}

func (f *Flushers) failWAL() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wal.failed = true
}

// walLayoutJob adds a file to the WAL or advances its start, and records the new layout.
type walLayoutJob struct{}

func (walLayoutJob) execute(f *Flushers) {
	a := f.wal
	f.mu.Lock()
	layout := a.ring.Layout()
	start := a.nextStart()
	f.mu.Unlock()

	var err error
	switch {
	case a.unrecorded.Valid():
		// The state file may still write this layout, so no other may come before it.
		layout = a.unrecorded
	case start > layout.Start:
		// The recovery points take over the proof that the records were durable, so they are
		// written before the start passes those records.
		layout.Start = start
		err = f.recorder.write()
	default:
		err = f.prepareWALFile(layout)
		layout.Files++
	}
	if err == nil {
		a.unrecorded = layout
		err = f.state.RecordWALLayout(layout)
	}

	// The ring uses a layout only once it is durable. The callbacks run after the unlock.
	fatal := errors.Is(err, vfs.ErrSync)
	f.mu.Lock()
	a.changingLayout = false
	switch {
	case fatal:
		a.failed = true
		defer f.events.Fatal(err)
	case err != nil:
		a.paused = true
		if !errors.Is(err, errNoWALSpace) {
			defer a.warn(err)
		}
	default:
		if layout.Start > a.ring.Layout().Start {
			a.stats.Checkpoints++
		}
		a.ring.Recorded(layout)
		a.unrecorded = wal.Layout{}
	}
	f.advanceWAL()
	f.mu.Unlock()
}

var errNoWALSpace = errors.New("the disk has no space for another WAL file")

func (f *Flushers) prepareWALFile(layout wal.Layout) error {
	if mayGrow := f.wal.cfg.MayGrow; mayGrow != nil && !mayGrow(int64(layout.FileBytes)) {
		return errNoWALSpace
	}
	return wal.Prepare(f.state.FS(), f.state.Dir(), int(layout.Files), int64(layout.FileBytes))
}

// closeWAL ends the WAL once the flushers have stopped, unless the next start must replay it.
func (f *Flushers) closeWAL() {
	a := f.wal
	if a == nil {
		return
	}

	a.end.Close()
	var err error
	for _, fr := range a.spare {
		err = errors.Join(err, fr.writer.Close())
	}

	if !a.failed && a.unsynced.Len() == 0 && a.demanded {
		err = errors.Join(err, f.state.EndWAL(nil))
	}

	switch {
	case errors.Is(err, vfs.ErrSync):
		f.events.Fatal(err)
	case err != nil:
		a.warn(err)
	}
}
