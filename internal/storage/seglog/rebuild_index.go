package seglog

import (
	"errors"
	"fmt"
	"slices"
)

// maxReadRestarts limits how often one read restarts because its segments were removed.
const maxReadRestarts = 8

// retryRead calls read, and retries once for each segment whose index is rebuilt because of
// corruption that read hit. It also retries if a segment was removed or truncated meanwhile: the
// data may be in the part that remains, and otherwise the retry finds it out of range. Every
// read goes through it, so it is where corruption that remains marks its segment (L11).
func (l *Log) retryRead(read func() error) error {
	err := read()
	removals := 0
	for tried := []*segment(nil); ; err = read() {
		if errors.Is(err, errSegmentRemoved) {
			removals++
			if removals == maxReadRestarts {
				return err
			}
			continue
		}
		corruption, ok := errors.AsType[*CorruptionError](err)
		if !ok {
			return err
		}
		s, failed := l.rebuildIndex(corruption)
		if s == nil || slices.Contains(tried, s) {
			l.markCorrupt(corruption)
			return errors.Join(err, failed)
		}
		tried = append(tried, s)
	}
}

// rebuildIndex handles corruption that a read hit, which may be only in the index, since that has
// no checksum. It rescans the sealed segment and rewrites its index as far as the segment is valid.
// Each segment is rescanned at most once while the log is open. It returns the segment, or nil if
// no sealed segment matches, and the error of the rebuild.
func (l *Log) rebuildIndex(corruption *CorruptionError) (*segment, error) {
	l.removal.Lock() // keeps the segment in the log; other readers wait for the rebuild
	defer l.removal.Unlock()
	v := l.view()
	k := slices.IndexFunc(v.segments, func(s *segment) bool { return s.name == corruption.File })
	if k < 0 || k == len(v.segments)-1 || l.failure() != nil { // (L8)
		return nil, nil
	}
	s := v.segments[k]
	if s.rescanned {
		return s, s.rebuildErr
	}
	s.rescanned = true
	_, err := s.writeIndex(&window{})
	var unwritten []record
	if isOutOfSpace(err) { // the next scrub writes the file
		_ = s.idx.Truncate(0) // a part of it would only use up the space that deletions need
		_, err = s.scanTo(&window{}, s.tail.entries, func(r record) error {
			unwritten = append(unwritten, r)
			return nil
		})
	}
	s.unwritten.Store(&unwritten)
	if _, bad := errors.AsType[*CorruptionError](err); err != nil && !bad {
		s.rebuildErr = fmt.Errorf("rebuild index of %s: %w", s.name, err)
	}
	return s, s.rebuildErr
}
