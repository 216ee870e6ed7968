package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// DirName is the name of the WAL's directory in the data directory.
const DirName = "wal"

// fillBytes is how much of a file is filled with zeros per sync. Frames wait for as much.
const fillBytes = 256 << 10

func fileName(dataDir string, file int) string {
	return filepath.Join(dataDir, DirName, fmt.Sprintf("%08d", file))
}

// Prepare durably creates a file of the WAL in dataDir and fills it with zeros: a sync that
// allocates no blocks is several times faster. File 0 comes with the end mark. The call may be
// repeated, except after vfs.ErrSync.
func Prepare(fsys vfs.FS, dataDir string, file int, size int64) error {
	var err error
	if file == 0 {
		err = prepare(fsys, dataDir, endMarkPath(dataDir), BlockBytes)
	}
	if err == nil {
		err = prepare(fsys, dataDir, fileName(dataDir, file), size)
	}
	if err != nil {
		return fmt.Errorf("prepare WAL file: %w", err)
	}
	return nil
}

func prepare(fsys vfs.FS, dataDir, name string, size int64) error {
	if err := fsys.MkdirAll(filepath.Dir(name)); err != nil {
		return err
	}

	// An earlier attempt or process may have left the file behind.
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	file, err := fsys.Create(name)
	if err != nil {
		return err
	}
	if err := fillAndClose(file, size); err != nil {
		return errors.Join(err, fsys.Remove(name))
	}

	// The WAL's directory may be new too, so both names are synced.
	if err := errors.Join(fsys.SyncDir(filepath.Dir(name)), fsys.SyncDir(dataDir)); err != nil {
		return fmt.Errorf("%w: %w", vfs.ErrSync, err)
	}
	return nil
}

func fillAndClose(file vfs.File, size int64) (err error) {
	file.BypassCache()
	zeros := vfs.AlignedBuffer(int(min(size, fillBytes)))
	for at := int64(0); at < size && err == nil; at += int64(len(zeros)) {
		if _, err = file.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at); err == nil {
			err = file.SyncData()
		}
	}
	return errors.Join(err, file.Close())
}

// Erase durably overwrites a prepared file with zeros. All its frames must be obsolete.
func Erase(fsys vfs.FS, dataDir string, number int, size int64) error {
	file, err := fsys.Open(fileName(dataDir, number))
	if err == nil {
		err = fillAndClose(file, size)
	}
	if err != nil {
		return fmt.Errorf("erase WAL file: %w", err)
	}
	return nil
}

// Remove removes the WAL of dataDir, if there is one. It does not sync: no Layout may refer to the
// files, so nothing reads those that a crash brings back.
func Remove(fsys vfs.FS, dataDir string) error {
	var err error
	dir := filepath.Join(dataDir, DirName)
	names, _ := fsys.List(dir)
	for _, name := range slices.DeleteFunc(names, isQuarantined) {
		err = errors.Join(err, fsys.Remove(filepath.Join(dir, name)))
	}
	if err != nil {
		return fmt.Errorf("remove WAL: %w", err)
	}

	_ = fsys.Remove(dir) // it may be missing, a mount point, or have quarantine files
	return nil
}

// Quarantine durably renames the files with the frames of a corrupt WAL, so that Remove leaves them to
// the operator. The layout must start at Discarding. The call may be repeated.
func Quarantine(fsys vfs.FS, dataDir string) error {
	dir := filepath.Join(dataDir, DirName)
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, name := range slices.DeleteFunc(names, isQuarantined) {
		if err == nil && name != endMarkName {
			err = vfs.Quarantine(fsys, filepath.Join(dir, name))
		}
	}
	if err == nil {
		err = fsys.SyncDir(dir)
	}
	if err != nil {
		return fmt.Errorf("quarantine WAL: %w", err)
	}
	return nil
}

func isQuarantined(name string) bool { return strings.HasSuffix(name, vfs.QuarantineSuffix) }

// Writer writes frames to prepared files, one at a time. Each frame in flight needs a Writer, and
// so has an open file of its own: the kernel reports a failed write to only one sync per open file.
type Writer struct {
	fs      vfs.FS
	dataDir string
	salt    Salt
	file    vfs.File // nil before the first frame
	number  int      // of file
	buf     []byte   // aligned for BypassCache
}

// NewWriter returns a Writer for the WAL in dataDir. It does no I/O.
func NewWriter(fsys vfs.FS, dataDir string, salt Salt) *Writer {
	return &Writer{fs: fsys, dataDir: dataDir, salt: salt}
}

// Write makes a frame of records durable in a slot. It does not retain them. After an error the
// frame may or may not be valid, and no later one may be acknowledged until Layout.Start has passed
// it.
func (w *Writer) Write(slot Slot, records []*Record) error {
	if err := w.write(slot, records); err != nil {
		return fmt.Errorf("write WAL frame %d: %w", slot.Sequence, err)
	}
	return nil
}

func (w *Writer) write(slot Slot, records []*Record) error {
	if w.file == nil || w.number != slot.File {
		if err := w.Close(); err != nil {
			return err
		}
		file, err := w.fs.Open(fileName(w.dataDir, slot.File))
		if err != nil {
			return err
		}
		file.BypassCache()
		w.file = file
		w.number = slot.File
	}

	var size int64
	for _, r := range records {
		size += r.Size()
	}
	size = FrameBytes(size)
	if size > int64(len(w.buf)) {
		w.buf = vfs.AlignedBuffer(int(min(2*size, MaxFrameBytes)))
	}

	return vfs.WriteSynced(w.file, appendFrame(w.buf[:0], w.salt, slot, records), slot.Position)
}

// Close closes the open file. The Writer stays usable.
func (w *Writer) Close() error {
	if w.file == nil {
		return nil
	}
	file := w.file
	w.file = nil
	return file.Close()
}
