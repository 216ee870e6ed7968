package raftgroup

import (
	"errors"
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// stockMax and stockBytesMax bound the snapshots of one replica that are not on disk yet. The newest is kept
	// whatever its size: it is the one that shortens the next restart most.
	maxPendingSnapshots     = 16
	maxPendingSnapshotBytes = 32 << 20
)

// stock holds the states that were taken at the beginnings of segments and are not written yet. It belongs to the loop.
// When it overflows, because segments are begun faster than their base snapshots are written or because the disk is full,
// the oldest leaves it: its segment goes without, and can only be removed together with the one before it.
type pendingSnapshots struct {
	template raftlog.Snapshot  // what all base snapshots of the group have in common
	queue    []pendingSnapshot // ascending
	bytes    int
}

type pendingSnapshot struct {
	index seglog.Index
	term  batch.Term
	state Snapshot
}

func newPendingSnapshots(frame raftlog.Snapshot) *pendingSnapshots {
	frame.Body = nil
	return &pendingSnapshots{template: frame}
}

// restart drops all: the log was replaced by a base snapshot.
func (s *pendingSnapshots) reset(frame raftlog.Snapshot) {
	*s = *newPendingSnapshots(frame)
}

func (s *pendingSnapshots) add(index seglog.Index, term batch.Term, st Snapshot) {
	s.queue = append(s.queue, pendingSnapshot{index: index, term: term, state: st})
	s.bytes += st.Size
	for len(s.queue) > 1 && (len(s.queue) > maxPendingSnapshots || s.bytes > maxPendingSnapshotBytes) {
		s.take()
	}
}

// newest is the index of the newest, 0 when there is none.
func (s *pendingSnapshots) newest() seglog.Index {
	if len(s.queue) == 0 {
		return 0
	}
	return s.queue[len(s.queue)-1].index
}

// take removes the oldest.
func (s *pendingSnapshots) take() pendingSnapshot {
	oldest := s.queue[0]
	s.queue[0] = pendingSnapshot{}
	s.queue = s.queue[1:]
	s.bytes -= oldest.state.Size
	return oldest
}

// giveBack puts back what was taken and could not be written, unless the stock is full of newer ones.
func (s *pendingSnapshots) requeue(u pendingSnapshot) {
	if len(s.queue) < maxPendingSnapshots && s.bytes+u.state.Size <= maxPendingSnapshotBytes || len(s.queue) == 0 {
		s.queue = append([]pendingSnapshot{u}, s.queue...)
		s.bytes += u.state.Size
	}
}

// base is the snapshot as it goes to the disk; b has what all of the group have in common. Encoding takes its time: it is
// called outside of the loop.
func (u pendingSnapshot) encode(b raftlog.Snapshot) raftlog.Snapshot {
	b.Index, b.Term = u.index, u.term
	b.LogStart, b.NextOffset = u.state.LogStart, u.state.NextOffset
	b.Body = u.state.Body.AppendTo(make([]byte, 0, u.state.Size))
	return b
}

// keeper writes a replica's base snapshots and removes the segments that are not needed any more, outside of the loop, one
// thing at a time. All but the jobs belongs to the loop.
type snapshotWriter struct {
	log     *raftlog.Log
	pending *pendingSnapshots
	host    Host
	logger  *slog.Logger
	post    func(task) bool
	// flush has the writer write. After a failed sync of the directory nothing may be written any more, and whoever
	// tries next ends the process: that is to be now, not when the next batch comes.
	flush func()

	busy bool
	// failed is the newest in the stock when a base could not be written: none is tried before there is a newer one, or
	// retry says so.
	failed seglog.Index
	// sweep: there may be segments that can be removed. left is the segment before which files could not be removed: the
	// log does not know them any more. 0: none.
	sweep           bool
	undeletedBefore seglog.Index
}

func newSnapshotWriter(cfg Config, s *pendingSnapshots, post func(task) bool, flush func()) *snapshotWriter {
	return &snapshotWriter{log: cfg.Log, pending: s, host: cfg.Host, logger: cfg.Logger, post: post, flush: flush, sweep: true}
}

// work begins the next job, if there is one and none is under way. Nothing below offset start is needed, and no entry before
// needed.
func (k *snapshotWriter) startNext(start batch.Offset, needed seglog.Index) {
	if k.busy {
		return
	}
	if k.pending.newest() > k.failed {
		k.write(k.pending.take())
		return
	}
	if !k.sweep {
		return
	}
	k.sweep = false
	first, ok := dropBoundary(k.log, start, needed)
	if !ok {
		first = k.undeletedBefore
	}
	if first > 0 {
		k.drop(first)
	}
}

// retry has all be tried again that failed.
func (k *snapshotWriter) retry() { k.failed, k.sweep = 0, true }

func (k *snapshotWriter) write(u pendingSnapshot) {
	frame := k.pending.template // an install may change it while the job runs
	k.run(func() error { return k.log.AddSnapshot(u.encode(frame)) }, func(err error) {
		if err != nil {
			k.logger.Warn("base snapshot was not written; it is tried again later", "index", u.index, "error", err)
			k.pending.requeue(u)
			k.failed = k.pending.newest()
			return
		}
		k.sweep = true
	})
}

func (k *snapshotWriter) drop(first seglog.Index) {
	k.run(func() error { return k.log.DropBefore(first) }, func(err error) {
		if k.undeletedBefore = 0; err != nil {
			k.undeletedBefore = first
			k.logger.Warn("segments below the log start were not removed; it is tried again later", "before", first, "error", err)
		}
	})
}

// run has job run in the background, and ended in the loop afterwards. A job that comes to its turn when the log is closed
// does nothing, and one that is under way is waited for by the log's Close.
func (k *snapshotWriter) run(job func() error, ended func(error)) {
	k.busy = true
	k.host.Background(func() {
		err := job()
		k.post(func(time.Time) {
			k.busy = false
			ended(err)
			if errors.Is(err, seglog.ErrSync) {
				k.flush()
			}
		})
	})
}

// droppable returns the first index of the newest segment before which nothing is needed any more: all before it lies
// below start and before needed, and its base snapshot is durable.
func dropBoundary(log *raftlog.Log, start batch.Offset, needed seglog.Index) (seglog.Index, bool) {
	segments := log.Segments().Segments()
	for i := len(segments) - 1; i > 0; i-- {
		if s := segments[i]; s.FirstOffset <= start && s.First <= needed && log.HasSnapshot(s.First) {
			return s.First, true
		}
	}
	return 0, false
}
