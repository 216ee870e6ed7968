package seglog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
)

// The corruption marker is a file that lists a log's corrupt segments. It exists only while there
// are any.
//
//	at  size  field
//	 0     4  magic "OMC1"
//	 4  12 n  per segment, ascending: first index u64, position u32
//	       4  CRC of all earlier bytes
const (
	markerName     = "corrupt"
	markerMagic    = "OMC1"
	markerRowSize  = 12
	maxMarkerBytes = 16 << 20 // more than a million segments
)

func encodeMarker(marks map[Index]mark) []byte {
	b := []byte(markerMagic)
	for _, first := range slices.Sorted(maps.Keys(marks)) {
		b = binary.BigEndian.AppendUint64(b, uint64(first))
		b = binary.BigEndian.AppendUint32(b, uint32(marks[first].position))
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// parseMarker returns the marks in b, or nil if b is invalid.
func parseMarker(b []byte) map[Index]mark {
	end := len(b) - crc32.Size
	if end < len(markerMagic) || string(b[:len(markerMagic)]) != markerMagic || (end-len(markerMagic))%markerRowSize != 0 ||
		binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil
	}
	marks, previous := map[Index]mark{}, Index(0)
	for row := range slices.Chunk(b[len(markerMagic):end], markerRowSize) {
		first := Index(binary.BigEndian.Uint64(row))
		if first <= previous {
			return nil
		}
		marks[first], previous = mark{position: int64(binary.BigEndian.Uint32(row[8:]))}, first
	}
	return marks
}

// readMarker returns the marks in the file, or nil if it is invalid or unreadable.
func readMarker(cfg Config) map[Index]mark {
	file, err := cfg.FS.Open(filepath.Join(cfg.Dir, markerName))
	if err != nil {
		return nil
	}
	var b []byte
	size, err := file.Size()
	if err == nil && size <= maxMarkerBytes {
		b = make([]byte, size)
		err = readFull(file, b, 0)
	}
	if errors.Join(err, file.Close()) != nil {
		return nil
	}
	return parseMarker(b)
}

// loadMarks restores the marks of the segments that Open has not scanned; it has found the others
// intact. If the marker is invalid, any of them may be the corrupt one.
func (l *Log) loadMarks(unscanned []*segment) {
	stored := readMarker(l.cfg)
	for _, s := range unscanned {
		if m, marked := stored[s.first]; marked || stored == nil {
			l.marks[s.first] = m
		}
	}
	l.publishMarks()
	l.marksUnsaved = len(stored) == 0 || len(stored) != len(l.marks)
}

// SaveCorrupt makes CorruptSegments durable, so that the next Open restores them. It does nothing
// if they have not changed. After an error other than vfs.ErrSync the call may be retried.
func (l *Log) SaveCorrupt() error {
	l.removal.Lock() // Close waits, so no file is created in a directory that is being removed
	defer l.removal.Unlock()
	l.mu.Lock()
	marks, unsaved, err := maps.Clone(l.marks), l.marksUnsaved && !l.closed, l.failed
	l.marksUnsaved = false
	l.mu.Unlock()
	if !unsaved {
		return nil
	}
	if err == nil { // (L8)
		err = l.failSync(writeMarker(l.cfg, marks))
	}
	if err == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.marksUnsaved = true
	return fmt.Errorf("save corruption marker of log %s: %w", l.cfg.Dir, err)
}

// writeMarker atomically and durably replaces the marker, or removes it if there are no marks.
func writeMarker(cfg Config, marks map[Index]mark) error {
	name := filepath.Join(cfg.Dir, markerName)
	if len(marks) > 0 {
		return copyToFile(cfg, name, encodeMarker(marks), nil, 0, 0)
	}
	if err := cfg.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return cfg.syncDir()
}
