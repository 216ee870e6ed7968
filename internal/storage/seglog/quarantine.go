package seglog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// A quarantine file holds data removed from a log. It is named after the segment, the position and
// a counter, and this package never touches it again.
const quarantineSuffix = ".cut"

// quarantineName returns the first unused quarantine file name for a position, so earlier files are
// kept.
func quarantineName(cfg Config, first Index, position int64) (string, error) {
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
