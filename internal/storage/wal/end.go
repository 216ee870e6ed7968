package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// An invalid frame is proved corrupt by a valid frame that began after it was durable. The last
// frames have none, so they would pass for interrupted writes, and their acknowledged records would
// vanish. The end mark takes the place of that later frame: it names the last frame, and is written
// after all frames up to it are durable and before its records are acknowledged.
//
// A second sync would double the latency, so the end mark is synced only in the background. It
// always survives a process crash. A power loss may leave an older one, which is still true.
//
//	 0+4   "OME1"
//	 4+16  salt
//	20+8   sequence
//	28+4   CRC-32C of bytes 0-27
const (
	endMarkName  = "end"
	endMarkMagic = "OME1"
	endMarkBytes = 32
)

func endMarkPath(dataDir string) string { return filepath.Join(dataDir, DirName, endMarkName) }

// appendEndMark appends an end mark to the empty buffer b.
func appendEndMark(b []byte, salt Salt, last Sequence) []byte {
	b = append(append(b, endMarkMagic...), salt[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(last))
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// readEndMark returns a frame that was durable, or 0 if there is no valid mark with the salt.
// The oldest WALs have none.
func readEndMark(fsys vfs.FS, dataDir string, salt Salt) Sequence {
	file, err := fsys.Open(endMarkPath(dataDir))
	if err != nil {
		return 0
	}
	b := make([]byte, endMarkBytes)
	_, _ = file.ReadAt(b, 0) // a short read fails the comparison
	_ = file.Close()

	// Encoding the mark again checks its magic, salt and CRC at once.
	last := Sequence(binary.BigEndian.Uint64(b[20:]))
	if string(b) != string(appendEndMark(nil, salt, last)) {
		return 0
	}
	return last
}

// EndMark writes the end mark, for one caller at a time. It ignores errors, since an older mark is
// still true.
type EndMark struct {
	fs      vfs.FS
	dataDir string
	salt    Salt
	file    *vfs.Overwriter // nil until it is opened
	buf     [endMarkBytes]byte
}

// NewEndMark returns the EndMark of the WAL in dataDir. It does no I/O.
func NewEndMark(fsys vfs.FS, dataDir string, salt Salt) *EndMark {
	return &EndMark{fs: fsys, dataDir: dataDir, salt: salt}
}

// Set records that all frames up to last are durable.
func (m *EndMark) Set(last Sequence) {
	if m.file == nil {
		file, err := m.fs.Open(endMarkPath(m.dataDir))
		if err != nil {
			return
		}
		m.file = vfs.NewOverwriter(file, endMarkBytes)
	}
	_ = m.file.Write(appendEndMark(m.buf[:0], m.salt, last))
}

// Close closes the file. The EndMark stays usable.
func (m *EndMark) Close() {
	if m.file != nil {
		_ = m.file.Close()
		m.file = nil
	}
}

// SyncEnd makes the end mark of the WAL in dataDir durable. It may run beside an EndMark. An error
// endangers no frame.
func SyncEnd(fsys vfs.FS, dataDir string) error {
	file, err := fsys.Open(endMarkPath(dataDir))
	if err == nil {
		err = errors.Join(file.SyncData(), file.Close())
	}
	if err != nil {
		return fmt.Errorf("sync end mark of WAL: %w", err)
	}
	return nil
}
