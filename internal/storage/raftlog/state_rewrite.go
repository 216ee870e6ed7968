package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// mustRewrite reports whether so little of the file is live that it should be rewritten. The caller
// must hold mu.
func (s *StateFile) mustRewrite() bool {
	return s.end >= max(minStateRewriteBytes, 4*(s.table.live+s.table.wal.size()), s.nextRewriteSize)
}

// rewrite replaces the file with one that holds only the live records, which makes everything
// durable. The caller must hold mu throughout, or a concurrent record would be lost with the old
// file; other writers wait for two syncs, once per three times the live size written. An error is
// permanent and leaves all written records in the old file. On a full disk the old file stays in
// use, and the next attempt waits until it has grown.
func (s *StateFile) rewrite() {
	old, oldName := s.file, s.name
	err := s.writeGeneration(s.generation + 1)
	if errors.Is(err, ErrDiskFull) {
		s.nextRewriteSize = s.end + minStateRewriteBytes
		return
	}
	if err != nil {
		s.fail("rewrite", err)
		return
	}
	if err := errors.Join(old.Close(), s.fs.Remove(oldName)); err != nil {
		s.fail("rewrite", fmt.Errorf("remove %s: %w", oldName, err))
	}
}

// writeGeneration durably writes the table, including buffered records, to a new file and makes it
// current. The sequence continues. The file gets its final name only when it is complete, so each
// record may declare all of them durable.
func (s *StateFile) writeGeneration(generation uint64) error {
	records := s.table.records()
	next := link{sequence: s.written, durable: s.written + uint64(len(records))}
	table := newStateTable() // rebuilt, because pending intents get new sequences
	var buf []byte
	for _, r := range records {
		next.sequence++
		if err := table.apply(r, next.sequence); err != nil {
			invariant.Bug("rewrite state file %s: %v", s.name, err)
		}
		buf, next.previous = appendRecord(buf, next, r)
	}
	name := filepath.Join(s.dir, stateName(generation))
	file, err := writeDurable(s.fs, s.dir, name, buf)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	s.file, s.name, s.generation = file, name, generation
	s.table, s.end, s.sum = table, int64(len(buf)), next.previous
	s.written, s.durable = next.sequence, next.sequence
	s.buf, s.nextRewriteSize = s.buf[:0], 0
	return nil
}

// writeDurable atomically and durably creates the file name in dir, replacing any existing file and
// leftovers of an earlier attempt. After ErrDiskFull nothing has changed. seglog.ErrSync means that
// the directory sync failed, and no later sync can tell what is on disk.
func writeDurable(fsys vfs.FS, dir, name string, content []byte) (vfs.File, error) {
	temporary := name + temporarySuffix
	if err := fsys.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	file, err := fsys.Create(temporary)
	if err != nil {
		return nil, asFull(err)
	}
	err = file.WriteVAt([][]byte{content}, 0)
	if err == nil {
		err = file.SyncData()
	}
	if err == nil {
		err = fsys.Rename(temporary, name)
	}
	if err != nil {
		// The file is not in use yet, so a sync that runs out of space is no worse than such a
		// write. On a full disk free the space now; otherwise the next attempt removes the file.
		err = errors.Join(asFull(err), file.Close())
		if errors.Is(err, ErrDiskFull) {
			err = errors.Join(err, fsys.Remove(temporary))
		}
		return nil, err
	}
	if err := fsys.SyncDir(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %w", seglog.ErrSync, err), file.Close())
	}
	return file, nil
}
