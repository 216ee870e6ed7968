package prefix

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Cut durably removes the batches whose last offset is at least end, and lowers the start, the
// clean point and the tombstone floor to at most end. The last batch that is left is extended to
// the new clean point, and without one the start moves there; see Pass.extend. Cut does nothing if
// no field is above end. Repeat it after an error or a crash.
func (s *Store) Cut(end batch.Offset) error {
	if err := s.cut(end); err != nil {
		return fmt.Errorf("cut compacted prefix at offset %d: %w", end, err)
	}
	return nil
}

// CheckCut writes and removes the files that Cut would write, so that a caller finds corruption or
// a full disk before it commits to the cut.
func (s *Store) CheckCut(end batch.Offset) error {
	p := s.BeginPass()
	defer p.Close()
	if _, err := p.prepareCut(end); err != nil {
		return fmt.Errorf("cut compacted prefix at offset %d: %w", end, err)
	}
	return nil
}

func (s *Store) cut(end batch.Offset) error {
	var p *Pass
	err := s.change(func() error {
		s.supersede()
		s.pendingTrim = min(s.pendingTrim, end)
		p = s.BeginPass()
		return nil
	})
	if m := s.Manifest(); err != nil || m.CleanPoint <= end && m.Floor <= end {
		return err
	}
	defer p.Close()
	m, err := p.prepareCut(end)
	if err != nil {
		return err
	}
	return s.change(func() error {
		if p.Superseded() || s.staged != nil {
			return ErrSuperseded
		}
		s.supersede() // a pass that began during the cut has read the old files
		return p.commit(m.trimmed(min(s.Manifest().Start, end)), nil)
	})
}

// prepareCut writes the files for a cut, and returns its manifest.
func (p *Pass) prepareCut(end batch.Offset) (Manifest, error) {
	pin := p.store.Pin()
	m := pin.Manifest()
	p.held = append(p.held, pin.held...) // the pass ends the pin's holds
	m.Floor = min(m.Floor, end)
	if m.CleanPoint <= end {
		return m, nil
	}
	rest := m.filesFrom(end)
	m.Files = slices.Clip(m.Files[:len(m.Files)-len(rest)])
	if len(rest) > 0 && rest[0].First < end {
		kept, err := p.copyFile(rest[0], end, func(_ batch.Header, data []byte) []byte { return data })
		if err != nil {
			return m, err
		}
		m.Files = append(m.Files, kept...)
	}
	m.Start, m.CleanPoint = min(m.Start, end), end
	return p.extend(m.trimmed(m.Start))
}

// extend returns m with a last batch that ends at the clean point, or with the start there if it
// has no batch. A consumer advances only by batches, so it would otherwise wait before the end of
// the log until a new record arrives.
func (p *Pass) extend(m Manifest) (Manifest, error) {
	n := len(m.Files) - 1
	if n < 0 {
		return m.trimmed(m.CleanPoint), nil
	}
	last := m.Files[n]
	if last.Next == m.CleanPoint {
		return m, nil
	}
	extended, err := p.copyFile(last, last.Next, func(h batch.Header, data []byte) []byte {
		if h.NextOffset() < last.Next {
			return data
		}
		data = slices.Clone(data)
		batch.SetLastOffset(data, min(m.CleanPoint-1, h.BaseOffset+batch.SpanMax-1))
		return data
	})
	m.Files = slices.Concat(m.Files[:n], extended)
	return m, err
}

// copyFile writes the results of edit for the batches of f that end below limit into a new file, if
// there are any.
func (p *Pass) copyFile(f File, limit batch.Offset, edit func(batch.Header, []byte) []byte) ([]File, error) {
	w := p.NewWriter()
	defer w.Abort()
	err := p.store.walkFile(f, 0, limit, func(r *reader, b block) error {
		data, err := r.readBlock(b)
		if err == nil {
			eachIn(data, 0, limit, func(h batch.Header, data []byte) bool {
				err = w.Append(edit(h, data))
				return err == nil
			})
		}
		return err
	})
	if err != nil && err != errStop {
		return nil, err
	}
	return w.finishCopy(f.OldestTombstone)
}

// finishCopy finishes a file with some batches of another, whose oldest tombstone is given. It
// returns no file if there is no batch. The result may claim a tombstone that it lacks, which costs
// the cleaner one needless pass.
func (w *Writer) finishCopy(oldestTombstone batch.Offset) ([]File, error) {
	if w.BatchBytes() == 0 {
		return nil, nil
	}
	if 0 <= oldestTombstone && oldestTombstone < w.file.Next {
		w.NoteTombstone(max(oldestTombstone, w.file.First))
	}
	f, err := w.Finish()
	return []File{f}, err
}
