package seglog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Stored appends to dst the bytes that the last Append wrote for entries, all of which must be in
// the active segment. They end at End, and are valid until the next Append or until entries change.
// Only the appender may call it.
func (l *Log) Stored(dst [][]byte, entries []Entry) [][]byte {
	s := l.active()
	first := len(s.records) - len(entries)
	bufs := l.gather(entries, s.records[first:], s.first+Index(first))
	defer clear(bufs) // the batches belong to the caller
	return append(dst, bufs...)
}

// SegmentPath returns the name of the segment that starts at first in a log's directory.
func SegmentPath(dir string, first Index) string { return segmentName(dir, first, logSuffix) }

// ErrOtherGroup means that a segment is in the directory of another Raft group.
var ErrOtherGroup = errors.New("segment belongs to another Raft group")

// Restore writes bytes that Stored has returned back to their position in the segment file name,
// whose log is not open, and makes them durable. It returns fs.ErrNotExist if the file is missing,
// and ErrOtherGroup without writing if its header names another group.
func Restore(fsys vfs.FS, name string, group GroupID, runs []StoredRun) error {
	file, err := fsys.Open(name)
	if err != nil {
		return fmt.Errorf("restore segment: %w", err)
	}
	header := make([]byte, headerSize)
	n, _ := file.ReadAt(header, 0) // Open reports a header that is unreadable or corrupt
	if id, _, err := parseHeader(header[:n]); err == nil && id.Group != group {
		return errors.Join(ErrOtherGroup, file.Close())
	}
	for _, run := range runs {
		if _, err = file.WriteAt(run.Bytes, run.Position); err != nil {
			break
		}
	}
	if err == nil {
		err = (&segment{file: file}).sync()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("restore segment: %w", err)
	}
	return nil
}

// StoredRun is consecutive bytes of a segment.
type StoredRun struct {
	Position int64
	Bytes    []byte
}
