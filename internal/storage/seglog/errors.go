package seglog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ErrOutOfRange means that the log holds no such index or offset.
var ErrOutOfRange = errors.New("out of range")

// errSegmentRemoved means that a segment left the log during a read.
var errSegmentRemoved = fmt.Errorf("segment removed during read: %w", ErrOutOfRange)

// CorruptionError reports that stored data differs from what was written, or that an open log
// cannot read it. No segment was changed.
type CorruptionError struct {
	File     string
	Position int64 // byte at which the corruption starts
	Detail   string
	cause    error // of a failed call, or nil
}

// UnreadableAt returns the corruption of a file that cannot be read at a position because of cause.
func UnreadableAt(file string, position int64, cause error) *CorruptionError {
	return &CorruptionError{File: file, Position: position, Detail: fmt.Sprintf("unreadable: %v", cause), cause: cause}
}

// CorruptionOf returns the corruption that the disk has reported by failing a call on a whole file or
// directory.
func CorruptionOf(fault *fs.PathError) *CorruptionError {
	return &CorruptionError{File: fault.Path, Detail: fmt.Sprintf("%s failed: %v", fault.Op, fault.Err), cause: fault}
}

func (e *CorruptionError) Error() string {
	return fmt.Sprintf("%s is corrupt at byte %d: %s", e.File, e.Position, e.Detail)
}

// Unwrap returns the error of the file system if the data is unreadable, and otherwise nil.
func (e *CorruptionError) Unwrap() error { return e.cause }

// readFailure returns the error for a failed read of the segment or its index. It is a
// *CorruptionError if the data is lost, and not if the process lacks a resource or has closed the
// file.
func (s *segment) readFailure(position int64, err error) error {
	if vfs.IsUnreadable(err) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, fs.ErrNotExist) {
		return UnreadableAt(s.name, position, err)
	}
	return fmt.Errorf("read %s: %w", s.name, err)
}

// FormatError reports a file written by a newer version that this one cannot read. Nothing was
// changed.
type FormatError struct {
	File     string
	Position int64
	Detail   string
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("%s has a newer format at byte %d: %s; use the version that wrote it", e.File, e.Position, e.Detail)
}

// NewerFormatError reports a state file or snapshot that only a later version of OnceMQ can read.
type NewerFormatError struct {
	File     string
	Position int64
	Detail   string
}

func (e *NewerFormatError) Error() string {
	return fmt.Sprintf("%s needs a newer version of oncemq, at byte %d: %s", e.File, e.Position, e.Detail)
}

// IdentityError reports a segment that belongs to another cluster, Raft group or replica. Nothing
// was changed.
type IdentityError struct {
	File      string
	Want, Got Identity
}

func (e *IdentityError) Error() string {
	return fmt.Sprintf("%s belongs to %v, not to %v", e.File, e.Got, e.Want)
}

// String lists the fields in the order of the header frame.
func (i Identity) String() string {
	return fmt.Sprintf("cluster %x group %d replica %d/%d topic %x partition %d",
		i.Cluster, i.Group, i.Replica>>32, uint32(i.Replica), i.Topic, i.Partition)
}

// invalidEntryError explains why bytes are not a valid entry.
type invalidEntryError string

func (b invalidEntryError) Error() string { return string(b) }
