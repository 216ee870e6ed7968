package prefix

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// KeyRunFile describes a key run of the given size that has rows for offsets in [first, next).
func KeyRunFile(first, next batch.Offset, rows, bytes int64, sum [sha256.Size]byte) File {
	return File{First: first, Next: next, Records: rows, Bytes: bytes, SHA256: sum, MaxTimestamp: -1, OldestTombstone: -1, keyRun: true}
}

// Keys changes the key runs of a store until the next install or cut (invariant 7). It is safe for
// concurrent use, also beside a Pass.
type Keys struct {
	store *Store
	epoch int
}

// Keys starts a series of changes to the key runs. It does not touch the disk, and needs no Close.
func (s *Store) Keys() *Keys { return &Keys{store: s, epoch: s.currentEpoch()} }

// Hold returns the current manifest's runs, which the caller must release, and its KeysEnd. It does
// not wait for the disk.
func (k *Keys) Hold() (runs []*Run, end batch.Offset) {
	s := k.store
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.Manifest()
	s.holdLocked(m.Runs)
	for _, f := range m.Runs {
		runs = append(runs, &Run{File: f, store: s})
	}
	return runs, m.KeysEnd
}

// KeyChange is one atomic change of the key runs.
type KeyChange struct {
	// Remove lists runs of the manifest.
	Remove []File
	// Add lists runs that the caller holds. They must end at or below the new KeysEnd, and overlap no
	// run that stays.
	Add []*Run
	// End raises KeysEnd. A lower value is ignored unless Cut is set.
	End batch.Offset
	Cut bool
}

// Publish durably applies a change to the current manifest, and removes the replaced runs that
// nothing holds. It writes nothing if the manifest would stay the same. It fails with ErrSuperseded
// if an install or a cut has begun since Store.Keys. After a full disk the change may be published
// again.
func (k *Keys) Publish(c KeyChange) error {
	s := k.store
	err := s.change(func() error {
		if k.epoch != s.currentEpoch() || s.staged != nil {
			return ErrSuperseded
		}
		old := s.Manifest()
		m, err := c.apply(old)
		if err != nil || m.KeysEnd == old.KeysEnd && slices.Equal(m.Runs, old.Runs) {
			return err
		}
		return s.commit(m)
	})
	if err != nil {
		return fmt.Errorf("publish key runs: %w", err)
	}
	return nil
}

// apply returns m with the change applied.
func (c KeyChange) apply(m Manifest) (Manifest, error) {
	for _, f := range c.Remove {
		if !f.keyRun || !m.lists(f) {
			return m, fmt.Errorf("run %s to remove is not in the manifest", f.Name())
		}
	}
	m.Runs = slices.DeleteFunc(slices.Clone(m.Runs), func(f File) bool { return slices.Contains(c.Remove, f) })
	for _, r := range c.Add {
		if r.released.Load() {
			return m, fmt.Errorf("run %s to add was released", r.Name())
		}
		m.Runs = append(m.Runs, r.File)
	}
	slices.SortFunc(m.Runs, func(a, b File) int { return cmp.Compare(a.Next, b.Next) })
	if c.Cut || c.End > m.KeysEnd {
		m.KeysEnd = c.End
	}
	return m, m.validate()
}

// Run is a hold on a key run: the file stays on disk, even if it leaves the manifest. It is safe for
// concurrent use.
type Run struct {
	File
	store    *Store
	released atomic.Bool
}

// Hold returns another hold on the run, which must not be released yet. It does not wait for the disk.
func (r *Run) Hold() *Run {
	s := r.store
	s.mu.Lock()
	defer s.mu.Unlock()
	invariant.Check(!r.released.Load(), "key run is held again after its release")
	s.holds[r.File]++
	return &Run{File: r.File, store: s}
}

// Release ends the hold, and may be called again. If nothing else holds or lists the run, it removes
// the file; only then does it wait for the disk.
func (r *Run) Release() { _ = r.ReleaseGradually(func() error { return nil }) } // only pause can fail

// ReleaseGradually is Release, and calls pause between the steps in which a large file is freed. pause
// may sleep. After its error, which is returned, the rest of the file is removed at once.
func (r *Run) ReleaseGradually(pause func() error) error {
	s := r.store
	switch {
	case r.released.Swap(true) || s.unholdShared(r.File):
	case r.Bytes > shrinkStepBytes:
		return s.releaseGradually(r.File, pause)
	default:
		s.lockAndRelease(&[]File{r.File})
	}
	return nil
}

// Corruptf returns a *seglog.CorruptionError for a position in the run, and records it for
// Store.Corruption.
func (r *Run) Corruptf(position int64, format string, args ...any) error {
	return r.failure(corruptf(r.store.cfg.path(r.Name()), position, format, args...))
}

// failure records the error of a read. Without the hold the file may be gone, which is no corruption.
func (r *Run) failure(err error) error {
	if r.released.Load() || r.store.closed.Load() {
		return fs.ErrClosed
	}
	r.store.noteCorruption(err)
	return err
}

// RunReader is an open key run. It is safe for concurrent use.
type RunReader struct {
	run  *Run
	file reader
}

// Open opens the run's file. The caller must close the reader. The errors are those of ReadAt.
func (r *Run) Open() (*RunReader, error) {
	path := r.store.cfg.path(r.Name())
	file, err := r.store.cfg.FS.Open(path)
	if err != nil {
		return nil, r.failure(readFailure(path, 0, err))
	}
	return &RunReader{run: r, file: reader{file: file, path: path}}, nil
}

// ReadAt fills p from a position on, unverified. A missing, short or unreadable file is a
// *seglog.CorruptionError, which Store.Corruption then reports. Once the Run is released or the store
// closed, a failure is fs.ErrClosed.
func (r *RunReader) ReadAt(p []byte, position int64) error {
	if err := r.file.readAt(p, position); err != nil {
		return r.run.failure(err)
	}
	return nil
}

// Close closes the file.
func (r *RunReader) Close() { _ = r.file.file.Close() } // nothing was written
