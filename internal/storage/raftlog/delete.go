package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// removers is the number of directories that are removed in parallel. It matches the number of
// replicas that a node creates at a time, so that removal keeps up with creation.
const removers = 16

// DeleteGroups removes the directories of Raft groups and writes a tombstone for each replica. All
// groups share three syncs: the delete intents, the parent directory, and the tombstones. Records
// written to the state file before the call are durable before the first file is removed.
//
// The groups must be closed and have the same state file and parent directory. The result has one
// entry per group; nil means that its deletion is durable. After an error or a crash, repeat the
// call. Once ctx is done, the remaining groups get its error.
func DeleteGroups(ctx context.Context, groups []Config) []error {
	errs := make([]error, len(groups))
	shared := deleteGroups(ctx, groups, errs)
	for i, cfg := range groups {
		if errs[i] == nil {
			errs[i] = shared
		}
		if errs[i] != nil {
			errs[i] = fmt.Errorf("delete group %d: %w", cfg.Identity.Group, vfs.WrapDiskFull(errs[i]))
		}
	}
	return errs
}

// deleteGroups stores the errors of single groups in errs and returns the error of a shared step.
func deleteGroups(ctx context.Context, groups []Config, errs []error) error {
	if len(groups) == 0 {
		return nil
	}
	state := groups[0].State
	var undeleted []raftid.Group
	for _, cfg := range groups {
		if g := cfg.Identity.Group; state.Undeleted(g) {
			undeleted = append(undeleted, g)
		}
	}
	if err := state.Begin(statefile.Intent{Kind: statefile.IntentDelete}, undeleted...); err != nil {
		return err
	}
	removeDirectories(ctx, groups, errs)
	var removed []statefile.Replica
	for i, cfg := range groups {
		if recorded := state.Recorded(cfg.Identity.Group); recorded.Live && errs[i] == nil {
			removed = append(removed, statefile.Replica{Group: cfg.Identity.Group, ID: recorded.Replica})
		}
	}
	if err := groups[0].FS.SyncDir(filepath.Dir(groups[0].Dir)); err != nil {
		return err
	}
	return state.DeleteReplicas(removed...)
}

// removeDirectories removes the directories of groups in parallel and stores the results in errs.
func removeDirectories(ctx context.Context, groups []Config, errs []error) {
	var workers sync.WaitGroup
	for first := range min(removers, len(groups)) {
		workers.Go(func() {
			for i := first; i < len(groups); i += removers {
				errs[i] = ctx.Err()
				if errs[i] == nil {
					errs[i] = removeDirectory(groups[i])
				}
			}
		})
	}
	workers.Wait()
}

// removeDirectory removes a group's directory and its files, without a sync, and the WAL records
// that a replay has kept for it. Log entries are removed only under a delete intent.
func removeDirectory(cfg Config) error {
	remove := removeUnused
	if active, _ := cfg.State.Pending(cfg.Identity.Group); active.Kind == statefile.IntentDelete {
		remove = removeFiles
	}
	err := remove(cfg)
	if err == nil {
		err = cfg.FS.Remove(cfg.Dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(cfg.State.RemoveObsoleteKept(cfg.Identity.Group), cfg.State.ClearEndUnchecked(cfg.Identity.Group))
}

func removeFiles(cfg Config) error {
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return err
	}

	// A file on which the disk fails must not keep the others from being removed.
	var fault error
	for _, name := range names {
		switch err := cfg.FS.Remove(filepath.Join(cfg.Dir, name)); {
		case vfs.IsUnreadable(err):
			fault = err
		case err != nil:
			return err
		}
	}
	return fault
}

// SetAside ends a closed replica without deleting its files: it moves them to dir, which must be
// beside cfg.Dir, and writes the replica's tombstone. The Raft group can then get a replica with a
// higher ID. If the replica's deletion has started, or it was never fully created, SetAside deletes
// it instead, and sets aside only what the disk keeps it from deleting.
//
// The move runs under an intent. After an error or a crash, repeat the call or call DeleteGroups,
// because a group with that intent does not open.
func SetAside(cfg Config, dir string) error {
	if err := setAside(cfg, dir); err != nil {
		return fmt.Errorf("set aside group %d: %w", cfg.Identity.Group, vfs.WrapDiskFull(err))
	}
	return nil
}

func setAside(cfg Config, dir string) error {
	g, state := cfg.Identity.Group, cfg.State
	keep := state.Undeleted(g)
	var groups []raftid.Group
	if keep {
		groups = append(groups, g)
	}
	if err := state.Begin(statefile.Intent{Kind: statefile.IntentSetAside}, groups...); err != nil {
		return err
	}
	if keep {
		if err := moveDirectory(cfg.FS, cfg.Dir, dir); err != nil {
			return err
		}
	}

	err := removeDirectory(cfg)
	if vfs.IsUnreadable(err) && !errors.Is(err, vfs.ErrSync) {
		if err = moveDirectory(cfg.FS, cfg.Dir, dir); err == nil {
			err = removeDirectory(cfg)
		}
	}
	if err != nil {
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

// moveDirectory gives a directory, if it exists, another name within its parent. That works even if
// the directory cannot be listed, or has a file with a corrupt inode. The caller must sync the
// parent.
func moveDirectory(fsys vfs.FS, from, to string) error {
	switch err := fsys.Rename(from, to); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, fs.ErrExist): // an earlier move of single files was interrupted
		return moveFiles(fsys, from, to)
	default:
		return err
	}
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
