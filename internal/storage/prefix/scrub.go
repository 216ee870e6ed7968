package prefix

import "fmt"

// ScrubManifest reads the manifest from the disk. If it is corrupt, missing or outdated, ScrubManifest
// returns that as found and writes it again from memory. It does nothing without a manifest, or during
// an install.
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
