package raftlog

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// recorder writes the recovery points of all Raft groups flushed within the last
// recorderInterval, and their changed doubts and commit indexes. No response waits for these, so
// one goroutine and one write per group and interval are enough.
type recorder struct {
	state *statefile.File
	fatal func(error)

	// taken before mu; held while a recovery point moves from pending to the state file
	writing iolock.Mutex

	mu      sync.Mutex
	pending map[raftid.Group]seglog.RecoveryPoint
	doubts  []statefile.DoubtChange // in order
	commits map[raftid.Group]raftid.Index

	withCommits atomic.Bool // see Flushers.RecordCommits

	nonEmpty chan struct{} // capacity 1; signals that something is scheduled
	quit     chan struct{}
	done     sync.WaitGroup
}

func (r *recorder) init(state *statefile.File, fatal func(error)) {
	r.state = state
	r.fatal = fatal
	r.pending = make(map[raftid.Group]seglog.RecoveryPoint)
	r.commits = make(map[raftid.Group]raftid.Index)
	r.nonEmpty = make(chan struct{}, 1)
	r.quit = make(chan struct{})
}

// stop writes the scheduled recovery points and stops the goroutine.
func (r *recorder) stop() {
	close(r.quit)
	r.done.Wait()
}

// schedule raises the group's recovery point to end within recorderInterval.
func (r *recorder) schedule(group raftid.Group, end seglog.RecoveryPoint) {
	r.mu.Lock()
	r.pending[group] = end
	r.mu.Unlock()
	r.wake()
}

func (r *recorder) run() {
	for round, stopped := 1, false; !stopped; round++ {
		// The first change starts an interval, and all changes within it share one round.
		select {
		case <-r.nonEmpty:
			select {
			case <-time.After(recorderInterval): //nolint:forbidigo // only delays a write
			case <-r.quit:
				stopped = true
			}
		case <-r.quit:
			stopped = true
		}

		// Frequent syncs would delay the flushes. So a round syncs only if the writes have paused,
		// or once in each proofSyncInterval.
		write := r.write
		if stopped || len(r.nonEmpty) == 0 || round%int(proofSyncInterval/recorderInterval) == 0 {
			write = r.writeAndSync
		}
		if err := write(); err != nil {
			r.fatal(err)
			return
		}
	}
}

// writeAndSync makes what is scheduled durable. After a power loss, the recovery points tell
// corruption from a torn tail.
func (r *recorder) writeAndSync() error {
	if err := r.write(); err != nil {
		return err
	}
	_, err := r.state.SyncAll()
	r.state.PersistSyncMark()
	return err
}

// write writes what is scheduled. On a full disk the recovery points wait for the next
// interval, since an older one is still valid.
func (r *recorder) write() error {
	if err := r.writeRecords(); err != nil {
		return err
	}

	r.mu.Lock()
	groups := slices.Sorted(maps.Keys(r.pending))
	r.mu.Unlock()

	for _, group := range groups {
		err := r.writeOne(group)
		if errors.Is(err, vfs.ErrDiskFull) {
			r.wake()
			return nil
		}
		if err != nil {
			return fmt.Errorf("write recovery point of group %d: %w", group, err)
		}
	}
	return nil
}

func (r *recorder) writeRecords() error {
	r.writing.Lock()
	defer r.writing.Unlock()

	r.mu.Lock()
	doubts := r.doubts
	commits := r.commits
	r.doubts = nil
	r.commits = make(map[raftid.Group]raftid.Index)
	r.mu.Unlock()

	if len(doubts)+len(commits) == 0 {
		return nil
	}
	return r.state.SetDoubtsAndCommits(doubts, commits)
}

func (r *recorder) writeOne(group raftid.Group) error {
	r.writing.Lock()
	defer r.writing.Unlock()

	r.mu.Lock()
	end, waits := r.pending[group]
	delete(r.pending, group)
	r.mu.Unlock()
	if !waits {
		return nil
	}

	_, err := r.state.SetRecoveryPoint(group, end)
	if errors.Is(err, vfs.ErrDiskFull) {
		// The next round tries again.
		r.mu.Lock()
		defer r.mu.Unlock()
		if _, newer := r.pending[group]; !newer {
			r.pending[group] = end
		}
	}
	return err
}

// cancel drops the group's scheduled recovery point and waits for a write in flight, because the
// entries that it names are about to be removed. The caller must be the only one that calls
// schedule for the group.
func (r *recorder) cancel(group raftid.Group) {
	r.writing.Lock()
	defer r.writing.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, group)
}

// finish writes the group's scheduled recovery point now or never. Later it could be taken for that
// of the group's next replica on this node, whose log would then seem to have lost entries. It also
// writes the doubts and commit indexes, for a log that is opened again.
func (r *recorder) finish(group raftid.Group) {
	if err := r.writeRecords(); err != nil {
		r.fatal(err)
	}
	if err := r.writeOne(group); err != nil && !errors.Is(err, vfs.ErrDiskFull) {
		r.fatal(fmt.Errorf("write recovery point of group %d: %w", group, err))
	}
	r.cancel(group)
}

func (r *recorder) wake() {
	select {
	case r.nonEmpty <- struct{}{}:
	default:
	}
}

// SetDoubt records the replica's doubt within about a second, or when the Writer closes. It does
// not block.
func (w *Writer) SetDoubt(d statefile.Doubt) {
	r := &w.flushers.recorder
	r.mu.Lock()
	r.doubts = append(r.doubts, statefile.DoubtChange{Replica: w.log.cfg.replica(), Doubt: d})
	r.mu.Unlock()
	r.wake()
}

// RecordCommits makes Writer.SetCommit take effect, which needs cluster version 2.
func (f *Flushers) RecordCommits() { f.recorder.withCommits.Store(true) }

// SetCommit records within about a second, or when the Writer closes, that the log is committed up
// to an applied index. It does not block. Before Flushers.RecordCommits it only returns false.
func (w *Writer) SetCommit(applied raftid.Index) bool {
	r := &w.flushers.recorder
	if !r.withCommits.Load() {
		return false
	}

	r.mu.Lock()
	r.commits[w.log.group] = applied
	r.mu.Unlock()
	r.wake()
	return true
}
