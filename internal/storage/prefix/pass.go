package prefix

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Pass is a series of changes by the cleaner. It is not safe for concurrent use, and a store should
// have one at a time.
type Pass struct {
	store   *Store
	epoch   int
	held    []File          // finished, but not published
	writers map[*Writer]int // the unfinished ones, with their numbers
	started int
}

// BeginPass starts a pass, which the caller must close. Call it before reading the manifest or the
// batches that the pass depends on. It does not touch the disk.
func (s *Store) BeginPass() *Pass {
	return &Pass{store: s, epoch: s.currentEpoch(), writers: map[*Writer]int{}}
}

// NewWriter starts a file. It does not touch the disk.
func (p *Pass) NewWriter() *Writer {
	w := &Writer{pass: p, file: File{MaxTimestamp: -1, OldestTombstone: -1}}
	p.started++
	p.writers[w] = p.started
	return w
}

// Change is one atomic step of a pass.
type Change struct {
	// Remove lists files of the manifest. Those that Trim has removed meanwhile are ignored.
	Remove []File
	// Add lists files that this pass has finished. Those that end at or below the start are dropped.
	// The others must end at or below the new clean point, and overlap no file that stays.
	Add []File
	// Start, CleanPoint and Floor raise the manifest's fields; lower values are ignored. The first
	// change of a prefix must set Start to the log start offset.
	Start, CleanPoint, Floor batch.Offset
}

// Publish durably applies a change, shows it to readers, and removes the replaced files. It fails
// with ErrSuperseded if an install or a cut has begun since BeginPass. After a full disk the same
// change may be published again.
func (p *Pass) Publish(c Change) error {
	s := p.store
	err := s.change(func() error {
		if p.Superseded() || s.staged != nil {
			return ErrSuperseded
		}
		m, err := p.apply(c)
		if err != nil {
			return err
		}
		return p.commit(m, c.Add)
	})
	if err != nil {
		return fmt.Errorf("publish compacted prefix: %w", err)
	}
	return nil
}

// commit makes m current, and ends the pass's holds on the added files. The caller holds changeMu.
func (p *Pass) commit(m Manifest, added []File) error {
	if err := m.validate(); err != nil {
		return err
	}
	if err := p.store.commit(m); err != nil {
		return err
	}
	for _, f := range added {
		if i := slices.Index(p.held, f); i >= 0 {
			p.held = slices.Delete(p.held, i, i+1)
			p.store.release([]File{f})
		}
	}
	return nil
}

// apply returns the current manifest with a change applied.
func (p *Pass) apply(c Change) (Manifest, error) {
	m := p.store.Manifest()
	removed := map[File]bool{}
	for _, f := range c.Remove {
		removed[f] = true
		if f.Next > m.Start && !m.lists(f) {
			return m, fmt.Errorf("file %s to remove is not in the manifest", f.Name())
		}
	}
	for _, f := range c.Add {
		if !slices.Contains(p.held, f) {
			return m, fmt.Errorf("file %s to add was not written by this pass", f.Name())
		}
	}
	m.Files = append(slices.DeleteFunc(slices.Clone(m.Files), func(f File) bool { return removed[f] }), c.Add...)
	slices.SortFunc(m.Files, func(a, b File) int { return cmp.Compare(a.Next, b.Next) })
	m.CleanPoint, m.Floor = max(m.CleanPoint, c.CleanPoint), max(m.Floor, c.Floor)
	return m.trimmed(max(c.Start, p.store.pendingTrim)), nil
}

// Superseded reports whether Publish would fail because an install or a cut has begun since
// BeginPass. It does not wait for the disk.
func (p *Pass) Superseded() bool { return p.epoch != p.store.currentEpoch() }

// Close aborts the pass's writers and removes the files that it has not published.
func (p *Pass) Close() {
	for _, w := range slices.SortedFunc(maps.Keys(p.writers), func(a, b *Writer) int { return p.writers[a] - p.writers[b] }) {
		w.Abort()
	}
	p.store.lockAndRelease(&p.held)
}

func (s *Store) currentEpoch() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.epoch
}

// supersede prevents each current Pass and Keys from publishing.
func (s *Store) supersede() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch++
}
