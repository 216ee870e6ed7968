package snapshot

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Suffix ends the name of a snapshot file.
const Suffix = ".base"

// Path returns the path of the snapshot at index. The file is named after the next entry.
func Path(dir string, index raftid.Index) string {
	return filepath.Join(dir, fmt.Sprintf("%020d%s", uint64(index)+1, Suffix))
}

// Write atomically and durably writes a snapshot into its Raft group's directory, replacing
// any at the same index.
func Write(fsys vfs.FS, dir string, snap Snapshot) error {
	path := Path(dir, snap.Index)
	err := vfs.WriteDurable(fsys, dir, path, snap.AppendTo(nil))
	if err != nil {
		return fmt.Errorf("write snapshot %s: %w", path, err)
	}
	return nil
}

// Read reads a snapshot and checks that its index matches the file name. The errors are
// *CorruptionError, *seglog.NewerFormatError and those of the file system.
func Read(fsys vfs.FS, path string, schema Schema) (Snapshot, error) {
	file, err := fsys.Open(path)
	if err != nil {
		return Snapshot{}, fmt.Errorf("read snapshot: %w", ReadFailure(path, err))
	}
	snap, err := ReadAndClose(file, path, schema)
	if err != nil {
		return Snapshot{}, err
	}
	if index, ok := ParseName(filepath.Base(path)); !ok || index != snap.Index {
		return Snapshot{}, &CorruptionError{Path: path, Detail: fmt.Sprintf("index %d does not match the file name", snap.Index)}
	}
	return snap, nil
}

// ReadAndClose is Read for an open file of any name, which it closes.
func ReadAndClose(file vfs.File, path string, schema Schema) (Snapshot, error) {
	b, err := readSnapshotBytes(file, path)
	if err = errors.Join(err, file.Close()); err != nil {
		return Snapshot{}, fmt.Errorf("read snapshot %s: %w", path, err)
	}
	return Decode(path, b, schema)
}

func readSnapshotBytes(file vfs.File, path string) ([]byte, error) {
	size, err := file.Size()
	if err != nil {
		return nil, ReadFailure(path, err)
	}
	if size > MaxBytes {
		return nil, &CorruptionError{Path: path, Detail: fmt.Sprintf("too large: %d bytes", size)}
	}
	b := make([]byte, size)
	if n, err := file.ReadAt(b, 0); n < len(b) {
		return nil, ReadFailure(path, err)
	}
	return b, nil
}

// ReadFailure returns a *CorruptionError if the error of a call on a snapshot file means that its data
// is lost. It returns any other error unchanged, such as a lack of file descriptors.
func ReadFailure(path string, err error) error {
	if vfs.IsUnreadable(err) || errors.Is(err, io.EOF) {
		return &CorruptionError{Path: path, Detail: fmt.Sprintf("unreadable: %v", err), cause: err}
	}
	return err
}

// List returns the indexes of the snapshots in a Raft group's directory in ascending
// order.
func List(fsys vfs.FS, dir string) ([]raftid.Index, error) {
	names, err := fsys.List(dir)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	return Indexes(names), nil
}

// Indexes returns the indexes of the snapshots among the sorted names of a directory, ascending.
func Indexes(names []string) (indexes []raftid.Index) {
	for _, name := range names { // names have equal length, so they are sorted by index
		if index, ok := ParseName(name); ok {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

// ParseName returns the index of the snapshot with a file name, or false for any other name.
func ParseName(name string) (raftid.Index, bool) {
	digits, ok := strings.CutSuffix(name, Suffix)
	first, err := strconv.ParseUint(digits, 10, 64)
	if !ok || err != nil || len(digits) != 20 || first < 2 {
		return 0, false
	}
	return raftid.Index(first - 1), true
}
