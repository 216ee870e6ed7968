package raftlog

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// checkpointer writes the recovery points of all Raft groups flushed within the last
// checkpointInterval. A recovery point is a lower bound and needs no sync, so one goroutine and one
// write per group and interval are enough.
type checkpointer struct {
	state *StateFile
	fatal func(error)

	// taken before mu; held while a recovery point moves from pending to the state file
	writing iolock.Mutex

	mu      sync.Mutex
	pending map[seglog.GroupID]seglog.RecoveryPoint

	nonEmpty chan struct{} // capacity 1; signals that pending is not empty
	quit     chan struct{}
	done     sync.WaitGroup
}

func (m *checkpointer) init(state *StateFile, fatal func(error)) {
	m.state, m.fatal = state, fatal
	m.pending = make(map[seglog.GroupID]seglog.RecoveryPoint)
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
	for stopped := false; !stopped; {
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
		if err := m.write(); err != nil {
			m.fatal(err)
			return
		}
	}
}

// write writes the scheduled recovery points. On a full disk they wait for the next interval, since
// an older one is still valid.
func (m *checkpointer) write() error {
	m.mu.Lock()
	groups := slices.Sorted(maps.Keys(m.pending))
	m.mu.Unlock()
	for _, group := range groups {
		err := m.writeOne(group)
		if errors.Is(err, ErrDiskFull) {
			m.wake()
			return nil
		}
		if err != nil {
			return fmt.Errorf("write recovery point of group %d: %w", group, err)
		}
	}
	return nil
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
	if errors.Is(err, ErrDiskFull) {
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
// of the group's next replica on this node, whose log would then seem to have lost entries.
func (m *checkpointer) finish(group seglog.GroupID) {
	if err := m.writeOne(group); err != nil && !errors.Is(err, ErrDiskFull) {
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
