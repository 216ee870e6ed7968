package seglog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// DropBefore removes all segments before the one that starts at first. They leave the log at once:
// FirstIndex becomes first, and reads of them fail with ErrOutOfRange. Their files are then removed
// durably, oldest first. A first below FirstIndex drops nothing new; any other index that starts no
// segment is ErrOutOfRange.
//
// After an error other than vfs.ErrSync, files may remain. The next call removes them; otherwise
// they rejoin the log when it is reopened.
func (l *Log) DropBefore(first raftid.Index) error {
	l.removal.Lock()
	defer l.removal.Unlock()
	err := l.detachBefore(first)
	for err == nil && len(l.dropped) > 0 {
		if err = l.failSync(l.dropped[0].remove(l.cfg)); err == nil {
			l.dropped = l.dropped[1:]
		}
	}
	if err != nil {
		return fmt.Errorf("drop entries before %d from log %s: %w", first, l.cfg.Dir, err)
	}
	return nil
}

// detachBefore removes the segments before index first from the list and closes them.
func (l *Log) detachBefore(first raftid.Index) error {
	l.mu.Lock()
	n := slices.IndexFunc(l.segments, func(s *segment) bool { return s.first >= first })
	var err error
	switch {
	case l.closed:
		err = fs.ErrClosed
	case l.failed != nil: // a later removal could become durable before one whose sync failed
		err = l.failed
	case n < 0 || n > 0 && l.segments[n].first != first:
		err = fmt.Errorf("no segment starts at that index: %w", ErrOutOfRange)
	}
	if err != nil {
		l.mu.Unlock()
		return err
	}
	return l.detachAndUnlock(n)
}

// detachAndUnlock replaces the first n segments, and closes them after it has unlocked l.mu.
func (l *Log) detachAndUnlock(n int, replacement ...*segment) (err error) {
	removed := l.segments[:n]
	l.segments = slices.Concat(replacement, l.segments[n:])
	l.dropRemovedMarks()
	l.mu.Unlock()
	for _, s := range removed {
		err = errors.Join(err, s.close())
	}
	l.dropped = append(l.dropped, removed...)
	return err
}

// removeSegment durably removes those files of a segment that exist. The index goes last: Open
// simply removes an orphaned index, but must scan a segment without one.
func removeSegment(cfg Config, first raftid.Index) error {
	for _, suffix := range []string{logSuffix, indexSuffix} {
		if err := cfg.FS.Remove(segmentName(cfg.Dir, first, suffix)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove segment: %w", err)
		}
	}
	return cfg.syncDir()
}

// TruncateSuffix durably removes all entries from index from on. A segment that starts at from
// stays, empty. It does nothing if the log ends before from. Once it is called, recovery points at
// or after from must not be passed to Open. Reads of removed entries fail or see their
// replacements; other reads are unaffected.
//
// Whole segments are removed first, newest first, and then the end of the remaining one. After a
// crash at any point the log opens with at least the entries before from, and the caller must
// remember to repeat the call.
//
// These errors change nothing: ErrOutOfRange if from is below FirstIndex, *CorruptionError if the
// segment's entries before from are invalid or unreadable, and *FormatError if they have a newer
// format. Any other error is vfs.ErrSync, whatever its cause: reopen the log and repeat the call.
func (l *Log) TruncateSuffix(from raftid.Index) error {
	l.removal.Lock()
	defer l.removal.Unlock()
	if err := l.truncateSuffix(from); err != nil {
		return fmt.Errorf("truncate log %s from entry %d: %w", l.cfg.Dir, from, l.failSync(err))
	}
	return nil
}

func (l *Log) truncateSuffix(from raftid.Index) error {
	v, a := l.view(), &l.appender
	if err := l.failure(); err != nil {
		return err
	}
	if from < v.firstIndex() {
		return ErrOutOfRange
	}
	// Leftovers of a failed write or roll are not in the log, but could be after a restart.
	if from > v.lastIndex() && !a.dirtyTail && a.next == nil {
		return nil
	}
	k, kept, err := v.segmentPrefix(from)
	if err != nil {
		return err
	}
	l.mu.Lock()
	removed := l.segments[k+1:]
	// a copy, because readers share the list and the segment
	l.segments = append(slices.Clone(l.segments[:k]), kept)
	l.dropRemovedMarks()
	l.mu.Unlock()
	if a.next != nil {
		removed = append(slices.Clone(removed), a.next)
	}
	if err := l.removeEnd(removed, kept); err != nil {
		return fmt.Errorf("%w: %w", vfs.ErrSync, err)
	}
	a.next, a.dirtyTail = nil, false
	return nil
}

// removeEnd removes the given segments, newest first, and truncates kept to its tail.
func (l *Log) removeEnd(removed []*segment, kept *segment) error {
	var err error
	for _, s := range removed {
		err = errors.Join(err, s.close())
	}
	for _, s := range slices.Backward(removed) {
		if err == nil {
			err = removeSegment(l.cfg, s.first)
		}
	}
	if err != nil {
		return err
	}
	return kept.truncateToTail()
}

// segmentPrefix returns the number of the segment that holds entry from, or the last segment, and a
// copy of it without the entries from that index on. It changes nothing.
func (v view) segmentPrefix(from raftid.Index) (int, *segment, error) {
	last := len(v.segments) - 1
	k := v.segmentOf(from)
	old := v.segments[k]
	s := segment{
		first: old.first, firstOffset: old.firstOffset, previousTerm: old.previousTerm, name: old.name,
		file: old.file, idx: old.idx, buffered: old.buffered, tail: v.tail, records: v.records,
	}
	n := int(min(from, v.lastIndex()+1) - s.first)
	s.unindexed = max(n-old.indexed(), 0)
	switch {
	case k < last: // its index file is unverified
		s.records = make([]record, 0, n)
		var w window
		var err error
		s.tail, err = s.scanTo(&w, n, func(r record) error {
			s.records = append(s.records, r)
			return nil
		})
		return k, &s, s.asCorruption(err)
	case n < s.tail.entries:
		s.tail = tail{entries: n, position: int64(s.records[n].position), offset: s.records[n].offset}
		s.tail.term, s.tail.maxTimestamp = s.previousTerm, -1
		if n > 0 {
			s.tail.term, s.tail.maxTimestamp = s.records[n-1].term, s.records[n-1].maxTimestamp
		}
	}
	// force the next append to copy: readers still use the records after n
	s.records = s.records[:n:n]
	return k, &s, nil
}

// asCorruption wraps a read error in a *CorruptionError, unless it already is one or is a
// *FormatError.
func (s *segment) asCorruption(err error) error {
	_, corruption := errors.AsType[*CorruptionError](err)
	_, format := errors.AsType[*FormatError](err)
	if err == nil || corruption || format {
		return err
	}
	return s.corruptionAt(s.tail.position, fmt.Sprintf("unreadable: %v", err))
}
