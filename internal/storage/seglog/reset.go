package seglog

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Reset empties the log and restarts it at index first and offset firstOffset after term previous,
// like Create. Only the appender may call it. Readers keep the Log: it is empty as soon as Reset
// starts, and reads of removed data fail with ErrOutOfRange.
//
// Segments are removed newest first, and the new one is durable on return. A crash in between
// leaves no valid log, so the caller must record that a reset has started and recover with Erase
// and Create. After an error other than vfs.ErrSync, repeat the call with the same arguments before
// any other write. Once Reset is called, earlier recovery points must not be passed to Open.
func (l *Log) Reset(first raftid.Index, previous batch.Term, firstOffset batch.Offset) error {
	invariant.Check(first > 0 && firstOffset >= 0 && previous <= math.MaxInt32,
		"reset log %s to invalid index %d, term %d, offset %d", l.cfg.Dir, first, previous, firstOffset)
	l.removal.Lock()
	defer l.removal.Unlock()
	if err := l.reset(logPosition{index: first, offset: firstOffset, term: previous}); err != nil {
		return fmt.Errorf("reset log %s to entry %d: %w", l.cfg.Dir, first, l.failSync(err))
	}
	return nil
}

func (l *Log) reset(at logPosition) error {
	a := &l.appender
	if err := l.failure(); err != nil {
		return err
	}
	if a.fresh == nil {
		if err := l.detachAll(newSegment(l.cfg.Dir, at)); err != nil {
			return err
		}
	}
	invariant.Check(a.fresh.next() == at, "reset of log %s resumed at a different position", l.cfg.Dir)
	for n := len(a.removed); n > 0; n = len(a.removed) {
		if err := removeSegment(l.cfg, a.removed[n-1]); err != nil {
			return err
		}
		a.removed = a.removed[:n-1]
	}
	if err := a.fresh.create(l.cfg); err != nil {
		return err
	}
	a.fresh = nil
	return nil
}

// detachAll replaces all segments with fresh, whose files do not exist yet. It has no entries, so
// no reader needs them.
func (l *Log) detachAll(fresh *segment) error {
	a := &l.appender
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return fs.ErrClosed
	}
	removed := l.segments
	l.segments = nil // fresh may have the name of a corrupt segment
	l.dropRemovedMarks()
	l.segments = []*segment{fresh}
	l.mu.Unlock()
	if a.next != nil {
		removed = append(slices.Clone(removed), a.next)
	}
	var err error
	a.removed = a.removed[:0]
	for _, s := range l.dropped { // already closed
		a.removed = append(a.removed, s.first)
	}
	for _, s := range removed {
		err = errors.Join(err, s.close())
		a.removed = append(a.removed, s.first)
	}
	l.dropped, a.next, a.dirtyTail, a.rollPutOff, a.fresh = nil, nil, false, false, fresh
	return err
}

// Erase removes all segments of a log that is not open, newest first, each durably before the next.
// After an error or crash the call may be repeated.
func Erase(cfg Config) error {
	if err := erase(cfg); err != nil {
		return fmt.Errorf("erase log %s: %w", cfg.Dir, err)
	}
	return nil
}

func erase(cfg Config) error {
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	for _, name := range slices.Backward(names) {
		// names have equal length, so they are sorted by index
		if first, ok := parseName(name, logSuffix); ok {
			if err := removeSegment(cfg, first); err != nil {
				return err
			}
		}
	}
	return removeStrayIndexes(cfg, names)
}
