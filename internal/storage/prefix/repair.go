package prefix

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// quarantineChunk is the unit in which a corrupt file is copied.
const quarantineChunk = 64 << 10

// Repair durably replaces the manifest with one that lists only intact batches, so that the
// unreadable ranges of Inspect look like the offset gaps of compaction. It raises the start and the
// clean point to at least the given offsets, and extends the last batch as Store.Cut does. Each
// corrupt file is first kept as a quarantine file. The same manifest has the key runs of rekey,
// or the intact ones if that is nil. The Salvage must not be used afterward. After an error or a
// crash all is either repaired or as it was.
func (s *Salvage) Repair(start, cleanPoint batch.Offset, rekey Rekey) error {
	if err := s.repair(start, cleanPoint, rekey); err != nil {
		return fmt.Errorf("repair compacted prefix: %w", err)
	}
	return nil
}

func (s *Salvage) repair(start, cleanPoint batch.Offset, rekey Rekey) error {
	store := New(s.cfg)
	store.written = s.manifest.Generation
	// The pass is never closed: it may write a file that equals one which is here already, and must
	// not remove it. Store.Recover removes what the manifest does not list.
	pass := store.BeginPass()
	m := s.manifest
	m.Files, m.CleanPoint = nil, max(m.CleanPoint, cleanPoint)
	for i := range s.files {
		v, err := s.surveyed(i)
		if err != nil {
			return err
		}
		kept, err := s.repairFile(pass, v)
		if err != nil {
			return err
		}
		m.Files = append(m.Files, kept...)
	}
	for _, v := range s.rejected {
		if err := store.quarantine(v.name); err != nil {
			return err
		}
	}
	if s.lost != nil {
		if err := store.quarantine(ManifestName); err != nil {
			return err
		}
	}
	err := s.repairRuns(store, &m, rekey)
	if err == nil && m.Compacted() {
		m, err = pass.extend(m.trimmed(start))
	}
	if err != nil {
		return err
	}
	return commitRepair(pass, m)
}

func commitRepair(pass *Pass, m Manifest) error {
	return pass.store.change(func() error {
		if err := pass.store.syncDir(); err != nil { // quarantine files, and names found without a manifest
			return err
		}
		return pass.commit(m, nil)
	})
}

// repairFile returns the file itself if it is intact, and otherwise a copy of its intact batches,
// if there are any.
func (s *Salvage) repairFile(pass *Pass, v survey) ([]File, error) {
	if len(v.findings) == 0 && v.from <= v.file.First {
		return []File{v.file}, nil
	}
	if len(v.findings) > 0 {
		if err := pass.store.quarantine(v.name); err != nil {
			return nil, err
		}
	}
	w := pass.NewWriter()
	defer w.Abort()
	err := s.eachBlock(v, v.from, math.MaxInt64, func(r *reader, b block) error {
		data, err := r.readBlock(b)
		if err == nil {
			eachIn(data, v.from, math.MaxInt64, func(h batch.Header, data []byte) bool {
				if h.BaseOffset >= v.from {
					err = w.Append(data)
				}
				return err == nil
			})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return w.finishCopy(v.file.OldestTombstone)
}

// quarantine keeps a corrupt file, if it exists, without syncing the directory. The file keeps its own
// name too, because the manifest still lists it.
func (s *Store) quarantine(name string) error {
	path := s.cfg.path(name)
	err := s.copyFile(path, path+vfs.QuarantineSuffix)
	if fault := vfs.AsFault(err); fault == nil || fault.Path != path {
		return err
	}

	// An unreadable page cannot be copied, but a rescue tool may still read it from the file itself.
	kept, err := vfs.QuarantineName(s.cfg.FS, path)
	if err != nil {
		return err
	}
	if err := s.cfg.FS.Link(path, kept); !vfs.IsUnreadable(err) { // a bad inode cannot be removed either
		return err
	}
	return nil
}

// copyFile copies the file at path, if it exists, without syncing the directory.
func (s *Store) copyFile(path, to string) (err error) {
	file, err := s.cfg.FS.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	size, err := file.Size()
	if err != nil {
		return err
	}

	out, err := s.lockAndCreate()
	if err != nil {
		return err
	}
	defer out.abort(nil)
	r := reader{file: file, path: path}
	for position := int64(0); position < size; position += quarantineChunk {
		b := r.buffer(int(min(quarantineChunk, size-position)))
		if err := r.readAt(b, position); err != nil {
			return err
		}
		if err := out.write(b); err != nil {
			return err
		}
	}

	if err := out.syncAndClose(); err != nil {
		return err
	}
	return s.cfg.FS.Rename(out.path, to)
}

// IsRunName reports whether a name or path is that of a key run.
func IsRunName(name string) bool { return strings.HasSuffix(name, runSuffix) }

// Rekey returns the key runs and the KeysEnd of a repaired manifest, given the intact runs. It
// writes new runs through keys, and must neither publish nor release any.
type Rekey func(keys *Keys, intact []*Run) ([]File, batch.Offset, error)

// verifyRuns returns the corruption of each key run that has any. It reads them once.
func (s *Salvage) verifyRuns() (map[File]*seglog.CorruptionError, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.badRuns != nil {
		return s.badRuns, nil
	}
	bad, store := map[File]*seglog.CorruptionError{}, New(s.cfg)
	for _, f := range s.manifest.Runs {
		_, err := store.verifyFile(f, nil)
		if corruption, ok := errors.AsType[*seglog.CorruptionError](err); ok {
			bad[f] = corruption
		} else if err != nil {
			return nil, fmt.Errorf("read key run: %w", err)
		}
	}
	s.badRuns = bad
	return bad, nil
}

func (s *Salvage) inspectRuns(found *Inspection) error {
	bad, err := s.verifyRuns()
	found.KeysEnd, found.Runs = s.manifest.KeysEnd, s.manifest.Runs
	for _, f := range found.Runs {
		if corruption := bad[f]; corruption != nil {
			found.CorruptRuns, found.Findings = append(found.CorruptRuns, f), append(found.Findings, corruption)
		}
	}
	return err
}

// repairRuns quarantines the corrupt key runs, and sets those of m. rekey may be nil.
func (s *Salvage) repairRuns(store *Store, m *Manifest, rekey Rekey) error {
	bad, err := s.verifyRuns()
	if err != nil {
		return err
	}
	var intact []*Run
	m.Runs = nil
	for _, f := range s.manifest.Runs {
		if bad[f] == nil {
			intact, m.Runs = append(intact, &Run{File: f, store: store}), append(m.Runs, f)
		} else if err := store.quarantine(f.Name()); err != nil {
			return err
		}
	}
	if rekey != nil {
		store.hold(m.Runs)
		m.Runs, m.KeysEnd, err = rekey(store.Keys(), intact)
	}
	return err
}

// RepairKeys is Repair for the key runs alone. The manifest must not be lost.
func (s *Salvage) RepairKeys(rekey Rekey) error {
	if s.lost != nil {
		return fmt.Errorf("repair key runs: %w", s.lost)
	}
	store, m := New(s.cfg), s.manifest
	store.written = m.Generation
	err := s.repairRuns(store, &m, rekey)
	if err == nil {
		err = commitRepair(store.BeginPass(), m)
	}
	if err != nil {
		return fmt.Errorf("repair key runs: %w", err)
	}
	return nil
}
