package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// unusedBytesMax is the size of a segment without an entry.
const emptySegmentBytes = seglog.HeaderBytes

// CreateGroup writes a new group's base snapshot and its first segment and records the replica, in this order, all
// durable on return. What a crash in the middle leaves behind has no record in the state file: it was never used and
// is removed and made anew. A directory that holds entries was used; it is a *seglog.DamageError, and left as it is: it
// is the record that is missing.
//
// After ErrFull the call may be repeated, unless the state file knows the group by now (StateFile.Group): then its birth is
// going to be completed with the next record of any group, and it can be opened.
func CreateGroup(cfg Config, snap Snapshot) error {
	if err := createGroup(cfg, snap); err != nil {
		return fmt.Errorf("create group %d: %w", cfg.Identity.Group, asFull(err))
	}
	return nil
}

func createGroup(cfg Config, snap Snapshot) error {
	known, exists := cfg.State.Group(cfg.Identity.Group)
	invariant.Check(!exists || !known.Live, "group %d is born twice", cfg.Identity.Group)
	if err := removeUnused(cfg); err != nil {
		return err
	}
	if err := cfg.FS.MkdirAll(cfg.Dir); err != nil {
		return err
	}
	if err := WriteSnapshot(cfg.FS, cfg.Dir, snap); err != nil {
		return err
	}
	segments, err := seglog.Create(cfg.segments(), snap.Index+1, snap.Term, snap.NextOffset)
	if err != nil {
		return err
	}
	if err := segments.Close(); err != nil {
		return err
	}
	if err := cfg.FS.SyncDir(filepath.Dir(cfg.Dir)); err != nil {
		return err
	}
	return cfg.State.CreateReplica(cfg.Identity.Group, cfg.Identity.Replica, uint64(snap.Term))
}

// removeUnborn removes what an earlier attempt has left. The directory is synced when the base is in it.
func removeUnused(cfg Config) error {
	names, err := cfg.FS.List(cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := checkUnused(cfg.FS, filepath.Join(cfg.Dir, name)); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := cfg.FS.Remove(filepath.Join(cfg.Dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// checkUnused refuses a segment that holds more than its header.
func checkUnused(fsys vfs.FS, path string) error {
	if !strings.HasSuffix(path, segmentSuffix) {
		return nil
	}
	file, err := fsys.Open(path)
	if err != nil {
		return err
	}
	size, err := file.Size()
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	if size > emptySegmentBytes {
		return &seglog.CorruptionError{File: path, Position: emptySegmentBytes, Detail: "it holds entries, and the state file has no record of its replica"}
	}
	return nil
}
