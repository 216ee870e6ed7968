package seglog

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// A trim removes the entries before one in the middle of a sealed segment. Suppose that segment 100
// has the entries 100 to 199, and that the log is to start at 150:
//
//  1. BeginTrim creates the trim marker 150.trim, and copies the entries from 150 on to temporary
//     files.
//  2. Trim.Commit renames the copy to 150.log.
//  3. SettleTrims removes segment 100, and then the marker.
//
// The result is the log that a roll at entry 150 and DropBefore would have left. After
// step 2 the segments overlap, and the marker tells that from corruption: if its segment exists,
// the earlier ones are not part of the log.

const trimSuffix = ".trim"

// Trim is a durable copy of the end of a sealed segment, which is not part of the log yet.
type Trim struct {
	log          *Log
	source, copy *segment
}

// BeginTrim copies the entries of a sealed segment from first on, which must not be its first entry,
// and verifies them. pace is called with the size of each entry, and its error ends the call. The
// error is ErrOutOfRange if no sealed segment has the entry. Whatever the result, SettleTrims must
// follow before the next trim.
func (l *Log) BeginTrim(first raftid.Index, pace func(bytes int) error) (*Trim, error) {
	v := l.view()
	k := v.segmentOf(first)
	if k < 0 || k == len(v.segments)-1 || v.segments[k].first == first {
		return nil, ErrOutOfRange
	}
	t := &Trim{log: l, source: v.segments[k]}
	if err := l.checkRemoved(l.failSync(t.prepare(v, first, pace)), t.source); err != nil {
		if corruption, ok := errors.AsType[*CorruptionError](err); ok {
			l.markCorrupt(corruption)
		}
		return nil, fmt.Errorf("copy entries from %d in log %s: %w", first, l.cfg.Dir, errors.Join(err, t.Close()))
	}
	return t, nil
}

func (t *Trim) prepare(v view, first raftid.Index, pace func(int) error) error {
	cfg := t.log.cfg
	_, before, err := v.findVerified(first - 1)
	if err != nil {
		return err
	}
	_, start, err := v.findVerified(first)
	if err != nil {
		return err
	}
	marker, err := cfg.FS.Create(segmentName(cfg.Dir, first, trimSuffix))
	if err != nil {
		return err
	}
	if err := errors.Join(marker.Close(), cfg.syncDir()); err != nil {
		return err
	}
	s := newSegment(cfg.Dir, logPosition{index: first, offset: start.offset, term: before.term})
	file, err := cfg.FS.Create(s.name + vfs.TemporarySuffix)
	if err != nil {
		return err
	}
	s.setFile(file)
	t.copy = s
	if s.idx, err = cfg.FS.Create(segmentName(cfg.Dir, first, indexSuffix+vfs.TemporarySuffix)); err != nil {
		return err
	}
	if err := s.writeHeader(cfg); err != nil {
		return err
	}
	if err := t.copyEntries(int64(start.position), pace); err != nil {
		return err
	}
	s.freeSpareSpace()
	return nil
}

// copyEntries fills the copy and its index from a position of the source on. A failed sync is not
// vfs.ErrSync, because the files are not in use.
func (t *Trim) copyEntries(from int64, pace func(int) error) error {
	s, shift := t.copy, from-headerSize
	c := scanner{s: t.source, w: &window{}, tail: s.start()}
	c.tail.entries, c.tail.position = int(s.first-t.source.first), from
	if err := c.w.open(t.source.file, windowBytes); err != nil {
		return err
	}
	entries := bufio.NewWriterSize(io.NewOffsetWriter(s.file, headerSize), int(min(windowBytes, c.w.size)))
	index := bufio.NewWriter(io.NewOffsetWriter(s.idx, 0))
	synced := from
	err := c.scanTo(t.source.tail.entries, func(r record) error {
		b, err := c.w.at(int64(r.position), int64(r.length))
		if err = errors.Join(err, pace(len(b))); err != nil {
			return err
		}
		r.position -= uint32(shift)
		_, _ = index.Write(r.appendTo(index.AvailableBuffer())) // Flush returns the error
		if _, err := entries.Write(b); err != nil || c.tail.position-synced < t.log.cfg.Pacer.BackgroundStep() {
			return err
		}
		synced = c.tail.position
		return s.file.SyncData()
	})
	if err != nil {
		return err
	}
	s.tail = c.tail
	s.tail.entries, s.tail.position = c.tail.entries-int(s.first-t.source.first), c.tail.position-shift
	return errors.Join(entries.Flush(), index.Flush(), s.file.SyncData(), s.idx.SyncData())
}

// Segment describes the copy.
func (t *Trim) Segment() SegmentInfo { return t.copy.info(t.copy.tail) }

// Commit makes the copy the first segment. It calls committed once that is durable, and before
// readers see it. It returns ErrOutOfRange if the log no longer has the source.
func (t *Trim) Commit(committed func()) error {
	l, first := t.log, t.copy.first
	if err := l.failSync(t.replaceSource(committed)); err != nil {
		return fmt.Errorf("start log %s at entry %d: %w", l.cfg.Dir, first, err)
	}
	return nil
}

func (t *Trim) replaceSource(committed func()) error {
	l, s := t.log, t.copy
	l.removal.Lock()
	defer l.removal.Unlock()
	if err := l.failure(); err != nil {
		return err
	}
	if !l.has(t.source) {
		return ErrOutOfRange
	}
	for _, name := range []string{segmentName(l.cfg.Dir, s.first, indexSuffix), s.name} {
		if err := l.cfg.FS.Rename(name+vfs.TemporarySuffix, name); vfs.IsDiskFull(err) {
			return err
		} else if err != nil { // the rename may have taken effect
			return fmt.Errorf("%w: %w", vfs.ErrSync, err)
		}
	}
	if err := l.cfg.syncDir(); err != nil {
		return err
	}
	vfs.MarkDerived(s.idx)
	t.copy = nil
	committed()
	l.mu.Lock()
	return l.detachAndUnlock(slices.Index(l.segments, t.source)+1, s)
}

// Close closes the files of a copy that was not committed.
func (t *Trim) Close() error {
	if t.copy == nil {
		return nil
	}
	return t.copy.close()
}

// SettleTrims completes the trims that were committed, and removes the files of the others. Those
// include the caller's file that is named like the copy with ownSuffix. The log must not be open.
// The call may be repeated.
func SettleTrims(cfg Config, ownSuffix string) error {
	names, err := cfg.FS.List(cfg.Dir)
	for _, name := range names {
		if first, ok := parseName(name, trimSuffix); ok && err == nil {
			err = settleTrim(cfg, names, first, ownSuffix)
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("settle trims of log %s: %w", cfg.Dir, err)
	}
	return nil
}

// SettleTrims is the function SettleTrims for an open log, in which no trim is running.
func (l *Log) SettleTrims(ownSuffix string) error {
	// This removes the replaced segments, and fails if only a restart can tell what is on disk.
	if err := l.DropBefore(0); err != nil {
		return err
	}
	return l.failSync(SettleTrims(l.cfg, ownSuffix))
}

func settleTrim(cfg Config, names []string, first raftid.Index, ownSuffix string) error {
	name := func(suffix string) string { return segmentName("", first, suffix) }
	unused := []string{name(logSuffix + vfs.TemporarySuffix), name(indexSuffix + vfs.TemporarySuffix)}
	if slices.Contains(names, name(logSuffix)) {
		unused = append(unused, trimmedNames(names)...)
	} else {
		unused = append(unused, name(indexSuffix), name(ownSuffix))
	}
	// The first sync covers the rename of a process that was killed.
	for _, step := range [][]string{nil, unused, {name(trimSuffix)}} {
		for _, name := range step {
			err := cfg.FS.Remove(filepath.Join(cfg.Dir, name))
			mayStay := IsIndexName(name) && vfs.IsUnreadable(err) // see removeUnread
			if err != nil && !errors.Is(err, fs.ErrNotExist) && !mayStay {
				return err
			}
		}
		if err := cfg.syncDir(); err != nil {
			return err
		}
	}
	return nil
}

// trimmedNames returns the segment and index files among the sorted names of a directory that a
// committed trim has replaced.
func trimmedNames(names []string) (trimmed []string) {
	var start raftid.Index
	for _, name := range names {
		if first, ok := parseName(name, trimSuffix); ok && slices.Contains(names, segmentName("", first, logSuffix)) {
			start = first
		}
	}
	for _, name := range names {
		suffix := filepath.Ext(name)
		if first, ok := parseName(name, suffix); ok && first < start && (suffix == logSuffix || suffix == indexSuffix) {
			trimmed = append(trimmed, name)
		}
	}
	return trimmed
}

// listUntrimmed returns the names in the log's directory without trimmedNames.
func listUntrimmed(cfg Config) ([]string, error) {
	names, err := cfg.FS.List(cfg.Dir)
	trimmed := trimmedNames(names)
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(trimmed, name) }), err
}
