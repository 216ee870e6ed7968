package prefix

// shrinkStepBytes is how much of a replaced file is freed at once. Freeing takes about 1 ms per MiB
// on a file system that discards blocks, and the syncs of produce requests wait behind it.
const shrinkStepBytes = 2 << 20

// releaseGradually ends the caller's hold on a replaced file. If that is the last one, it shrinks the
// file in steps before it removes it, and calls pause between them. After an error of pause it
// removes the rest at once.
func (s *Store) releaseGradually(f File, pause func() error) (err error) {
	path, ok := s.releaseToTemporary(f)
	if !ok {
		return nil
	}
	// Shrinking only spreads the cost of the removal, so its errors do not matter.
	if file, openErr := s.cfg.FS.Open(path); openErr == nil {
		for size := f.Bytes - shrinkStepBytes; size > 0 && err == nil && file.Truncate(size) == nil; size -= shrinkStepBytes {
			err = pause()
		}
		_ = file.Close()
	}
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	s.remove(path)
	return err
}

// releaseToTemporary is like release, but gives the file a temporary name instead of removing it, so
// that no part of a file exists under the name of the whole. ok is false if nothing is left to remove.
func (s *Store) releaseToTemporary(f File) (path string, ok bool) {
	s.changeMu.Lock()
	defer s.changeMu.Unlock()
	if len(s.unhold([]File{f})) == 0 || s.closed.Load() {
		return "", false
	}
	path = s.nextTemporary()
	if err := s.cfg.FS.Rename(s.cfg.path(f.Name()), path); err != nil {
		s.remove(s.cfg.path(f.Name()))
		return "", false
	}
	return path, true
}
