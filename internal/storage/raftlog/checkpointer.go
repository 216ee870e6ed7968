package raftlog

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// marker writes the durable marks of all groups that were flushed within the last markInterval. A mark is a lower
// bound and needs no sync, so one goroutine and one write a group and interval are enough.
type checkpointer struct {
	state *StateFile
	fatal func(error)

	writing sync.Mutex // taken before mu: held while a mark is on its way from ends to the state file

	mu      sync.Mutex
	pending map[seglog.GroupID]seglog.RecoveryPoint

	nonEmpty chan struct{} // capacity 1: ends is not empty any more
	quit     chan struct{}
	done     sync.WaitGroup
}

func (m *checkpointer) init(state *StateFile, fatal func(error)) {
	m.state, m.fatal = state, fatal
	m.pending = make(map[seglog.GroupID]seglog.RecoveryPoint)
	m.nonEmpty, m.quit = make(chan struct{}, 1), make(chan struct{})
}

// stop writes the outstanding marks and ends the goroutine.
func (m *checkpointer) stop() {
	close(m.quit)
	m.done.Wait()
}

// later has the mark of group raised to end within markInterval.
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
			case <-time.After(checkpointInterval):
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

// write writes the marks that wait. Those that find no room wait for the next interval: an older mark is still true.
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
			return fmt.Errorf("write durable mark of group %d: %w", group, err)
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

// forget drops the mark of a group that waits, and returns when none is on its way to the state file: what it names is about
// to be removed. Whoever removes it is the only one who calls later for the group.
func (m *checkpointer) cancel(group seglog.GroupID) {
	m.writing.Lock()
	defer m.writing.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.pending, group)
}

func (m *checkpointer) wake() {
	select {
	case m.nonEmpty <- struct{}{}:
	default:
	}
}
