package statefile

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// The sync mark is a file with the sequence up to which the state file was synced. It is written
// after each successful sync, before that sync is reported. It is synced only in the background,
// so a power loss may leave an older one. A failed sync needs no record, which the disk might reject:
// what it may have lost is above the mark.
//
//	at  size  field
//	 0     4  magic "OMY1"
//	 4     8  sequence
//	12     4  CRC of bytes 0-11
const (
	syncMarkName  = "synced"
	syncMarkMagic = "OMY1"
	syncMarkSize  = 16
)

func encodeSyncMark(sequence uint64) []byte {
	b := binary.BigEndian.AppendUint64([]byte(syncMarkMagic), sequence)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// parseSyncMark returns the sequence in b, or 0 if b is invalid.
func parseSyncMark(b []byte) uint64 {
	if len(b) != syncMarkSize || string(b[:4]) != syncMarkMagic ||
		binary.BigEndian.Uint32(b[12:]) != crc32.Checksum(b[:12], castagnoli) {
		return 0
	}
	return binary.BigEndian.Uint64(b[4:])
}

// writeSyncMark records that the state file in dir is durable up to sequence. It ignores errors,
// since an older mark is still true.
func writeSyncMark(fsys vfs.FS, dir string, sequence uint64) {
	name := filepath.Join(dir, syncMarkName)
	file, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		file, err = fsys.Create(name)
	}
	if err == nil {
		_, _ = file.WriteAt(encodeSyncMark(sequence), 0)
		_ = file.Close()
	}
}

// PersistSyncMark makes the sync mark durable. It ignores errors, since an older one is still true.
func (f *File) PersistSyncMark() {
	if file, err := f.fs.Open(filepath.Join(f.dir, syncMarkName)); err == nil {
		_, _ = file.SyncData(), file.Close()
	}
}

// readSyncMark returns the sequence up to which records were synced. An invalid mark shows nothing.
// exists is false if there is no file, which release 0.1.0 does not write.
func readSyncMark(fsys vfs.FS, dir string) (sequence uint64, exists bool) {
	file, err := fsys.Open(filepath.Join(dir, syncMarkName))
	if err != nil {
		return 0, false
	}
	b := make([]byte, syncMarkSize)
	n, _ := file.ReadAt(b, 0)
	_ = file.Close()
	return parseSyncMark(b[:n]), true
}
