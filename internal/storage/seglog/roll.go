package seglog

import (
	"cmp"
	"fmt"
)

// This file decides where segments end.

const defaultSegmentKeyBytes = 32 << 20

// SetSegmentBytes overrides Config.SegmentBytes from the next Append on. It is safe for concurrent
// use.
func (l *Log) SetSegmentBytes(bytes int64) { l.segmentBytes.Store(bytes) }

func (l *Log) maxSegmentBytes() int64 { return cmp.Or(l.segmentBytes.Load(), l.cfg.SegmentBytes) }

// entriesThatFit returns how many of the entries fit into the active segment. Any one entry fits
// into an empty segment or behind a keys frame, and a keys frame goes to the segment of the entry
// after it if that is known (L14). None fits after a failed roll, because the new segment is
// already named after the next index, even if the caller retries with a smaller entry.
func (l *Log) entriesThatFit(staged []record) int {
	if l.appender.next != nil {
		return 0
	}
	s, maxBytes := l.active(), l.maxSegmentBytes()
	t, mayEnd, end, full, keyBytes := s.tail, s.mayEnd(), -1, l.appender.rollPutOff, int64(0)
	for i, r := range staged {
		if mayEnd {
			end = i
		}
		t.position += int64(r.length)
		if mayEnd = r.kind != KindKeys; !mayEnd {
			keyBytes += int64(r.length)
			full = full || !l.keysFit(keyBytes)
		}
		if end >= 0 && (full || t.entries+i >= l.cfg.SegmentEntries || t.position > maxBytes) {
			return end
		}
	}
	return len(staged)
}

// mayEnd reports whether the next entry may begin a new segment after the active segment s.
func (s *segment) mayEnd() bool {
	return s.tail.entries > 0 && s.records[s.tail.entries-1].kind != KindKeys
}

// keyCounter sums the keys frames of the active segment. It does so only when another one is
// appended, so that logs without keys pay nothing.
type keyCounter struct {
	segment *segment // a roll, a truncation and a reset each replace the active one
	records int      // those that bytes covers
	bytes   int64
}

// keysFit reports whether the active segment takes further keys frames of a total size.
func (l *Log) keysFit(bytes int64) bool {
	s, c := l.active(), &l.appender.keys
	if c.segment != s {
		*c = keyCounter{segment: s}
	}
	for _, r := range s.records[c.records:] {
		if r.kind == KindKeys {
			c.bytes += int64(r.length)
		}
	}
	c.records = len(s.records)
	return c.bytes+bytes <= cmp.Or(l.cfg.SegmentKeyBytes, defaultSegmentKeyBytes)
}

// Roll seals the active segment, which makes all entries durable, and starts a new one; End then
// returns its first index. Roll does nothing if the active segment is empty. After an error other
// than vfs.ErrSync it may be retried; the log stays usable, and the next Append rolls first.
//
// If the last entry is a keys frame, Roll makes nothing durable, and Append rolls once it has
// written the next entry (L14).
func (l *Log) Roll() error {
	err := l.failure()
	switch s := l.active(); {
	case err != nil:
	case s.mayEnd():
		err = l.failSync(l.roll())
	case s.tail.entries > 0:
		l.appender.rollPutOff = true
	}
	if err != nil {
		return fmt.Errorf("roll log %s: %w", l.cfg.Dir, err)
	}
	return nil
}

// roll seals the active segment and activates a new one.
func (l *Log) roll() error {
	old, a := l.active(), &l.appender
	a.dirtyTail = a.dirtyTail || old.buffered.reserved > old.tail.position // the truncation frees it
	if err := l.truncateDirtyTail(old); err != nil {
		return err
	}
	if err := l.syncAndIndex(old); err != nil { // (L4)
		return err
	}
	a.finishRollStep()
	if err := old.syncIndex(); err != nil { // Open may use it without a scan
		return err
	}
	a.finishRollStep()
	if a.next == nil {
		a.next = newSegment(l.cfg.Dir, old.next())
	}
	if err := a.next.create(l.cfg); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments = append(l.segments, a.next)
	old.records, a.next, a.rollPutOff = nil, nil, false
	return nil
}

// OnRollStep makes each roll, also one by Append, call done when the old segment is durable, and
// again when its index is. It must not be called concurrently with a change of the log.
func (l *Log) OnRollStep(done func()) { l.appender.onRollStep = done }

func (a *appender) finishRollStep() {
	if a.onRollStep != nil {
		a.onRollStep()
	}
}
