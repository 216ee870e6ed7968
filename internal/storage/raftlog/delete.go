package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/oncemq/oncemq/internal/storage/seglog"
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
			errs[i] = fmt.Errorf("delete group %d: %w", cfg.Identity.Group, asFull(errs[i]))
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
	var intents, tombstones []stateRecord
	for _, cfg := range groups {
		if g := cfg.Identity.Group; state.undeleted(g) {
			intents = append(intents, stateRecord{recordType: recordIntent, group: g, intent: intentDelete})
		}
	}
	if err := state.record(intents...); err != nil {
		return err
	}
	removeDirectories(ctx, groups, errs)
	for i, cfg := range groups {
		if tombstone, needed := state.tombstone(cfg.Identity.Group); needed && errs[i] == nil {
			tombstones = append(tombstones, tombstone)
		}
	}
	if err := groups[0].FS.SyncDir(filepath.Dir(groups[0].Dir)); err != nil {
		return err
	}
	return state.record(tombstones...)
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

// removeDirectory removes a group's directory and its files, without a sync. Log entries are
// removed only under a delete intent.
func removeDirectory(cfg Config) error {
	remove := removeUnused
	if active, _ := cfg.State.pendingIntent(cfg.Identity.Group); active.intent == intentDelete {
		remove = removeFiles
	}
	err := remove(cfg)
	if err == nil {
		err = cfg.FS.Remove(cfg.Dir)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func removeFiles(cfg Config) error {
	names, err := cfg.FS.List(cfg.Dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := cfg.FS.Remove(filepath.Join(cfg.Dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// HasReplica reports whether a group has a replica here that was fully created and is neither being
// deleted nor being set aside.
func (s *StateFile) HasReplica(g seglog.GroupID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.table.groups[g]
	return state.Live && state.created() && !s.table.intents[g].record.intent.endsReplica()
}

// undeleted is like HasReplica, but includes a replica that is being set aside.
func (s *StateFile) undeleted(g seglog.GroupID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.table.groups[g]
	return state.Live && state.created() && s.table.intents[g].record.intent != intentDelete
}

// tombstone returns the record that marks a group's replica as deleted, if it is recorded as live.
func (s *StateFile) tombstone(g seglog.GroupID) (r stateRecord, needed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.table.groups[g]
	return stateRecord{recordType: recordReplica, group: g, replica: state.Replica, life: replicaDeleted}, state.Live
}

// ReleaseTombstone lets the next rewrite of the state file drop a deleted group, from the file and
// from memory. It does nothing unless the group's replica is deleted, and it does not survive a
// restart.
//
// The tombstone is what stops a replica from being created again without its log and its vote. The
// caller must have made sure by other durable means that this group is never created again.
func (s *StateFile) ReleaseTombstone(g seglog.GroupID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table.release(g)
	if !s.table.groups[g].Live {
		delete(s.interrupted, g)
	}
}

// AppliedIndex returns the index of the last applied entry. The log is durable and committed up to
// it, so it is a valid argument of StateFile.SetCommit.
func (l *Log) AppliedIndex() seglog.Index { return l.applied }
