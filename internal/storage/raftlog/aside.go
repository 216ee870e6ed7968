package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// SetAside ends a closed replica without deleting its files: it moves them to dir, which must be
// beside cfg.Dir, and writes the replica's tombstone. The Raft group can then get a replica with a
// higher ID. If the replica's deletion has started, or it was never fully created, SetAside deletes
// it instead.
//
// It writes an intent that release 0.1.0 cannot read. After an error or a crash, repeat the call or
// call DeleteGroups.
func SetAside(cfg Config, dir string) error {
	if err := setAside(cfg, dir); err != nil {
		return fmt.Errorf("set aside group %d: %w", cfg.Identity.Group, vfs.WrapDiskFull(err))
	}
	return nil
}

func setAside(cfg Config, dir string) error {
	g, state := cfg.Identity.Group, cfg.State
	keep := state.Undeleted(g)
	var groups []seglog.GroupID
	if keep {
		groups = append(groups, g)
	}
	if err := state.Begin(statefile.Intent{Kind: statefile.IntentSetAside}, groups...); err != nil {
		return err
	}
	if keep {
		if err := moveFiles(cfg.FS, cfg.Dir, dir); err != nil {
			return err
		}
	}
	if err := removeDirectory(cfg); err != nil {
		return err
	}
	if err := cfg.FS.SyncDir(filepath.Dir(cfg.Dir)); err != nil {
		return err
	}
	if recorded := state.Recorded(g); recorded.Live {
		return state.DeleteReplicas(statefile.Replica{Group: g, ID: recorded.Replica})
	}
	return nil
}

// moveFiles durably moves the files of a directory, if it exists, to one beside it.
func moveFiles(fsys vfs.FS, from, to string) error {
	names, err := fsys.List(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := fsys.MkdirAll(to); err != nil {
		return err
	}
	if err := fsys.SyncDir(filepath.Dir(to)); err != nil {
		return err
	}
	for _, name := range names {
		if err := fsys.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	if err := fsys.SyncDir(to); err != nil {
		return err
	}
	return fsys.SyncDir(from)
}

// RemoveAside removes a directory that SetAside has filled. It does not sync: a crash may bring
// back some of the files, which nothing reads.
func RemoveAside(fsys vfs.FS, dir string) error {
	if err := removeFiles(Config{FS: fsys, Dir: dir}); err != nil {
		return err
	}
	return fsys.Remove(dir)
}
