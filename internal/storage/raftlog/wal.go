package raftlog

import (
	"container/list"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

const (
	// defaultLargeFlushBytes is the size from which writing a flush twice costs more than its sync.
	defaultLargeFlushBytes = 48 << 10
	// maxUnsyncedBytes limits what a segment has only in the WAL, and so how long its sync takes.
	maxUnsyncedBytes = 1 << 20
)

// WALConfig configures the write-ahead log (package wal).
type WALConfig struct {
	// Bytes limits the total size of the files. Below 16 KiB there is no WAL.
	Bytes int64
	// Salt must be random, and unknown to clients.
	Salt wal.Salt
	// LargeFlushBytes is the size of entries from which a flush syncs its segment. 0 means 48 KiB.
	LargeFlushBytes int64
	// BufferAfter is the number of a Raft group's flushes through the WAL after which its appends are
	// buffered in memory. 0 means 8.
	BufferAfter int
	// Memory limits the buffers of all Raft groups together.
	Memory memlimit.Plan
	// MayGrow, if set, reports whether the disk has space for another file or buffer. It may do I/O.
	MayGrow func(bytes int64) bool
	// Warn, if set, gets the errors after which flushes sync their segments until AgeWAL, and
	// those of EraseWAL.
	Warn func(error)
}

// WALStats describes the write-ahead log. The counters start at 0 with the process.
type WALStats struct {
	Bytes       int64 // size of the files
	Frames      int64 // writes, each with one sync
	Records     int64 // flushes that the frames made durable
	Bypassed    int64 // small flushes that synced their segments because the WAL had no space
	Checkpoints int64 // times that the start of the WAL has advanced
	Voids       int64 // times that a group's records were voided
	Erased      int64 // times that a file was overwritten with zeros
}

// writeAhead schedules the work on a node's WAL. It is guarded by Flushers.mu, except that the
// running frameJob owns writer, batch and records.
type writeAhead struct {
	cfg    WALConfig
	ring   *wal.Ring
	writer *wal.Writer
	stats  WALStats

	logging []*Writer // writers in writerQueued whose record waits for a frame
	writing bool      // a frameJob is queued or running
	batch   []*Writer
	records []*wal.Record

	expected  atomic.Int64 // writers with expected or awaited, counted for each
	gathering bool         // a timer will call endGathering
	buffered  int64        // total of the writers' buffers

	idleDue    bool // an idleJob is scheduled, queued or running
	idleJobs   int
	idleBefore wal.Sequence // the next frame as of the last idleJob

	// unsynced holds the writers whose segments lack a sync after a record, by their first such frame.
	unsynced list.List
	// Segments with a record below frame target are synced even without credit, one at a time. aged is
	// the next target.
	target, aged   wal.Sequence
	credit         int64 // bytes of frames that no sync has been started for; see bytesPerSync
	syncing        int   // writers with syncDue
	changingLayout bool  // a walLayoutJob is queued or running
	demanded       bool  // a flush has asked for the WAL
	paused         bool  // no file is added and no layout recorded until AgeWAL
	// unrecorded is a layout whose record hit a full disk, or zero. The state file may write it at any
	// time, so no other layout may follow until it is durable. The running walLayoutJob owns it.
	unrecorded wal.Layout
	// resumeAt is above a frame that may be invalid. No frame is written until the start is there.
	resumeAt wal.Sequence
	failed   bool // the WAL stays as it is for the next start
}

// walUser is a Writer's part in the WAL. Whoever flushes the writer owns the first four fields, and
// may read the others but syncDue. Flushers.mu guards all other access.
type walUser struct {
	record wal.Record // the current flush, while it waits for a frame
	bypass bool       // the current flush must sync its segment
	bytes  int64      // of entries since the segment's last sync
	joined int        // flushes through the WAL; see WALConfig.BufferAfter

	expected    atomic.Bool   // see Expect
	awaited     bool          // see expectFlush
	buffer      int64         // bytes of the buffers' budget that its segment may hold
	element     *list.Element // in writeAhead.unsynced, or nil
	first, last wal.Sequence  // the first frame since that sync, and the newest ever
	syncDue     bool          // a checkpoint waits for the segment
}

// EnableWAL lets small flushes share their syncs through a write-ahead log, whose files are created
// in the background once they are needed. Call it at most once, before NewWriter.
func (f *Flushers) EnableWAL(cfg WALConfig) {
	f.state.CheckReplayed()
	// The state file's position differs for each process that has had a WAL, even if Salt does not.
	binary.BigEndian.PutUint64(cfg.Salt[:], binary.BigEndian.Uint64(cfg.Salt[:])^uint64(f.state.Written()))
	if cfg.LargeFlushBytes == 0 {
		cfg.LargeFlushBytes = defaultLargeFlushBytes
	}
	if cfg.BufferAfter == 0 {
		cfg.BufferAfter = defaultBufferAfter
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if ring := wal.NewRing(cfg.Salt, cfg.Bytes); ring != nil {
		f.wal = &writeAhead{cfg: cfg, ring: ring, writer: wal.NewWriter(f.state.FS(), f.state.Dir(), cfg.Salt)}
	}
}

// WALStats returns the current statistics, which are zero without a WAL.
func (f *Flushers) WALStats() WALStats {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wal == nil {
		return WALStats{}
	}
	stats, layout := f.wal.stats, f.wal.ring.Layout()
	stats.Bytes = int64(layout.Files) * int64(layout.FileBytes)
	return stats
}

// suitsWAL reports whether the gathered flush may go through the WAL. The metadata group must not
// depend on it, and a commit record would delay other groups.
func (w *Writer) suitsWAL() bool {
	a, u := w.flushers.wal, &w.wal
	return a != nil && !u.bypass && len(w.entries) > 0 && w.log.group != 0 &&
		w.size < a.cfg.LargeFlushBytes && u.bytes+w.size <= maxUnsyncedBytes && w.commits.due() == 0
}

// joinFrame queues the appended entries of the current flush for the next frame, and reports
// whether it did. The frameJob then owns the writer. before is the end of the log without the
// entries.
func (w *Writer) joinFrame(before seglog.RecoveryPoint, byFlusher bool) bool {
	f, a, u, end := w.flushers, w.flushers.wal, &w.wal, w.log.segments.End()
	if !w.suitsWAL() || end.Segment != before.Segment {
		return false
	}
	u.record = wal.Record{
		Group: w.log.group, Replica: w.log.cfg.Identity.Replica, End: end,
		Data: w.log.segments.Stored(u.record.Data[:0], w.entries),
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.syncDue || w.closing || f.closed {
		return false
	}
	if !a.demanded {
		a.demanded = true
		f.advanceWAL()
	}
	if a.room(w) == 0 {
		a.stats.Bypassed++
		return false
	}
	u.bytes, u.joined = u.bytes+w.size, min(u.joined+1, a.cfg.BufferAfter)
	a.logging = append(a.logging, w)
	w.pauseMeasurement()
	w.unblockFrame()
	if byFlusher || !u.expected.Load() { // otherwise EndExpect follows
		f.queueFrame(byFlusher)
	}
	return true
}

// room returns the most bytes that a frame with w's record may have, or 0 if there can be none.
func (a *writeAhead) room(w *Writer) int64 {
	if a.failed || a.ring.Layout().Start < a.resumeAt {
		return 0
	}
	return a.ring.Room(wal.FrameBytes(w.wal.record.Size()))
}

// frameJob writes one frame with the waiting records and completes their flushes. The
// records that arrive meanwhile share the next frame.
type frameJob struct{}

func (frameJob) execute(f *Flushers) {
	a := f.wal
	f.mu.Lock()
	slot := f.assembleFrame()
	f.mu.Unlock()
	var err error
	if len(a.batch) > 0 {
		f.meter.framingSince.Store(f.meter.now.Load())
		err = a.writer.Write(slot, a.records)
		f.meter.framingSince.Store(0)
	}
	if err != nil {
		f.abandonFrame(slot, err)
	}
	for _, w := range a.batch {
		w.respond()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, w := range a.batch {
		f.flushed(w)
	}
	a.stats.Records += int64(len(a.batch))
	clear(a.batch)
	clear(a.records)
	a.batch, a.records, a.writing = a.batch[:0], a.records[:0], false
	f.queueFrame(true)
	f.advanceWAL()
}

// assembleFrame moves as many waiting writers as fit to the batch, and returns its slot. Without
// space they all sync their segments, so nothing waits for the WAL. The caller must hold f.mu.
func (f *Flushers) assembleFrame() wal.Slot {
	a := f.wal
	room, size := a.room(a.logging[0]), int64(0)
	if room == 0 {
		a.stats.Bypassed += int64(len(a.logging))
		f.bypassWAL(a.logging)
		a.logging = nil
		return wal.Slot{}
	}
	for _, w := range a.logging {
		if wal.FrameBytes(size+w.wal.record.Size()) > room {
			break
		}
		size += w.wal.record.Size()
		a.batch, a.records = append(a.batch, w), append(a.records, &w.wal.record)
	}
	a.logging = slices.Delete(a.logging, 0, len(a.batch))
	slot := a.ring.Take(wal.FrameBytes(size))
	a.stats.Frames++
	f.scheduleIdleJob()
	a.credit += wal.FrameBytes(size)
	for _, w := range a.batch {
		w.resumeMeasurement()
		u := &w.wal
		u.last = slot.Sequence
		if u.element == nil {
			u.element, u.first = a.unsynced.PushBack(w), slot.Sequence
		}
	}
	return slot
}

// bypassWAL makes writers finish their flushes with a segment sync. The caller must hold f.mu.
func (f *Flushers) bypassWAL(writers []*Writer) {
	for _, w := range writers {
		w.wal.bypass = true
		f.waiting = append(f.waiting, w)
	}
	f.work.Broadcast()
}

// abandonFrame handles a failed write of the batch, and empties it. A copy-on-write file system can
// run out of space in a prepared file: the WAL then pauses until a checkpoint has passed the frame.
// Any other error is fatal.
func (f *Flushers) abandonFrame(slot wal.Slot, err error) {
	a, full := f.wal, vfs.IsDiskFull(err)
	writers := slices.Clone(a.batch)
	clear(a.batch)
	a.batch = a.batch[:0]
	f.mu.Lock()
	if full {
		a.resumeAt, a.paused = slot.Sequence+1, true
		f.bypassWAL(writers)
	} else {
		a.failed = true
	}
	f.mu.Unlock()
	if full {
		a.warn(err)
		return
	}
	for _, w := range writers {
		f.finishFlush(w, fmt.Errorf("%w: %w", vfs.ErrSync, err))
	}
}

func (a *writeAhead) warn(err error) {
	if a.cfg.Warn != nil {
		a.cfg.Warn(err)
	}
}

// A request's batches reach their Raft groups together, but join the WAL one by one. If the first
// started a frame, the request would wait for two syncs. So a frame waits for the groups that are
// known to be about to append, but never for requests that have yet to arrive.

const (
	// A frame starts anyway with this many records, or after this long: a loop or a write may be
	// slow or hung.
	gatherRecords = 64
	gatherTimeout = time.Millisecond
)

// Expect announces that the group's loop has work that probably ends in a Submit. The loop must
// call EndExpect after its next turn. Expect is safe for concurrent use, and takes no lock.
func (w *Writer) Expect() {
	if f := w.flushers; f.wal != nil && !f.stepped && !w.wal.expected.Swap(true) {
		f.wal.expected.Add(1)
	}
}

// EndExpect reports that the group's loop has submitted all that it announced, so that the next WAL
// frame no longer waits for the loop. It does nothing without an earlier Expect.
func (w *Writer) EndExpect() {
	if f := w.flushers; w.wal.expected.Swap(false) {
		f.wal.expected.Add(-1)
		f.mu.Lock()
		defer f.mu.Unlock()
		f.queueFrame(false)
	}
}

// expectFlush lets the next frame wait for w, which is being queued, if its flush is likely to
// join. The caller must hold f.mu.
func (f *Flushers) expectFlush(w *Writer) {
	u := &w.wal
	if f.wal == nil || f.stepped || u.awaited || u.bypass || u.syncDue || w.log.group == 0 {
		return
	}
	size := entryBytes(w.flushing) + entryBytes(w.pending)
	u.awaited = size > 0 && size < f.wal.cfg.LargeFlushBytes
	if u.awaited {
		f.wal.expected.Add(1)
	}
}

func entryBytes(messages []*pb.Message) (size int64) {
	for _, m := range messages {
		for _, e := range m.GetEntries() {
			size += int64(len(e.GetData()))
		}
	}
	return size
}

// unblockFrame stops the next WAL frame from waiting for this writer. The caller must hold
// flushers.mu, and then call queueFrame.
func (w *Writer) unblockFrame() {
	if w.wal.awaited {
		w.wal.awaited = false
		w.flushers.wal.expected.Add(-1)
	}
}

// skipFrame reports that this flush will not join the next WAL frame, which may then start.
func (w *Writer) skipFrame() {
	if f := w.flushers; w.wal.awaited {
		f.mu.Lock()
		defer f.mu.Unlock()
		w.unblockFrame()
		f.queueFrame(false)
	}
}

// queueFrame queues a frameJob, unless there is one or more records are expected. The job goes
// behind the waiting writers, which can then join it. If the caller is a flusher, no other is
// woken. The caller must hold f.mu.
func (f *Flushers) queueFrame(byFlusher bool) {
	switch a := f.wal; {
	case a.writing || len(a.logging) == 0:
	case a.expected.Load() <= 0 || len(a.logging) >= gatherRecords || f.closed:
		f.startFrame(byFlusher)
	case !a.gathering:
		a.gathering = true
		time.AfterFunc(gatherTimeout, f.endGathering) //nolint:forbidigo // stepped flushers expect nothing
	}
}

func (f *Flushers) startFrame(byFlusher bool) {
	f.wal.writing = true
	f.waiting = append(f.waiting, frameJob{})
	if !byFlusher {
		f.work.Signal()
	}
}

// endGathering may come early for the present frame, since one timer serves several.
func (f *Flushers) endGathering() {
	f.mu.Lock()
	defer f.mu.Unlock()
	a := f.wal
	a.gathering = false
	if !a.writing && len(a.logging) > 0 {
		f.startFrame(false)
	}
}
