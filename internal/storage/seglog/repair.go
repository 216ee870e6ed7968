package seglog

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// removeLeftovers removes an incomplete segment, orphaned index files and unfinished quarantine
// files.
func (r *recovery) removeLeftovers() error {
	if s := r.incomplete; s != nil {
		if err := s.close(); err != nil {
			return fmt.Errorf("close incomplete segment: %w", err)
		}
		hadIndex := s.idx != nil || s.indexUnreadable
		s.file = nil
		s.idx = nil
		if err := r.cfg.FS.Remove(s.name); err != nil {
			return fmt.Errorf("remove incomplete segment: %w", err)
		}
		if hadIndex {
			r.leftover = append(r.leftover, filepath.Base(segmentName(r.cfg.Dir, s.first, indexSuffix)))
		}
	}

	for _, name := range r.leftover {
		if err := removeUnread(r.cfg.FS, filepath.Join(r.cfg.Dir, name)); err != nil {
			return fmt.Errorf("remove leftover file: %w", err)
		}
	}

	if r.incomplete == nil && len(r.leftover) == 0 {
		return nil
	}
	return r.cfg.syncDir()
}

// truncateTornTail truncates the last segment after its last valid entry.
func (r *recovery) truncateTornTail() error {
	if r.bad == nil {
		return nil
	}
	s := r.segments[len(r.segments)-1]
	size, err := r.window.endOfData(s.tail.position)
	if err != nil {
		return fmt.Errorf("read segment %s: %w", s.name, err)
	}

	// An interrupted write leaves one partial entry and an index that ends with the last valid
	// entry. In any other case the tail may hold more, so it is quarantined.
	partial, err := r.endsInside(s.tail.position, size)
	if err != nil {
		return fmt.Errorf("read segment %s: %w", s.name, err)
	}
	if !r.opt.SameBoot || r.invalidIndex[s.first] || !partial {
		r.report.QuarantineFile, err = copyToQuarantine(r.cfg, s, s.tail.position, size)
		// A full disk leaves a partial entry, and the log must open for its space to be freed.
		if err != nil && (!partial || !isOutOfSpace(err) || r.mayHaveBeenComplete(s)) {
			return err
		}
	}

	r.report.TruncatedBytes = size - s.tail.position
	return s.truncateToTail()
}

// mayHaveBeenComplete reports whether the last segment's tail may only look partial, because of a
// corrupt length.
func (r *recovery) mayHaveBeenComplete(s *segment) bool {
	evidence, err := r.evidenceOfCompleteWrite(s)
	return evidence != "" || err != nil
}

// isOutOfSpace reports whether err is a full disk that has left the files in a known state.
func isOutOfSpace(err error) bool { return vfs.IsDiskFull(err) && !errors.Is(err, vfs.ErrSync) }

// endsInside reports whether end is inside the entry that starts at position at of the segment in the
// window.
func (r *recovery) endsInside(at, end int64) (bool, error) {
	left := end - at
	b, err := r.window.at(at, min(left, prefixSize))
	if err != nil || left < prefixSize {
		return true, err
	}

	length, bad := entryLength(b)
	return bad == nil && length > left, nil
}

// repairIndexes rebuilds the index files that disagree with their segments, which must be durable,
// because Open takes an index record as proof of that.
func (r *recovery) repairIndexes() error {
	for k, s := range r.segments {
		if !r.invalidIndex[s.first] {
			continue
		}
		name := segmentName(r.cfg.Dir, s.first, indexSuffix)
		sealed := k < len(r.segments)-1

		// An index that only lacks its last records needs no second scan.
		var err error
		lags := r.indexLags && !sealed
		if lags {
			switch _, err = s.completeIndex(nil); {
			case err == nil:
				r.report.CompletedIndex = name
			case isOutOfSpace(err): // the next Sync completes it
				err = nil
			}
		} else {
			err = r.repairIndex(s, name)
		}

		// The next Open may use a sealed segment's index without a scan.
		if err == nil && sealed {
			err = s.syncIndex()
		}
		if err != nil {
			return fmt.Errorf("rebuild index of %s: %w", s.name, err)
		}

		r.invalidIndex[s.first] = false
		if !lags {
			r.report.RebuiltIndexes = append(r.report.RebuiltIndexes, name)
		}
	}
	return nil
}

// repairIndex rebuilds one index file. A file that was emptied to free a full disk stays empty if
// there is no space, because the log must open for its segment to be deleted. A read rebuilds it if
// it is needed after all.
func (r *recovery) repairIndex(s *segment, name string) error {
	emptied := s.idx != nil && lacksFirstRecord(s.idx)
	if s.idx == nil {
		idx, err := r.cfg.FS.Create(name)
		if err != nil {
			return err
		}
		s.idx = idx
	}

	_, err := s.writeIndex(&r.window)
	if emptied && isOutOfSpace(err) {
		return s.idx.Truncate(0)
	}
	return err
}

// lacksFirstRecord reports whether an index file is empty, or starts with the hole that appends
// leave after it was emptied.
func lacksFirstRecord(idx vfs.File) bool {
	b := (&indexReader{file: idx}).next()
	return b == nil || [recordSize]byte(b) == [recordSize]byte{}
}

// writeIndex scans the segment and rewrites its index in place, since there may be readers. It
// stops at corruption and returns the tail before it.
func (s *segment) writeIndex(w *window) (tail, error) {
	if err := s.idx.Truncate(int64(s.tail.entries) * recordSize); err != nil {
		return tail{}, err
	}

	encoded := make([]byte, 0, recordsPerRead*recordSize)
	written := int64(0)
	flush := func() error {
		_, err := s.idx.WriteAt(encoded, written)
		written += int64(len(encoded))
		encoded = encoded[:0]
		return err
	}

	t, err := s.scanTo(w, s.tail.entries, func(rec record) error {
		encoded = rec.appendTo(encoded)
		if len(encoded) < cap(encoded) {
			return nil
		}
		return flush()
	})
	return t, errors.Join(err, flush())
}

// rewrite makes everything after the recovery point durable, and syncs the directory.
func (r *recovery) rewrite() error {
	point := r.opt.RecoveryPoint
	last := r.segments[len(r.segments)-1]

	// After a clean shutdown nothing follows the recovery point. But a process may have crashed
	// between a removal or rename and the sync of the directory.
	end := RecoveryPoint{Index: last.next().index - 1, Segment: last.first, Position: uint32(last.tail.position)}
	if point == end {
		return r.cfg.syncDir()
	}

	// A sync alone is not enough. After a failed fsync the unwritten pages count as clean, so the
	// bytes are first written again in place.
	for _, s := range r.segments[r.firstScanned:] {
		start := int64(0)
		switch {
		case s.first < point.Segment:
			continue
		case s.first == point.Segment:
			start = int64(point.Position)
		}

		if err := copyRange(s.file, start, s.tail.position, s.file, start); err != nil {
			return fmt.Errorf("rewrite segment %s: %w", s.name, err)
		}
		r.report.RewrittenBytes += s.tail.position - start
		if err := s.sync(); err != nil {
			return err
		}
	}
	if err := r.verifyRewritten(last); err != nil {
		return fmt.Errorf("rewrite segment %s: %w", last.name, err)
	}

	// The last segment's index is synced only on sealing, so it may have such pages too.
	if r.indexLags || !r.invalidIndex[last.first] {
		if err := copyRange(last.idx, 0, int64(last.indexed())*recordSize, last.idx, 0); err != nil {
			return fmt.Errorf("rewrite index of %s: %w", last.name, err)
		}
	}
	return r.cfg.syncDir()
}

// errTailChanged is not corruption: the next Open finds a torn tail.
var errTailChanged = errors.New("unsynced data changed during recovery, as it can after a failed fsync; retry")

// verifyRewritten scans the rewritten part of the last segment again. A page that a failed fsync
// left only in the cache may have been evicted between the scan and the rewrite.
func (r *recovery) verifyRewritten(s *segment) error {
	if err := r.window.open(s.file, windowBytes); err != nil {
		return err
	}
	if err := s.verifyHeader(r.cfg.Identity); err != nil {
		return err
	}

	c := scanner{s: s, w: &r.window, tail: r.durable}
	for c.tail.entries < s.tail.entries {
		if more, err := c.next(); !more {
			return cmp.Or(err, errTailChanged)
		}
	}
	return nil
}

// indexReader reads an index file sequentially. An unreadable index counts as a mismatch, since it
// can be rebuilt from the segment.
type indexReader struct {
	file     vfs.File // nil if the index is missing
	at       int64
	chunk    []byte
	mismatch bool
	// the first mismatch is the end of the file
	endsEarly bool
	// the first mismatch is a fault of the disk
	unreadable bool
	want       []byte
}

// next returns the next record, or nil at the end of the file, at a partial record or on a read
// error.
func (c *indexReader) next() []byte {
	if c.file == nil || c.mismatch {
		return nil
	}

	if len(c.chunk) < recordSize {
		size, err := c.file.Size()
		n := min(size-c.at, indexReadBytes) / recordSize * recordSize
		if err == nil && n <= 0 {
			return nil
		}
		if err == nil {
			c.chunk = make([]byte, n)
			err = readFull(c.file, c.chunk, c.at)
		}
		if err != nil {
			c.mismatch = true
			c.unreadable = vfs.IsUnreadable(err)
			return nil
		}
	}

	b := c.chunk[:recordSize]
	c.chunk = c.chunk[recordSize:]
	c.at += recordSize
	return b
}

// compare reads the next record and notes a mismatch if it is not r.
func (c *indexReader) compare(r record) {
	if c.mismatch {
		return
	}

	b := c.next()
	c.endsEarly = b == nil && c.file != nil && !c.mismatch
	c.want = r.appendTo(c.want[:0])
	c.mismatch = !bytes.Equal(b, c.want)
}

// complete reports whether the file holds exactly the compared records.
func (c *indexReader) complete() bool {
	if c.file == nil || c.mismatch {
		return false
	}
	size, err := c.file.Size()
	return err == nil && size == c.at
}
