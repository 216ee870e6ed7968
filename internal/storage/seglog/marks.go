package seglog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
)

// CorruptSegment is a segment in which a read has found corruption, or which it could not read.
type CorruptSegment struct {
	First raftid.Index // the segment's first index
	File  string       // its path
	// Position is the byte at which a read failed, or 0 if it is unknown. The segment may be corrupt
	// in other places too.
	Position int64
}

// corruptionMark records that a segment is corrupt.
type corruptionMark struct {
	position int64
	// failedAt is the tail before the entry at which the last verification failed. It is zero if
	// there was none.
	failedAt tail
}

// Corrupt reports whether the log has a corrupt segment. It takes no lock.
func (l *Log) Corrupt() bool { return l.corrupt.Load() }

// isMarked reports whether a segment is marked as corrupt. It takes no lock in an intact log.
func (l *Log) isMarked(s *segment) bool {
	if !l.Corrupt() {
		return false
	}

	l.mu.RLock()
	defer l.mu.RUnlock()
	_, marked := l.marks[s.first]
	return marked
}

// CorruptSegments returns the corrupt segments, oldest first.
func (l *Log) CorruptSegments() []CorruptSegment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	var list []CorruptSegment
	for _, first := range slices.Sorted(maps.Keys(l.marks)) {
		list = append(list, CorruptSegment{First: first, File: segmentName(l.cfg.Dir, first, logSuffix), Position: l.marks[first].position})
	}
	return list
}

// OnCorruptionChange sets the function that is called after CorruptSegments has changed, and at
// once if Open found a corruption marker. It must neither block nor call the log.
func (l *Log) OnCorruptionChange(changed func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.marksChanged = changed
	if len(l.marks) > 0 || l.marksUnsaved {
		changed()
	}
}

// markCorrupt marks the segment in which a read has failed, unless it has left the log.
func (l *Log) markCorrupt(corruption *CorruptionError) {
	defer invariant.NoPanic("marking a segment as corrupt")

	l.mu.Lock()
	defer l.mu.Unlock()
	k := slices.IndexFunc(l.segments, func(s *segment) bool { return s.name == corruption.File })
	if k < 0 {
		return
	}
	if _, known := l.marks[l.segments[k].first]; !known {
		l.marks[l.segments[k].first] = corruptionMark{position: corruption.Position}
		l.publishMarks()
	}
}

// dropRemovedMarks forgets the segments that have left the log. The caller must hold mu.
func (l *Log) dropRemovedMarks() {
	before := len(l.marks)
	maps.DeleteFunc(l.marks, func(first raftid.Index, _ corruptionMark) bool {
		return !slices.ContainsFunc(l.segments, func(s *segment) bool { return s.first == first })
	})
	if len(l.marks) < before {
		l.publishMarks()
	}
}

// publishMarks announces a change of the marks. The caller must hold mu.
func (l *Log) publishMarks() {
	l.corrupt.Store(len(l.marks) > 0)
	l.marksUnsaved = true
	if l.marksChanged != nil {
		l.marksChanged()
	}
}

// VerifyCorrupt reads the corrupt segments again, and forgets those that are intact: a read error
// was transient, or the file was restored. A segment that is corrupt where it was at the last call
// costs one read. It stops early if ctx ends. Only one call may run at a time.
func (l *Log) VerifyCorrupt(ctx context.Context) {
	v := l.view()
	for k, s := range v.segments {
		l.mu.RLock()
		m, marked := l.marks[s.first]
		l.mu.RUnlock()
		if !marked {
			continue
		}
		var intact bool
		m.failedAt, intact = l.verify(ctx, v, k, m.failedAt)
		l.mu.Lock()
		switch _, marked := l.marks[s.first]; {
		case !marked || !slices.Contains(l.segments, s): // removed or truncated meanwhile
		case intact:
			delete(l.marks, s.first)
			l.publishMarks()
		default:
			l.marks[s.first] = m
		}
		l.mu.Unlock()
	}
}

// verify reports whether segment k and its index are intact. If not, it returns the tail before the
// first bad entry, which the next call gets as failedAt and tries first.
func (l *Log) verify(ctx context.Context, v view, k int, failedAt tail) (tail, bool) {
	s, end := v.segments[k], v.tailOf(k)
	var w window
	if failedAt.position > 0 && failedAt.position < end.position {
		c := scanner{s: s, w: &w, tail: failedAt}
		if w.open(s.file, headBytes) != nil {
			return failedAt, false
		}
		if more, _ := c.next(); !more {
			return failedAt, false
		}
	}
	if s.verifyHeader(l.cfg.Identity) != nil {
		return tail{}, false
	}
	check := indexReader{file: s.idx}
	reached, err := s.scanTo(&w, end.entries, func(r record) error {
		check.compare(r)
		return ctx.Err()
	})
	if err != nil || reached.position != end.position {
		return reached, false
	}
	records := s.unwritten.Load()
	inMemory := k == len(v.segments)-1 || records != nil && len(*records) == end.entries
	if !inMemory && !check.complete() {
		l.removal.Lock()
		s.rescanned, s.rebuildErr = false, nil
		l.removal.Unlock()
		_, _ = l.rebuildIndex(&CorruptionError{File: s.name}) // the next call checks the result
		return tail{}, false
	}
	return tail{}, true
}

// verifyHeader reads the segment's header frame and compares it with what was written. It compares
// values and not bytes, because Open also accepts the header of a compatible newer format.
func (s *segment) verifyHeader(id Identity) error {
	header := make([]byte, headerSize)
	if err := readFull(s.file, header, 0); err != nil {
		return fmt.Errorf("read header: %w", err)
	}

	stored, at, err := parseHeader(header)
	if err != nil || stored != id || at != (logPosition{index: s.first, offset: s.firstOffset, term: s.previousTerm}) {
		return errHeaderChanged
	}
	return nil
}

var errHeaderChanged = errors.New("segment header differs from what was written")

// The corruption marker is a file that lists a log's corrupt segments. It exists only while there
// are any.
//
//	at  size  field
//	 0     4  magic "OMC1"
//	 4  12 n  per segment, ascending: first index u64, position u32
//	       4  CRC of all earlier bytes
const (
	markerName     = "corrupt"
	markerMagic    = "OMC1"
	markerRowSize  = 12
	maxMarkerBytes = 16 << 20 // more than a million segments
)

func encodeMarker(marks map[raftid.Index]corruptionMark) []byte {
	b := []byte(markerMagic)
	for _, first := range slices.Sorted(maps.Keys(marks)) {
		b = binary.BigEndian.AppendUint64(b, uint64(first))
		b = binary.BigEndian.AppendUint32(b, uint32(marks[first].position))
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// parseMarker returns the marks in b, or nil if b is invalid.
func parseMarker(b []byte) map[raftid.Index]corruptionMark {
	end := len(b) - crc32.Size
	if end < len(markerMagic) || string(b[:len(markerMagic)]) != markerMagic || (end-len(markerMagic))%markerRowSize != 0 ||
		binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil
	}
	marks, previous := map[raftid.Index]corruptionMark{}, raftid.Index(0)
	for row := range slices.Chunk(b[len(markerMagic):end], markerRowSize) {
		first := raftid.Index(binary.BigEndian.Uint64(row))
		if first <= previous {
			return nil
		}
		marks[first], previous = corruptionMark{position: int64(binary.BigEndian.Uint32(row[8:]))}, first
	}
	return marks
}

// readMarker returns the marks in the file, or nil if it is invalid or unreadable.
func readMarker(cfg Config) map[raftid.Index]corruptionMark {
	file, err := cfg.FS.Open(filepath.Join(cfg.Dir, markerName))
	if err != nil {
		return nil
	}
	var b []byte
	size, err := file.Size()
	if err == nil && size <= maxMarkerBytes {
		b = make([]byte, size)
		err = readFull(file, b, 0)
	}
	if errors.Join(err, file.Close()) != nil {
		return nil
	}
	return parseMarker(b)
}

// loadMarks restores the marks of the segments that Open has not scanned; it has found the others
// intact. If the marker is invalid, any of them may be the corrupt one.
func (l *Log) loadMarks(unscanned []*segment) {
	stored := readMarker(l.cfg)
	for _, s := range unscanned {
		if m, marked := stored[s.first]; marked || stored == nil {
			l.marks[s.first] = m
		}
	}
	l.publishMarks()
	l.marksUnsaved = len(stored) == 0 || len(stored) != len(l.marks)
}

// SaveCorrupt makes CorruptSegments durable, so that the next Open restores them. It does nothing
// if they have not changed. After an error other than vfs.ErrSync the call may be retried.
func (l *Log) SaveCorrupt() error {
	l.removal.Lock() // Close waits, so no file is created in a directory that is being removed
	defer l.removal.Unlock()
	l.mu.Lock()
	marks, unsaved, err := maps.Clone(l.marks), l.marksUnsaved && !l.closed, l.failed
	l.marksUnsaved = false
	l.mu.Unlock()
	if !unsaved {
		return nil
	}
	if err == nil { // nothing is written after a failed fsync
		err = l.failSync(writeMarker(l.cfg, marks))
	}
	if err == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.marksUnsaved = true
	return fmt.Errorf("save corruption marker of log %s: %w", l.cfg.Dir, err)
}

// writeMarker atomically and durably replaces the marker, or removes it if there are no marks.
func writeMarker(cfg Config, marks map[raftid.Index]corruptionMark) error {
	name := filepath.Join(cfg.Dir, markerName)
	if len(marks) > 0 {
		return copyToFile(cfg, name, encodeMarker(marks), nil, 0, 0)
	}
	if err := cfg.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return cfg.syncDir()
}
