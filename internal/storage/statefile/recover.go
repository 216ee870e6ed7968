package statefile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// CorruptionError reports a corrupt state file. A vote may have been lost, so the node must
// not start.
type CorruptionError struct {
	File string
	// Position is the byte at which reading stopped.
	Position int64
	Detail   string
}

func (e *CorruptionError) Error() string {
	return fmt.Sprintf("state file %s is corrupt at byte %d: %s", e.File, e.Position, e.Detail)
}

// recovery is the result of reading a state file.
type recovery struct {
	table *stateTable
	last  link   // of the last valid record; durable is the highest in any record
	sum   uint32 // CRC of the last valid record
	end   int64  // where the next record goes
	// unprovenFrom is the position of the first record that the file does not prove durable. After
	// a failed sync such records may exist only in the page cache.
	unprovenFrom int64
	tornBytes    int64 // length of the torn tail after end, without trailing zeros
}

// recoverState recovers the state from the content b of a state file, whose length is a multiple of
// 8. synced is the sequence in the sync mark, and unmarked reports whether a process that writes no
// sync mark has used the file in this boot.
func recoverState(file string, b []byte, synced uint64, unmarked func(*stateTable) bool) (recovery, error) {
	// The state is the prefix of valid records, chained by sequence and CRC.
	r := recovery{table: newStateTable()}
	starts, err := r.readChain(file, b)
	if err != nil {
		return r, err
	}

	// Each record stores the sequence that was durable when it was written. So the file is corrupt
	// if any record, before or after the bad one, says that the missing one was durable. The sync
	// mark says the same of the last sync, which no record may have followed.
	missing := r.last.sequence + 1
	validAfter, durable := searchRecords(b[r.end:], missing)
	r.last.durable = max(r.last.durable, durable)
	if max(r.last.durable, synced) >= missing {
		detail := fmt.Sprintf("record %d was durable and is now invalid", missing)
		return r, &CorruptionError{File: file, Position: r.end, Detail: detail}
	}

	// A machine crash or a failed sync loses unsynced pages in any order, so a later write may
	// survive alone, and neither was acknowledged. It counts as proof only if the machine has not
	// restarted and there is no sync mark to go by.
	if validAfter && unmarked(r.table) {
		detail := fmt.Sprintf("record %d is invalid, but a later one is valid and the machine has not restarted",
			missing)
		return r, &CorruptionError{File: file, Position: r.end, Detail: detail}
	}

	r.unprovenFrom = r.end
	if unproven := r.last.sequence - r.last.durable; unproven <= uint64(len(starts)) && unproven > 0 {
		r.unprovenFrom = starts[len(starts)-int(unproven)]
	}
	r.tornBytes = int64(len(bytes.TrimRight(b[r.end:], "\x00")))
	return r, nil
}

// readChain applies the valid records at the start of b and returns their positions.
func (r *recovery) readChain(file string, b []byte) (starts []int64, err error) {
	for r.end < int64(len(b)) {
		at, payload, sum, size, ok := readRecord(b[r.end:])
		first := r.end == 0
		linked := at.previous == r.sum && (first || at.sequence == r.last.sequence+1)
		if !ok || !linked {
			break
		}

		// The record was written whole, so no error from here on is a torn write.
		record, err := parsePayload(payload)
		if err == nil && first != (record.recordType == recordNode) {
			err = errors.New("the first record, and no other, must be a node record")
		}
		if err == nil && at.durable < r.last.durable {
			err = fmt.Errorf("durable sequence decreases from %d to %d", r.last.durable, at.durable)
		}
		if err == nil {
			err = r.table.apply(record, at.sequence)
		}
		if newer, ok := errors.AsType[*newerError](err); ok {
			return nil, &seglog.NewerFormatError{File: file, Position: r.end, Detail: newer.detail}
		}
		if err != nil {
			return nil, &CorruptionError{File: file, Position: r.end, Detail: err.Error()}
		}

		starts = append(starts, r.end)
		r.last = at
		r.sum = sum
		r.end += int64(size)
	}

	// A generation gets its name only when it is durable, so its start cannot be torn.
	if len(starts) == 0 {
		return nil, &CorruptionError{File: file, Detail: "first record is invalid"}
	}
	return starts, nil
}

// searchRecords looks at each multiple of 8 in b for valid records with a sequence of at least
// from. durable is the highest durable sequence among them.
func searchRecords(b []byte, from uint64) (found bool, durable uint64) {
	for pos := 0; pos < len(b); {
		at, _, _, size, ok := readRecord(b[pos:])
		if !ok {
			pos += stateAlign
			continue
		}

		if at.sequence >= from {
			found = true
			durable = max(durable, at.durable)
		}
		pos += size
	}
	return found, durable
}

// The sync mark is a file with the sequence up to which the state file was synced. It is written
// after each successful sync, before that sync is reported. It is synced only in the background, so
// a power loss may leave an older one. A failed sync needs no record, which the disk might reject:
// what it may have lost is above the sync mark.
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
		_ = file.SyncData()
		_ = file.Close()
	}
}

// readSyncMark returns the sequence up to which records were synced. An invalid mark shows nothing.
// exists is false if there is no file, as in the oldest directories.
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
