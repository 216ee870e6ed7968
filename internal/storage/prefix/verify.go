package prefix

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// verifyChunk is the number of bytes that VerifyFile reads at a time.
const verifyChunk = 256 << 10

// Verify calls VerifyFile for each file of the current manifest, and returns the first error.
func (s *Store) Verify(pace func(bytes int) error) error {
	for _, f := range s.Manifest().AllFiles() {
		if err := s.VerifyFile(f, pace); err != nil {
			return err
		}
	}
	return nil
}

// VerifyFile reads a whole file from the disk and checks its size and SHA-256. It returns nil for a
// file that has left the manifest. If pace is not nil, it is called before each read of at most
// 256 KiB and may wait; its error ends the call and is returned unchanged.
func (s *Store) VerifyFile(f File, pace func(bytes int) error) error {
	// Unlike withManifest, this does not start again whenever the manifest changes: key runs change it
	// more often than a large file can be read.
	for !s.closed.Load() {
		epoch, m := s.currentEpoch(), s.current.Load()
		if !m.lists(f) {
			return nil
		}
		stopped, err := s.verifyFile(f, pace)
		if err == nil {
			return stopped
		}
		if c, ok := errors.AsType[*seglog.CorruptionError](err); ok && c.Detail == fileMissing && s.current.Load() != m {
			continue // the file may have been removed and written again
		}
		if s.Manifest().lists(f) && s.currentEpoch() == epoch && !s.closed.Load() {
			s.noteCorruption(err)
			return err
		}
	}
	return fs.ErrClosed
}

// verifyFile returns the error of pace as stopped.
func (s *Store) verifyFile(f File, pace func(bytes int) error) (stopped, err error) {
	r, err := s.openFile(f)
	if err != nil {
		return nil, err
	}
	defer r.close()
	sum, err := r.hash(f.Bytes, func(bytes int) bool {
		if pace != nil {
			stopped = pace(bytes)
		}
		return stopped == nil
	})
	if err != nil || stopped != nil {
		return stopped, err
	}
	if sum != f.SHA256 {
		return nil, r.locateCorruption(f)
	}
	s.forgetCorruption(f)
	return nil, nil
}

// hash returns the SHA-256 of the file, which must have the given size. It stops early if proceed
// returns false.
func (r *reader) hash(size int64, proceed func(bytes int) bool) (sum [sha256.Size]byte, err error) {
	actual, err := r.file.Size()
	if err != nil {
		return sum, readFailure(r.path, 0, err)
	}
	if actual != size {
		return sum, corruptf(r.path, min(actual, size), "file has %d bytes, expected %d", actual, size)
	}
	r.file.DropCache(0, size)
	hash := sha256.New()
	for position := int64(0); position < size; position += verifyChunk {
		b := r.buffer(int(min(verifyChunk, size-position)))
		if !proceed(len(b)) {
			return sum, nil
		}
		if err := r.readAt(b, position); err != nil {
			return sum, err
		}
		hash.Write(b)
	}
	return [sha256.Size]byte(hash.Sum(nil)), nil
}

// locateCorruption returns the error for a file with a wrong SHA-256, with a position if possible.
func (r *reader) locateCorruption(f File) error {
	if f.keyRun {
		return corruptf(r.path, 0, "SHA-256 mismatch")
	}
	if err := r.loadIndex(f); err != nil {
		return err
	}
	for _, b := range r.blocks {
		if _, err := r.readBlock(b); err != nil {
			return err
		}
	}
	return corruptf(r.path, 0, "SHA-256 mismatch outside the batches")
}

// Corruption returns the latest corruption that any read has found in a file of the current
// manifest, or nil. It ends when that file leaves the manifest, is received again or passes
// VerifyFile. It does not wait for the disk.
func (s *Store) Corruption() *seglog.CorruptionError {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.corruption != nil && !slices.ContainsFunc(s.Manifest().AllFiles(), s.isCorruptLocked) {
		s.corruption = nil
	}
	return s.corruption
}

func (s *Store) isCorruptLocked(f File) bool {
	return s.corruption != nil && s.corruption.File == s.cfg.path(f.Name())
}

// noteCorruption remembers err if it is corruption, unless that would hide corruption of a listed
// file behind that of one that is only pinned.
func (s *Store) noteCorruption(err error) {
	corruption, ok := errors.AsType[*seglog.CorruptionError](err)
	if !ok {
		return
	}

	s.mu.Lock()
	listed := slices.ContainsFunc(s.Manifest().AllFiles(), func(f File) bool { return s.cfg.path(f.Name()) == corruption.File })
	news := listed && (s.corruption == nil || s.corruption.File != corruption.File)
	if listed {
		s.corruption = corruption
	}
	notify := s.onCorruption
	s.mu.Unlock()

	if news && notify != nil {
		notify()
	}
}

// OnCorruption sets the function that is called when Corruption names another file, whichever read
// has found it corrupt. It must not block.
func (s *Store) OnCorruption(notify func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onCorruption = notify
}

func (s *Store) forgetCorruption(f File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isCorruptLocked(f) {
		s.corruption = nil
	}
}

// ScrubManifest reads the manifest from the disk. If it is corrupt, missing or outdated,
// ScrubManifest returns that as found and writes it again from memory. It does nothing without a
// manifest, or during an install.
func (s *Store) ScrubManifest() (found, err error) {
	err = s.change(func() error {
		current := s.Manifest()
		if current.Generation == 0 || s.staged != nil {
			return nil
		}
		cfg := s.cfg
		cfg.Recorded = current.Generation
		_, err := cfg.currentManifest(nil)
		if !isCorruption(err) {
			return err
		}
		found = err
		return s.commit(current)
	})
	if err != nil {
		err = fmt.Errorf("scrub manifest: %w", err)
	}
	return found, err
}
