package prefix

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// EraseHidden replaces the first file with a copy that lacks the batches below the start, if it has
// any. It is a Pass. pace is told the size of each batch to be written, and its error ends the call.
// It first repeats the removals that have failed.
func (s *Store) EraseHidden(pace func(bytes int) error) error {
	if err := s.change(s.retryRemovals); err != nil {
		return fmt.Errorf("remove replaced prefix file: %w", err)
	}
	p := s.BeginPass()
	m := s.Manifest()
	if len(m.Files) == 0 || m.Files[0].First >= m.Start {
		return nil
	}
	defer p.Close()
	f, w := m.Files[0], p.NewWriter()
	err := s.EachBatch(m.Start, f.Next, func(h batch.Header, data []byte) error {
		if h.BaseOffset == f.First {
			return errNothingHidden
		}
		if err := pace(len(data)); err != nil {
			return err
		}
		return w.Append(data)
	})
	if errors.Is(err, errNothingHidden) {
		return nil
	}
	var kept []File
	if err == nil {
		kept, err = w.finishCopy(f.OldestTombstone)
	}
	if err != nil {
		return fmt.Errorf("erase compacted prefix below offset %d: %w", m.Start, err)
	}
	return p.Publish(Change{Remove: []File{f}, Add: kept})
}

var errNothingHidden = errors.New("the start is within the first batch")

// retryRemovals removes the files in s.unremoved. The caller holds changeMu.
func (s *Store) retryRemovals() error {
	for ; len(s.unremoved) > 0; s.unremoved = s.unremoved[1:] {
		if err := s.cfg.FS.Remove(s.unremoved[0]); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
