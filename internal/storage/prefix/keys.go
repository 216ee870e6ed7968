package prefix

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// KeyRunFile describes a key run of the given size that has rows for offsets in [first, next).
func KeyRunFile(first, next batch.Offset, rows, bytes int64, sum [sha256.Size]byte) File {
	return File{First: first, Next: next, Records: rows, Bytes: bytes, SHA256: sum, MaxTimestamp: -1, OldestTombstone: -1, keyRun: true}
}

// Keys changes the key runs of a store until the next install or cut. It is safe for concurrent
// use, also beside a Pass.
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

// Run is a hold on a key run: the file stays on disk, even if it leaves the manifest. It is safe
// for concurrent use.
type Run struct {
	File
	store    *Store
	released atomic.Bool
}

// Release ends the hold, and may be called again. If nothing else holds or lists the run, it
// removes the file; only then does it wait for the disk.
func (r *Run) Release() {
	if !r.released.Swap(true) && !r.store.unholdShared(r.File) {
		r.store.lockAndRelease(&[]File{r.File})
	}
}

// Corruptf returns a *seglog.CorruptionError for a position in the run, and records it for
// Store.Corruption.
func (r *Run) Corruptf(position int64, format string, args ...any) error {
	return r.failure(corruptf(r.store.cfg.path(r.Name()), position, format, args...))
}

// failure records the error of a read. Without the hold the file may be gone, which is no
// corruption.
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
// *seglog.CorruptionError, which Store.Corruption then reports. Once the Run is released or the
// store closed, a failure is fs.ErrClosed.
func (r *RunReader) ReadAt(p []byte, position int64) error {
	if err := r.file.readAt(p, position); err != nil {
		return r.run.failure(err)
	}
	return nil
}

// Close closes the file.
func (r *RunReader) Close() { _ = r.file.file.Close() } // nothing was written

// Gate keeps writes that can wait from taking the last free space. Its methods are called
// concurrently, and may do I/O.
type Gate interface {
	// BeginWrite reports whether bytes may be written. After true, EndWrite must follow.
	BeginWrite(bytes int64) bool
	EndWrite(bytes int64)
}

var errGateClosed = fmt.Errorf("the remaining space is kept for votes, metadata and deletion: %w", vfs.ErrNoSpace)

// RunWriter writes one key run, whose bytes are opaque to this package. After an error it has
// removed the file, and all calls fail. It is not safe for concurrent use.
type RunWriter struct {
	store *Store
	gate  Gate    // may be nil
	out   *output // nil before the first Write
	ended bool
}

// NewWriter starts a run that may take the last free space: a snapshot may wait for it, and the
// deletion of segments for that snapshot. It does not touch the disk. The caller must call Finish
// or Abort.
func (k *Keys) NewWriter() *RunWriter { return &RunWriter{store: k.store} }

// NewMergeWriter is NewWriter for a run that nothing waits for. A write that Config.Gate refuses
// fails as on a full disk.
func (k *Keys) NewMergeWriter() *RunWriter { return &RunWriter{store: k.store, gate: k.store.cfg.Gate} }

// Write implements io.Writer. It does not buffer.
func (w *RunWriter) Write(p []byte) (int, error) {
	if err := w.write(p); err != nil {
		return 0, w.fail(err)
	}
	return len(p), nil
}

func (w *RunWriter) write(p []byte) (err error) {
	if w.ended || w.store.closed.Load() {
		return fs.ErrClosed
	}
	if w.gate != nil {
		if !w.gate.BeginWrite(int64(len(p))) {
			return errGateClosed
		}
		defer w.gate.EndWrite(int64(len(p)))
	}
	if w.out == nil {
		if w.out, err = w.store.lockAndCreate(); err != nil {
			return err
		}
	}
	return w.out.write(p)
}

// Finish makes the run durable, with at least one row for the offsets in [first, next). The caller
// must release the result, whether or not it publishes it.
func (w *RunWriter) Finish(first, next batch.Offset, rows int64) (*Run, error) {
	if w.ended {
		return nil, w.fail(fs.ErrClosed)
	}
	if w.out == nil {
		return nil, w.fail(errors.New("run is empty"))
	}
	f := KeyRunFile(first, next, rows, w.out.size, w.out.sum())
	if !f.valid() {
		return nil, w.fail(fmt.Errorf("invalid run of %d rows and %d bytes for offsets %d to %d", rows, f.Bytes, first, next))
	}
	if err := w.out.keep(f, func() { w.store.forgetCorruption(f) }); err != nil {
		return nil, w.fail(err)
	}
	w.ended, w.out = true, nil
	return &Run{File: f, store: w.store}, nil
}

// Abort removes the file. It does nothing after Finish or an error.
func (w *RunWriter) Abort() { w.end(nil) }

func (w *RunWriter) end(cause error) {
	if w.out != nil {
		w.out.abort(cause)
	}
	w.ended, w.out = true, nil
}

func (w *RunWriter) fail(err error) error {
	w.end(err)
	return fmt.Errorf("write key run: %w", err)
}
