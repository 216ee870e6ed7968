package raftgroup

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// maxPendingSnapshots and maxPendingSnapshotBytes limit a replica's unwritten snapshots. The
	// newest is kept whatever its size, because it shortens the next restart most.
	maxPendingSnapshots     = 16
	maxPendingSnapshotBytes = 32 << 20
	// maxDropBytes is about the most that one job deletes. Freeing a GiB can take seconds, in which
	// the job holds a worker, and the log can be neither truncated nor closed.
	maxDropBytes = 1 << 30
)

// pendingSnapshots queues the snapshots that were taken at segment boundaries and are not written
// yet. The loop owns it.
//
// If segments roll faster than snapshots are written, or the disk is full, the oldest snapshot is
// dropped. The segment that ends there can then be deleted only together with the next one.
type pendingSnapshots struct {
	// template has the fields that all snapshots of the Raft group share, and the applied
	// membership.
	template snapshot.Snapshot
	queue    []pendingSnapshot // ascending by index
	bytes    int
}

type pendingSnapshot struct {
	index   raftid.Index
	term    batch.Term
	members snapshot.Members
	state   Snapshot
}

func newPendingSnapshots(template snapshot.Snapshot) *pendingSnapshots {
	return &pendingSnapshots{template: template.WithoutState()}
}

// reset empties the queue after an installed snapshot has replaced the log.
func (s *pendingSnapshots) reset(template snapshot.Snapshot) {
	*s = *newPendingSnapshots(template)
}

func (s *pendingSnapshots) add(index raftid.Index, term batch.Term, st Snapshot) {
	s.queue = append(s.queue, pendingSnapshot{index: index, term: term, members: s.template.Members, state: st})
	s.bytes += st.Size
	for len(s.queue) > 1 && (len(s.queue) > maxPendingSnapshots || s.bytes > maxPendingSnapshotBytes) {
		s.take()
	}
}

// newest returns the index of the newest snapshot, or 0.
func (s *pendingSnapshots) newest() raftid.Index {
	if len(s.queue) == 0 {
		return 0
	}
	return s.queue[len(s.queue)-1].index
}

// take removes and returns the oldest snapshot.
func (s *pendingSnapshots) take() pendingSnapshot {
	oldest := s.queue[0]
	s.queue[0] = pendingSnapshot{}
	s.queue = s.queue[1:]
	s.bytes -= oldest.state.Size
	return oldest
}

// requeue puts back a snapshot that could not be written, unless newer ones fill the queue.
func (s *pendingSnapshots) requeue(u pendingSnapshot) {
	if len(s.queue) < maxPendingSnapshots && s.bytes+u.state.Size <= maxPendingSnapshotBytes || len(s.queue) == 0 {
		s.queue = append([]pendingSnapshot{u}, s.queue...)
		s.bytes += u.state.Size
	}
}

// encode returns the snapshot for the Raft group of template. It is slow, so it runs outside the
// loop.
func (u pendingSnapshot) encode(template snapshot.Snapshot) snapshot.Snapshot {
	return snapshot.Snapshot{
		Cluster:    template.Cluster,
		Group:      template.Group,
		Index:      u.index,
		Term:       u.term,
		Members:    u.members,
		LogStart:   u.state.LogStart,
		NextOffset: u.state.NextOffset,
		Sections:   u.state.Sections,
		KeysNeeded: u.state.KeysNeeded,
		Body:       u.state.Body.AppendTo(make([]byte, 0, u.state.Size)),
	}
}

// snapshotWriter writes a replica's snapshots and deletes obsolete segments in background jobs, one
// at a time. Everything but the jobs runs on the loop goroutine.
type snapshotWriter struct {
	log     *raftlog.Log
	pending *pendingSnapshots
	host    Host
	logger  *slog.Logger
	post    func(task) bool
	// flush forces a log write. After a failed directory fsync the next write ends the process, and
	// that must happen at once, not when the next batch arrives.
	flush func()
	// flushers learn of a job that ran out of space, so that the node releases its reserve.
	flushers  *raftlog.Flushers
	dropBytes int64 // maxDropBytes, except in tests

	// troubled is set from a failed job until retry. Any goroutine may read it.
	troubled atomic.Bool

	busy bool
	// failed is the newest pending index at the last failed write. No write is attempted until
	// there is a newer snapshot or retry is called.
	failed raftid.Index
	// sweep is set when segments may be deletable. undeletedBefore, if not 0, is the segment before
	// which files could not be deleted; the log no longer tracks those files.
	sweep           bool
	undeletedBefore raftid.Index
	// untrimmed is the start to which the prefix could not be trimmed, until retry.
	untrimmed batch.Offset
	// The arguments of reclaim. shedBefore is 0 once its job has started.
	leaderStart batch.Offset
	shedBefore  raftid.Index
}

func newSnapshotWriter(cfg Config, s *pendingSnapshots, post func(task) bool, flush func()) *snapshotWriter {
	return &snapshotWriter{
		log:       cfg.Log,
		pending:   s,
		host:      cfg.Host,
		logger:    cfg.Logger,
		post:      post,
		flush:     flush,
		flushers:  cfg.Flushers,
		dropBytes: maxDropBytes,
		sweep:     true,
	}
}

// startNext starts the next job unless one is running. A segment is obsolete if it is below the
// index needed, and below the log start offset start or the clean point.
func (k *snapshotWriter) startNext(start batch.Offset, needed raftid.Index) {
	if k.busy {
		return
	}
	if k.shedBefore > 0 {
		k.shed()
		return
	}

	// Snapshots come before the sweep, which can delete segments only up to a durable one.
	if k.pending.newest() > k.failed {
		k.write(k.pending.take())
		return
	}
	if !k.sweep {
		return
	}
	k.sweep = false

	m := k.log.Prefix().Manifest()
	if to := max(start, min(k.leaderStart, m.CleanPoint)); len(m.Files) > 0 && to > m.Start && to > k.untrimmed {
		k.trim(to)
		return
	}

	first, ok := k.log.DropBoundary(max(start, m.CleanPoint), needed)
	if !ok {
		first = k.undeletedBefore
	}

	// A follower with a full disk may delete up to its leader's log start offset.
	if k.leaderStart > start {
		if further, ok := k.log.DropBoundary(k.leaderStart, needed); ok && further > first {
			k.drop(further, k.log.Reclaim, false)
			return
		}
	}
	if first > 0 {
		part := k.limitDrop(first)
		k.drop(part, k.log.DropBefore, part < first)
	}
}

// limitDrop returns the segment before which the next job deletes, on the way to the one at first.
func (k *snapshotWriter) limitDrop(first raftid.Index) raftid.Index {
	var bytes int64
	for _, s := range k.log.Segments().Segments() {
		if bytes >= k.dropBytes && s.First < first && k.log.HasSnapshot(s.First) {
			return s.First
		}
		bytes += s.Bytes
	}
	return first
}

// reclaim has the segments below start deleted, a committed log start offset that this replica may
// not have applied. The segments before entry shedBefore lose their indexes first.
func (k *snapshotWriter) reclaim(start batch.Offset, shedBefore raftid.Index) {
	k.leaderStart, k.shedBefore = max(k.leaderStart, start), shedBefore
	k.retry()
}

func (k *snapshotWriter) shed() {
	before := k.shedBefore
	k.shedBefore = 0
	k.run(func() error { return k.log.ShedIndexes(before) }, func(err error) {
		if err != nil {
			k.logger.Warn("failed to free the indexes of obsolete segments", "error", err)
		}
	})
}

// retry enables another attempt at failed writes and deletions.
func (k *snapshotWriter) retry() {
	k.failed, k.untrimmed, k.sweep = 0, 0, true
	k.troubled.Store(false)
}

// SnapshotsFailed reports whether RetrySnapshots has anything to retry.
func (l *Loop[S]) SnapshotsFailed() bool { return l.snapshots.troubled.Load() }

func (k *snapshotWriter) write(u pendingSnapshot) {
	template := k.pending.template // a snapshot install may change it while the job runs
	k.run(func() error {
		if u.state.Prepare != nil {
			if err := u.state.Prepare(); err != nil {
				return k.log.PrefixError(err)
			}
		}
		return k.log.AddSnapshot(u.encode(template))
	}, func(err error) {
		if raftlog.IsCorruption(err) {
			k.host.ReportCorruption(err)
		}

		// A snapshot of a replaced log may never succeed, and would block the newer ones.
		if err != nil && !errors.Is(err, prefix.ErrSuperseded) && u.index >= k.pending.template.Index {
			k.logger.Warn("failed to write snapshot; will retry", "index", u.index, "error", err)
			k.pending.requeue(u)
			k.failed = k.pending.newest()
			return
		}
		k.sweep = true
	})
}

// trim removes the prefix files below start. The sweep goes on after a failure too, because
// deleting segments may free the space that the new manifest needs.
func (k *snapshotWriter) trim(start batch.Offset) {
	k.run(func() error { return k.log.TrimPrefix(start) }, func(err error) {
		k.sweep = true
		if k.log.Prefix().Manifest().Start < start {
			k.untrimmed = start
			k.troubled.Store(true)
		}
		if err != nil {
			k.logger.Warn("failed to delete prefix files below the log start offset; will retry", "error", err)
		}
	})
}

// reportFailure passes on the error of a background job that is not one of this writer.
func (k *snapshotWriter) reportFailure(err error) {
	if raftlog.IsCorruption(err) {
		k.host.ReportCorruption(err)
	}
	if errors.Is(err, vfs.ErrDiskFull) {
		k.flushers.ReportFull(err)
	}
	if errors.Is(err, vfs.ErrSync) {
		k.flush()
	}
}

// drop deletes the segments before first in a job. With more, the sweep goes on after a success.
func (k *snapshotWriter) drop(first raftid.Index, drop func(raftid.Index) error, more bool) {
	k.run(func() error { return drop(first) }, func(err error) {
		k.undeletedBefore = 0
		k.sweep = k.sweep || more && err == nil
		if err != nil {
			// Segments that a failed Reclaim has left in the log must not go to DropBefore.
			k.undeletedBefore = min(first, k.log.Segments().FirstIndex())
			k.logger.Warn("failed to delete segments below the log start offset; will retry",
				"before", first, "error", err)
		}
	})
}

// run runs job in the background and then ended on the loop goroutine. A job that starts after the
// log is closed does nothing, and the log's Close waits for a running job.
func (k *snapshotWriter) run(job func() error, ended func(error)) {
	k.busy = true
	k.host.Background(func() {
		err := job()
		if errors.Is(err, vfs.ErrDiskFull) {
			k.flushers.ReportFull(err)
		}

		k.post(func(time.Time) {
			k.busy = false
			if err != nil {
				k.troubled.Store(true)
			}
			ended(err)
			if errors.Is(err, vfs.ErrSync) {
				k.flush()
			}
		})
	})
}

// incomingSnapshot is a snapshot that the log writer is installing in place of the log.
type incomingSnapshot struct {
	snapshot snapshot.Snapshot
	parsed   any
	// following holds the entries staged in the meantime. The log takes them after the install.
	following [][]*pb.Entry
}

// beginInstall records a snapshot that is handed to the log writer. To their waiters, all unapplied
// entries count as truncated.
func (c *Core) beginInstall(s *pb.Snapshot) {
	b, err := c.decodeSnapshot(s)
	invariant.Check(err == nil, "validated snapshot is invalid: %v", err)
	parsed, err := c.sm.ParseSnapshot(b)
	invariant.Check(err == nil, "validated snapshot is invalid: %v", err)
	invariant.Check(b.Index > c.applied, "snapshot at index %d is not after applied index %d", b.Index, c.applied)

	c.sm.Truncate(0)
	c.incoming = &incomingSnapshot{snapshot: b, parsed: parsed}
	c.lastIndex = b.Index
	c.stagedLast = b.Index
}

// finishInstall restores the state machine once the writer has replaced the log with s. It ignores
// a snapshot that a newer one has superseded.
func (c *Core) finishInstall(now time.Time, s *pb.Snapshot) {
	incoming := c.incoming
	if incoming == nil || incoming.snapshot.Index != raftid.Index(s.GetMetadata().GetIndex()) {
		return
	}
	c.incoming = nil

	b := incoming.snapshot
	c.log.Restored(b)
	c.log.ReleaseSnapshotBody()
	for _, entries := range incoming.following {
		c.log.Staged(entries)
	}

	c.applied = b.Index
	c.appliedTerm = b.Term
	c.setMembers(b.Members, b.Index)

	// The segments and the unwritten snapshots of the replaced log no longer matter.
	for len(c.boundaries) > 0 && c.boundaries[0] <= b.Index+1 {
		c.boundaries = c.boundaries[1:]
	}
	c.pendingSnapshots.reset(b)
	c.rolling = 0
	c.sweepRequested = true

	c.sm.Restore(now, b, incoming.parsed)
}
