package seglog

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// DiscardCorrupt removes the entries from index from on from a corrupt log, so that Open finds a
// log that ends with entry from-1. Removed data goes to quarantine files: segments that start at or
// after from are renamed, and the end of the segment before them is copied, which needs disk space.
// If that end is unreadable, the segment is quarantined whole, and its other entries are copied.
// The log must not be open. An earlier recovery point is invalid afterward and must not be passed
// to Open.
//
// If from is at or below the first index, nothing is left and the caller can Create a new log. A
// *CorruptionError means that the segment's entries before from are not intact, and nothing was
// changed; *FormatError and *IdentityError are as for Open. After an error or crash the call may be
// repeated, which copies the end of a segment at most once more.
func DiscardCorrupt(cfg Config, from raftid.Index) error {
	cfg, err := cfg.withDefaults()
	if err == nil {
		err = discardCorrupt(cfg, from)
	}
	if err != nil {
		return fmt.Errorf("discard entries of log %s from %d: %w", cfg.Dir, from, err)
	}
	return nil
}

func discardCorrupt(cfg Config, from raftid.Index) error {
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	var kept raftid.Index // the last segment that keeps entries
	var removed []raftid.Index
	for _, name := range names {
		switch first, ok := parseName(name, logSuffix); {
		case ok && first < from:
			kept = max(kept, first)
		case ok:
			removed = append(removed, first)
		}
	}
	s := &segment{}
	if kept > 0 {
		if s, err = openTo(cfg, kept, from); err != nil {
			return err
		}
	}
	err = removeStrayIndexes(cfg, names)
	for _, first := range slices.Backward(removed) {
		if err == nil {
			err = quarantineSegment(cfg, first)
		}
	}
	if err == nil && kept > 0 {
		err = s.quarantineTail(cfg)
	}
	return errors.Join(err, s.close())
}

// removeStrayIndexes removes index files without a segment, as Open does. An interrupted
// quarantineSegment can leave one, and Create would reject the directory.
func removeStrayIndexes(cfg Config, names []string) error {
	for _, name := range names {
		first, ok := parseName(name, indexSuffix)
		if !ok || slices.Contains(names, filepath.Base(segmentName(cfg.Dir, first, logSuffix))) {
			continue
		}
		if err := cfg.FS.Remove(filepath.Join(cfg.Dir, name)); err != nil {
			return fmt.Errorf("remove index: %w", err)
		}
	}
	return nil
}

// openTo opens the segment that starts at first and scans it so that its tail is just before entry
// from.
func openTo(cfg Config, first, from raftid.Index) (*segment, error) {
	cfg.FS = tolerantFS{FS: cfg.FS} // the scan reads ahead
	r := &recovery{cfg: cfg, segments: []*segment{newSegment(cfg.Dir, logPosition{index: first})}}
	s := r.segments[0]
	err := r.openFiles(s)
	if err == nil {
		err = s.withPosition(0, r.readHeader(s))
	}
	if err == nil {
		n := min(from-first, math.MaxUint32) // more than a segment can hold
		s.tail, err = s.scanTo(&r.window, int(n), func(record) error { return nil })
	}
	if err != nil {
		return nil, errors.Join(err, r.close())
	}

	s.setFile(tolerantOf(s.file).File) // no copy may have zeros in place of a page
	return s, nil
}

// DiscardCorruptBefore moves all segments that start before entry first to quarantine files. The
// log must not be open. After an error or crash the call may be repeated.
func DiscardCorruptBefore(cfg Config, first raftid.Index) error {
	names, err := cfg.FS.List(cfg.Dir)
	for _, name := range names {
		if i, ok := parseName(name, logSuffix); ok && i < first && err == nil {
			err = quarantineSegment(cfg, i)
		}
	}
	if err != nil {
		return fmt.Errorf("discard entries of log %s before %d: %w", cfg.Dir, first, err)
	}
	return nil
}

// quarantineSegment durably renames a segment to a quarantine file and removes its index.
func quarantineSegment(cfg Config, first raftid.Index) error {
	name, err := quarantineName(cfg, first, 0)
	if err != nil {
		return err
	}
	if err := cfg.FS.Rename(segmentName(cfg.Dir, first, logSuffix), name); err != nil {
		return fmt.Errorf("quarantine segment: %w", err)
	}
	if err := cfg.FS.Remove(segmentName(cfg.Dir, first, indexSuffix)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove index: %w", err)
	}
	return cfg.syncDir()
}

// quarantineTail moves the bytes after the tail to a quarantine file, or just truncates them if
// they are all zeros.
func (s *segment) quarantineTail(cfg Config) error {
	err := s.copyTail(cfg)
	if fault := vfs.AsFault(err); fault != nil && fault.Path == s.name {
		return s.quarantineAndReplace(cfg)
	}
	if err == nil {
		err = s.truncateOrRemoveIndex(cfg)
	}
	if err != nil {
		return err
	}

	if err := s.file.Truncate(s.tail.position); err != nil {
		return fmt.Errorf("truncate segment: %w", err)
	}
	return s.sync()
}

// copyTail copies the bytes after the tail to a quarantine file, unless they are all zeros.
func (s *segment) copyTail(cfg Config) error {
	var w window
	if err := w.open(s.file, windowBytes); err != nil {
		return fmt.Errorf("stat segment: %w", err)
	}
	zeros, err := w.zerosFrom(s.tail.position)
	if err != nil {
		return fmt.Errorf("read segment %s: %w", s.name, err)
	}

	if !zeros {
		_, err = copyToQuarantine(cfg, s, s.tail.position, w.size)
	}
	return err
}

// quarantineAndReplace makes the segment's file a quarantine file, and replaces it with a copy that
// ends at the tail. A truncation would free an unreadable page, which a rescue tool may still read. The
// file is linked and not renamed, so that no crash leaves the log without the segment.
func (s *segment) quarantineAndReplace(cfg Config) error {
	name, err := quarantineName(cfg, s.first, 0)
	if err != nil {
		return err
	}
	if err := cfg.FS.Link(s.name, name); err != nil {
		return fmt.Errorf("quarantine segment: %w", err)
	}
	if err := cfg.syncDir(); err != nil {
		return err
	}

	if err := s.truncateOrRemoveIndex(cfg); err != nil {
		return err
	}
	if err := copyToFile(cfg, s.name, nil, s.file, 0, s.tail.position); err != nil {
		return fmt.Errorf("copy the intact entries of %s: %w", s.name, err)
	}
	return nil
}

// truncateOrRemoveIndex removes the index records after the tail. If the disk fails on the index, it
// gives up the whole file, which Open rebuilds.
func (s *segment) truncateOrRemoveIndex(cfg Config) error {
	err := s.truncateIndex()
	if !vfs.IsUnreadable(err) {
		return err
	}

	_ = s.idx.Close() // its content is given up
	s.idx = nil
	return removeUnread(cfg.FS, segmentName(cfg.Dir, s.first, indexSuffix))
}

// A quarantine file holds data removed from a log. It is named after the segment, the position and
// a counter, and this package never touches it again.
const quarantineSuffix = ".cut"

// quarantineName returns the first unused quarantine file name for a position, so earlier files are
// kept.
func quarantineName(cfg Config, first raftid.Index, position int64) (string, error) {
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return "", fmt.Errorf("list directory: %w", err)
	}
	for n := 0; ; n++ {
		name := fmt.Sprintf("%0*d-%d-%d%s", nameDigits, first, position, n, quarantineSuffix)
		if !slices.Contains(names, name) {
			return filepath.Join(cfg.Dir, name), nil
		}
	}
}

// copyToQuarantine durably copies the end of a segment to a quarantine file and returns its name.
func copyToQuarantine(cfg Config, s *segment, start, size int64) (string, error) {
	name, err := quarantineName(cfg, s.first, start)
	if err != nil {
		return "", err
	}
	if err := copyToFile(cfg, name, nil, s.file, start, size); err != nil {
		return "", fmt.Errorf("quarantine the end of %s in %s: %w", s.name, name, err)
	}
	return name, nil
}

// copyToFile creates a durable file from a header and a byte range of another file. The file gets
// its name when it is complete; Open removes an unfinished one.
func copyToFile(cfg Config, name string, header []byte, from vfs.File, start, end int64) error {
	unfinished := strings.TrimSuffix(name, quarantineSuffix) + quarantineSuffix + vfs.TemporarySuffix
	if err := cfg.FS.Remove(unfinished); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove unfinished file: %w", err)
	}
	file, err := cfg.FS.Create(unfinished)
	if err != nil {
		return err
	}
	if len(header) > 0 {
		_, err = file.WriteAt(header, 0)
	}
	if err == nil {
		err = copyRange(from, start, end, file, int64(len(header)))
	}
	if err == nil {
		err = file.SyncData()
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = cfg.FS.Rename(unfinished, name)
	}
	if err != nil { // free the space, in case the disk is full
		return errors.Join(err, cfg.FS.Remove(unfinished))
	}
	return cfg.syncDir()
}

// copyRange copies bytes to another file, or rewrites them in place.
func copyRange(from vfs.File, start, end int64, to vfs.File, at int64) error {
	buf := make([]byte, min(windowBytes, end-start))
	for start < end {
		part := buf[:min(int64(len(buf)), end-start)]
		if err := readFull(from, part, start); err != nil {
			return err
		}
		if _, err := to.WriteAt(part, at); err != nil {
			return err
		}
		start, at = start+int64(len(part)), at+int64(len(part))
	}
	return nil
}
