package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// CreateGroup durably writes a new Raft group's snapshot, its first segment and its replica record,
// in that order. Files left by a crash have no record in the state file, were never used, and are
// replaced. A directory that holds entries was used and has lost its record: it is left unchanged,
// and the error is a *seglog.CorruptionError.
//
// After vfs.ErrDiskFull the call may be retried, unless statefile.File.Group already knows the group. In
// that case the next write to the state file completes the creation, and the group can be opened.
func CreateGroup(cfg Config, snap snapshot.Snapshot) error {
	if err := createGroup(cfg, snap); err != nil {
		return fmt.Errorf("create group %d: %w", cfg.Identity.Group, vfs.WrapDiskFull(err))
	}
	return nil
}

func createGroup(cfg Config, snap snapshot.Snapshot) error {
	known, exists := cfg.State.Group(cfg.Identity.Group)
	invariant.Check(!exists || !known.Live, "group %d is created twice", cfg.Identity.Group)
	if err := makeEmptyDir(cfg); err != nil {
		return err
	}
	if err := snapshot.Write(cfg.FS, cfg.Dir, snap); err != nil {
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

// makeEmptyDir prepares the directory of a new replica, without syncing it.
func makeEmptyDir(cfg Config) error {
	// If a crash undid an earlier replica's tombstone, its intent would take the new files too.
	if err := cfg.State.SyncInterrupted(cfg.Identity.Group); err != nil {
		return err
	}
	if err := removeUnused(cfg); err != nil {
		return err
	}
	return cfg.FS.MkdirAll(cfg.Dir)
}

// removeUnused removes the leftovers of an earlier attempt. Writing the snapshot syncs the
// directory later.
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

// checkUnused rejects a segment that holds more than its header, and the files of a compacted prefix,
// which may hold all of a partition's records.
func checkUnused(fsys vfs.FS, path string) error {
	if prefix.OwnsFile(filepath.Base(path)) {
		return &seglog.CorruptionError{File: path, Detail: "partition was compacted, but the state file has no record of its replica"}
	}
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
	if size > seglog.HeaderBytes {
		return &seglog.CorruptionError{File: path, Position: seglog.HeaderBytes, Detail: "segment holds entries, but the state file has no record of its replica"}
	}
	return nil
}
