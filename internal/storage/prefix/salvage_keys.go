package prefix

import (
	"errors"
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// IsRunName reports whether a name or path is that of a key run.
func IsRunName(name string) bool { return strings.HasSuffix(name, runSuffix) }

// Rekey returns the key runs and the KeysEnd of a repaired manifest, given the intact runs. It writes
// new runs through keys, and must neither publish nor release any.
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
