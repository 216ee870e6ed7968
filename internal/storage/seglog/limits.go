package seglog

import "cmp"

// This file decides where segments end.

const defaultSegmentKeyBytes = 32 << 20

// SetSegmentBytes overrides Config.SegmentBytes from the next Append on. It is safe for concurrent
// use.
func (l *Log) SetSegmentBytes(bytes int64) { l.segmentBytes.Store(bytes) }

func (l *Log) maxSegmentBytes() int64 { return cmp.Or(l.segmentBytes.Load(), l.cfg.SegmentBytes) }

// entriesThatFit returns how many of the entries fit into the active segment. Any one entry fits
// into an empty segment or behind a keys frame, and a keys frame goes to the segment of the entry
// after it if that is known (L14). None fits after a failed roll, because the new segment is already
// named after the next index, even if the caller retries with a smaller entry.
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
