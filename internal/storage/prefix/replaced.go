package prefix

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// This file tells the files of the prefix from replaced ones when the manifest is lost.
//
// A pin keeps a replaced file on disk, and a stop or a crash leaves it there until the next start.
// Suppose that it has the value of a key whose tombstone has expired since. If a Salvage took that
// file for a part of the prefix, the deleted key would have its value again.
//
// So a replaced file that stays on disk is set aside under a temporary name, which a Salvage ignores
// and Recover removes. A crash can come before that, however. The prefix is therefore proven only if
// the remains of a corrupt manifest still name all of its files, as they do after a flipped bit.

// setAside renames those of the old files that m does not list, but that are still held. The caller
// holds changeMu. A file that cannot be renamed is as after a crash, so the error is ignored.
func (s *Store) setAside(old []File, m Manifest) {
	for _, f := range old {
		if m.lists(f) || !s.isHeld(f) {
			continue
		}
		if path := s.cfg.path(f.Name()); s.cfg.FS.Rename(path, path+temporarySuffix) == nil {
			s.aside = append(s.aside, f)
			s.unremoved = slices.DeleteFunc(s.unremoved, func(other string) bool { return other == path+temporarySuffix })
		}
	}
}

func (s *Store) isHeld(f File) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.holds[f] > 0
}

// putBack durably undoes setAside for the files that needed selects. A replaced file can be needed
// again, for example as a part of another replica's prefix. The caller holds changeMu.
func (s *Store) putBack(needed func(File) bool) error {
	if !slices.ContainsFunc(s.aside, needed) {
		return nil
	}

	for _, f := range slices.Clone(s.aside) {
		if !needed(f) {
			continue
		}
		path := s.cfg.path(f.Name())
		if err := s.cfg.FS.Rename(path+temporarySuffix, path); err != nil {
			return err
		}
		s.forgetAside(f)
	}
	return s.syncDir()
}

// forgetAside takes a file off the list of those that are set aside, and returns the path that it had
// so far. The caller holds changeMu.
func (s *Store) forgetAside(f File) (path string) {
	path = s.cfg.path(f.Name())
	if at := slices.Index(s.aside, f); at >= 0 {
		s.aside = slices.Delete(s.aside, at, at+1)
		return path + temporarySuffix
	}
	return path
}

// openFile opens a file that may be set aside, or put back, at any time.
func (s *Store) openFile(f File) (*reader, error) {
	path := s.cfg.path(f.Name())
	file, err := s.cfg.FS.Open(path)
	for _, other := range []string{path + temporarySuffix, path} {
		if errors.Is(err, fs.ErrNotExist) {
			file, err = s.cfg.FS.Open(other)
		}
	}
	if err != nil {
		return nil, readFailure(path, 0, err)
	}
	return newReader(file, path), nil
}

// listedInRemains returns the found files that the corrupt manifest lists. ok is false unless it
// is of the current generation, and each of its entries names a key run or a found file.
func (c *Config) listedInRemains(found []survey) (listed []survey, ok bool) {
	b, err := c.readManifestBytes(ManifestName)
	const entriesAt = manifestHeaderSize + manifestFixedSize
	if err != nil || len(b) < entriesAt+4 {
		return nil, false
	}

	// The count shows that the file is not truncated. A crash can leave a generation unrecorded.
	generation, count := Generation(be.Uint64(b[manifestHeaderSize:])), int(be.Uint32(b[entriesAt-4:]))
	entries := b[entriesAt : len(b)-4]
	if generation != c.Recorded && generation != c.Recorded+1 || len(entries) != count*manifestFileSize {
		return nil, false
	}

	for entry := range slices.Chunk(entries, manifestFileSize) {
		sum := entry[manifestFileSize-sha256.Size:]
		suffix := fmt.Sprintf("-%x%s", sum[:16], fileSuffix)

		// Either half of the SHA-256 identifies a file, so the corruption may be in the other one.
		at := slices.IndexFunc(found, func(v survey) bool {
			return strings.HasSuffix(v.name, suffix) || v.file.Bytes > 0 && bytes.Equal(v.file.SHA256[16:], sum[16:])
		})
		if at >= 0 {
			listed = append(listed, found[at])
		} else if entry[0] != fileTypeKeyRun {
			return nil, false
		}
	}
	return listed, true
}
