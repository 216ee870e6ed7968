package faultdisk

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// loss is a range of a file that did not reach the disk, because of a failed sync or a power cut. The
// process that wrote it still reads it, as from the page cache, so losses wait in a journal for the
// next process.
type loss struct {
	Path          string
	Offset, Bytes int64
	Old           []byte // what the range had before; zeros follow
}

// journalPath returns the name of the journal, which is next to the data directory.
func journalPath(dir string) string { return filepath.Clean(dir) + ".losses" }

func recordLosses(dir string, losses ...loss) error {
	journal, err := os.OpenFile(journalPath(dir), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("record lost writes: %w", err)
	}
	for _, l := range losses {
		err = errors.Join(err, json.NewEncoder(journal).Encode(l))
	}
	return errors.Join(err, journal.Close())
}

// applyLosses undoes the writes in the journal and removes it.
func applyLosses(dir string) error {
	journal, err := os.ReadFile(journalPath(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read lost writes: %w", err)
	}
	for line := range bytes.Lines(journal) {
		var l loss
		if err := json.Unmarshal(line, &l); err != nil {
			return fmt.Errorf("read lost writes: %w", err)
		}
		if err := l.apply(); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("apply lost writes: %w", err)
		}
	}
	return os.Remove(journalPath(dir))
}

func (l loss) apply() error {
	f, err := os.OpenFile(l.Path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil && info.Size() > l.Offset {
		content := make([]byte, min(l.Bytes, info.Size()-l.Offset))
		copy(content, l.Old)
		_, err = f.WriteAt(content, l.Offset)
	}
	return errors.Join(err, f.Close())
}
