package seglog

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// This file decides where segments end.

const defaultSegmentKeyBytes = 32 << 20

// SetSegmentBytes overrides Config.SegmentBytes from the next Append on. It is safe for concurrent
// use.
func (l *Log) SetSegmentBytes(bytes int64) { l.segmentBytes.Store(bytes) }

func (l *Log) maxSegmentBytes() int64 { return cmp.Or(l.segmentBytes.Load(), l.cfg.SegmentBytes) }

// entriesLeft returns how many more entries Config.SegmentEntries allows in the active segment. The
// result is negative if the segment was written under a higher limit.
func (l *Log) entriesLeft() int {
	s := l.active()
	if l.cfg.AlignedFrom == 0 {
		return l.cfg.SegmentEntries - s.tail.entries
	}

	// The segment ends before the first boundary after its last entry.
	span := raftid.Index(l.cfg.SegmentEntries)
	last := s.first + raftid.Index(max(s.tail.entries, 1)) - 1
	boundary := last + span - (last-l.cfg.AlignedFrom)%span
	return int(boundary-s.first) - s.tail.entries
}

// entriesThatFit returns how many of the entries fit into the active segment. Any one entry fits
// into an empty segment or behind a keys frame.
func (l *Log) entriesThatFit(staged []record) int {
	// After a failed roll, the new segment is already named after the next index. So nothing fits,
	// even if the caller retries with a smaller entry.
	if l.appender.next != nil {
		return 0
	}

	s := l.active()
	maxBytes := l.maxSegmentBytes()
	left := l.entriesLeft()
	t := s.tail
	full := l.appender.rollPutOff
	var keyBytes int64

	// A segment never ends with a keys frame, or a snapshot would separate the frame from its
	// batch. end is the last of the entries so far that may begin a new segment.
	mayEnd := s.mayEnd()
	end := -1
	for i, r := range staged {
		if mayEnd {
			end = i
		}

		t.position += int64(r.length)
		mayEnd = r.kind != KindKeys
		if hasKeys(r.kind) {
			keyBytes += int64(r.length)
			full = full || !l.keysFit(keyBytes)
		}

		if end >= 0 && (full || i >= left || t.position > maxBytes) {
			return end
		}
	}
	return len(staged)
}

// mayEnd reports whether the next entry may begin a new segment after the active segment s.
func (s *segment) mayEnd() bool {
	return s.tail.entries > 0 && s.records[s.tail.entries-1].kind != KindKeys
}

// hasKeys reports whether entries of a kind may list idempotency keys, and so count as keys frames
// for the size of a segment. A mirror's settings entries list those that it has learned.
func hasKeys(k Kind) bool { return k == KindKeys || k == KindKeySettings }

// keyCounter sums the keys frames of the active segment. It does so only when another one is
// appended, so that logs without keys pay nothing.
type keyCounter struct {
	segment *segment // a roll, a truncation and a reset each replace the active one
	records int      // those that bytes covers
	bytes   int64
}

// keysFit reports whether the active segment takes further keys frames of a total size.
func (l *Log) keysFit(bytes int64) bool {
	s := l.active()
	c := &l.appender.keys
	if c.segment != s {
		*c = keyCounter{segment: s}
	}

	for _, r := range s.records[c.records:] {
		if hasKeys(r.kind) {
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
// written the next entry.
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

// overrunBytesMax is the size at which a segment ends in spite of Config.SoftLimits.
const overrunBytesMax = 1 << 30

// rollOrOverrun starts a new segment for entries that do not fit into the active one. If
// Config.SoftLimits lets the active segment take some of them instead, it returns how many.
func (l *Log) rollOrOverrun(entries int) (int, error) {
	err := l.roll()
	if !l.cfg.SoftLimits || entries == 0 || !vfs.IsDiskFull(err) || errors.Is(err, vfs.ErrSync) {
		return 0, err
	}

	// Without free bytes, the active segment could not grow either.
	s := l.active()
	if free, statErr := l.cfg.FS.FreeInodes(l.cfg.Dir); statErr != nil || free > 0 || s.tail.position >= overrunBytesMax {
		return 0, err
	}

	// The files of the failed roll must be gone for good before their first index is used here.
	if err := l.TruncateSuffix(s.next().index); err != nil {
		return 0, err
	}
	return 1, nil
}

// roll seals the active segment and activates a new one.
func (l *Log) roll() error {
	old := l.active()
	a := &l.appender

	if err := l.truncateDirtyTail(old); err != nil {
		return err
	}

	// A segment is durable before the next one exists, so only the last can have a torn tail.
	if err := l.syncAndIndex(old); err != nil {
		return err
	}
	a.finishRollStep()

	// Open may use a sealed segment's index without a scan.
	if err := old.syncIndex(); err != nil {
		// Open does not sync the last index, so it would keep a file that fails every roll.
		if vfs.IsUnreadable(err) {
			_ = l.cfg.FS.Remove(segmentName(l.cfg.Dir, old.first, indexSuffix))
		}
		return err
	}
	a.finishRollStep()

	// On a full disk, the new segment may need this space.
	old.freeSpareSpace()

	// A roll that has failed continues with the files that it has created.
	if a.next == nil {
		a.next = newSegment(l.cfg.Dir, old.next())
	}
	if err := a.next.create(l.cfg); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments = append(l.segments, a.next)
	old.records = nil
	a.next = nil
	a.rollPutOff = false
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
