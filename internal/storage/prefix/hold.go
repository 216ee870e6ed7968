package prefix

import (
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"
)

// hold keeps files on disk until they are released. Each must be held already, or the caller must
// have created it under changeMu.
func (s *Store) hold(files []File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holdLocked(files)
}

func (s *Store) holdLocked(files []File) {
	for _, f := range files {
		if s.holds == nil {
			s.holds = map[File]int{}
		}
		s.holds[f]++
	}
}

// holdUnrecorded holds files until the next manifest becomes current. The caller holds changeMu.
func (s *Store) holdUnrecorded(files []File) {
	known := make(map[File]bool, len(s.unrecorded))
	for _, f := range s.unrecorded {
		known[f] = true
	}
	added := slices.DeleteFunc(slices.Clone(files), func(f File) bool { return known[f] })
	s.hold(added)
	s.unrecorded = append(s.unrecorded, added...)
}

// release ends one hold on each file, and removes the files that have no other. The caller holds
// changeMu.
func (s *Store) release(files []File) {
	for _, f := range s.unhold(files) {
		s.remove(s.forgetAside(f))
	}
}

// unhold ends one hold on each file, and returns those that have no other.
func (s *Store) unhold(files []File) (unused []File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range files {
		s.holds[f]--
		if s.holds[f] == 0 {
			delete(s.holds, f)
			unused = append(unused, f)
		}
	}
	return unused
}

// unholdShared ends one hold on a file unless it is the last, and reports whether it did.
func (s *Store) unholdShared(f File) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holds[f] <= 1 {
		return false
	}
	s.holds[f]--
	return true
}

// remove removes a file that nothing needs. The caller holds changeMu. EraseHidden repeats a removal
// that fails, and Recover one that is lost in a crash.
func (s *Store) remove(path string) {
	if !s.closed.Load() && s.cfg.FS.Remove(path) != nil {
		s.unremoved = append(s.unremoved, path)
	}
}

// lockAndRelease releases *files and clears the list.
func (s *Store) lockAndRelease(files *[]File) {
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	s.release(*files)
	*files = nil
}

// Pin keeps the files of one manifest on disk, for a transfer or a backup. It is safe for
// concurrent use.
type Pin struct {
	store    *Store
	manifest Manifest
	held     []File // guarded by store.changeMu
	released atomic.Bool
}

// Pin pins the current manifest. It does not wait for the disk. The caller must call Release.
func (s *Store) Pin() *Pin { return s.PinPart(func(m Manifest) Manifest { return m }) }

// PinPart is Pin for the part of the current manifest that part returns. part must not add files or
// call the store.
func (s *Store) PinPart(part func(Manifest) Manifest) *Pin {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := part(s.Manifest())
	files := m.AllFiles()
	s.holdLocked(files)
	return &Pin{store: s, manifest: m, held: files}
}

// Outdated reports whether a pinned file has left the store's manifest, and so takes extra space.
// It does not wait for the disk.
func (p *Pin) Outdated() bool {
	current := p.store.Manifest()
	unlisted := func(f File) bool { return !current.lists(f) }
	return current.Generation != p.manifest.Generation &&
		(slices.ContainsFunc(p.manifest.Files, unlisted) || slices.ContainsFunc(p.manifest.Runs, unlisted))
}

// Manifest returns the pinned manifest.
func (p *Pin) Manifest() Manifest { return p.manifest }

// ReadAt fills b with the raw bytes of a pinned file from a position on. It does not verify them:
// the recipient checks the SHA-256, and after a mismatch the sender should call Store.VerifyFile.
// It fails with fs.ErrClosed once Release has begun, which may have removed the file.
func (p *Pin) ReadAt(f File, b []byte, position int64) error {
	s := p.store
	if !p.manifest.lists(f) || position < 0 || int64(len(b)) > f.Bytes-position {
		return fmt.Errorf("read %d bytes at %d of %s: not within a pinned file", len(b), position, f.Name())
	}
	r, err := s.openFile(f)
	if err == nil {
		err = r.readAt(b, position)
		r.close()
	}
	if s.closed.Load() || p.released.Load() {
		return fs.ErrClosed
	}
	s.noteCorruption(err)
	return err
}

// Release ends the pin, and removes the files that only it has kept. It may wait for the disk, and
// may be called again.
func (p *Pin) Release() {
	p.released.Store(true)
	p.store.lockAndRelease(&p.held)
}

func (m Manifest) lists(f File) bool {
	rest := m.Files
	if f.keyRun {
		rest = m.Runs
	}
	rest = endingAbove(rest, f.First)
	return len(rest) > 0 && rest[0] == f
}
