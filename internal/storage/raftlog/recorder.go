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
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// checkpointer writes the recovery points of all Raft groups flushed within the last
// checkpointInterval, and their changed doubts and commit indexes. No response waits for these, so
// one goroutine and one write per group and interval are enough.
type checkpointer struct {
	state *statefile.File
	fatal func(error)

	// taken before mu; held while a recovery point moves from pending to the state file
	writing iolock.Mutex

	mu      sync.Mutex
	pending map[seglog.GroupID]seglog.RecoveryPoint
	doubts  []statefile.DoubtChange // in order
	commits map[seglog.GroupID]seglog.Index

	withCommits atomic.Bool // see Flushers.RecordCommits

	nonEmpty chan struct{} // capacity 1; signals that something is scheduled
	quit     chan struct{}
	done     sync.WaitGroup
}

func (m *checkpointer) init(state *statefile.File, fatal func(error)) {
	m.state, m.fatal = state, fatal
	m.pending, m.commits = make(map[seglog.GroupID]seglog.RecoveryPoint), make(map[seglog.GroupID]seglog.Index)
	m.nonEmpty, m.quit = make(chan struct{}, 1), make(chan struct{})
}

// stop writes the scheduled recovery points and stops the goroutine.
func (m *checkpointer) stop() {
	close(m.quit)
	m.done.Wait()
}

// schedule raises the group's recovery point to end within checkpointInterval.
func (m *checkpointer) schedule(group seglog.GroupID, end seglog.RecoveryPoint) {
	m.mu.Lock()
	m.pending[group] = end
	m.mu.Unlock()
	m.wake()
}

func (m *checkpointer) run() {
	for round, stopped := 1, false; !stopped; round++ {
		select {
		case <-m.nonEmpty:
			select {
			case <-time.After(checkpointInterval): //nolint:forbidigo // only delays a write
			case <-m.quit:
				stopped = true
			}
		case <-m.quit:
			stopped = true
		}
		write := m.write
		if stopped || len(m.nonEmpty) == 0 || round%int(proofSyncInterval/checkpointInterval) == 0 {
			write = m.writeAndSync
		}
		if err := write(); err != nil {
			m.fatal(err)
			return
		}
	}
}

// writeAndSync makes what is scheduled durable. After a power loss, the recovery points tell
// corruption from a torn tail.
func (m *checkpointer) writeAndSync() error {
	if err := m.write(); err != nil {
		return err
	}
	_, err := m.state.SyncAll()
	m.state.PersistSyncMark()
	return err
}

// write writes what is scheduled. On a full disk the recovery points wait for the next
// interval, since an older one is still valid.
func (m *checkpointer) write() error {
	if err := m.writeRecords(); err != nil {
		return err
	}
	m.mu.Lock()
	groups := slices.Sorted(maps.Keys(m.pending))
	m.mu.Unlock()
	for _, group := range groups {
		err := m.writeOne(group)
		if errors.Is(err, vfs.ErrDiskFull) {
			m.wake()
			return nil
		}
		if err != nil {
			return fmt.Errorf("write recovery point of group %d: %w", group, err)
		}
	}
	return nil
}

func (m *checkpointer) writeRecords() error {
	m.writing.Lock()
	defer m.writing.Unlock()
	m.mu.Lock()
	doubts, commits := m.doubts, m.commits
	m.doubts, m.commits = nil, make(map[seglog.GroupID]seglog.Index)
	m.mu.Unlock()
	if len(doubts)+len(commits) == 0 {
		return nil
	}
	return m.state.SetDoubtsAndCommits(doubts, commits)
}

func (m *checkpointer) writeOne(group seglog.GroupID) error {
	m.writing.Lock()
	defer m.writing.Unlock()
	m.mu.Lock()
	end, waits := m.pending[group]
	delete(m.pending, group)
	m.mu.Unlock()
	if !waits {
		return nil
	}
	_, err := m.state.SetRecoveryPoint(group, end)
	if errors.Is(err, vfs.ErrDiskFull) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if _, newer := m.pending[group]; !newer {
			m.pending[group] = end
		}
	}
	return err
}

// cancel drops the group's scheduled recovery point and waits for a write in flight, because the
// entries that it names are about to be removed. The caller must be the only one that calls
// schedule for the group.
func (m *checkpointer) cancel(group seglog.GroupID) {
	m.writing.Lock()
	defer m.writing.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pending, group)
}

// finish writes the group's scheduled recovery point now or never. Later it could be taken for that
// of the group's next replica on this node, whose log would then seem to have lost entries. It also
// writes the doubts and commit indexes, for a log that is opened again.
func (m *checkpointer) finish(group seglog.GroupID) {
	if err := m.writeRecords(); err != nil {
		m.fatal(err)
	}
	if err := m.writeOne(group); err != nil && !errors.Is(err, vfs.ErrDiskFull) {
		m.fatal(fmt.Errorf("write recovery point of group %d: %w", group, err))
	}
	m.cancel(group)
}

func (m *checkpointer) wake() {
	select {
	case m.nonEmpty <- struct{}{}:
	default:
	}
}

// SetDoubt records the replica's doubt within about a second, or when the Writer closes. It does not
// block.
func (w *Writer) SetDoubt(d statefile.Doubt) {
	m := &w.flushers.checkpointer
	m.mu.Lock()
	m.doubts = append(m.doubts, statefile.DoubtChange{Replica: w.log.cfg.replica(), Doubt: d})
	m.mu.Unlock()
	m.wake()
}

// RecordCommits makes Writer.SetCommit take effect, which needs cluster version 2.
func (f *Flushers) RecordCommits() { f.checkpointer.withCommits.Store(true) }

// SetCommit records within about a second, or when the Writer closes, that the log is committed up to
// an applied index. It does not block. Before Flushers.RecordCommits it only returns false.
func (w *Writer) SetCommit(applied seglog.Index) bool {
	m := &w.flushers.checkpointer
	if !m.withCommits.Load() {
		return false
	}
	m.mu.Lock()
	m.commits[w.log.group] = applied
	m.mu.Unlock()
	m.wake()
	return true
}
